//! Puts new keys into the operator's copies of `root.key` and `signing.key`.
//!
//! The two files cannot change atomically together, and their content does not say whether a key
//! is new: a root key that a rotation added before the theft was stolen too. So a journal first
//! records which keys are to be replaced, and each file gets a new key while its newest is one of
//! those.

use kms_admin::admin_messages::NodeStatus;
use kms_crypto::{RecipientId, SigningKey};
use kms_os::{
    error::{damaged, io_error},
    file::{read_secret, replace_private},
    system::{OsEntropy, now},
};
use kms_rootkey::{FileProvider, RootKeyProvider};
use kms_types::Entropy;
use serde::{Deserialize, Serialize};
use std::{
    io,
    path::{Path, PathBuf},
};
use zeroize::Zeroizing;

use crate::{
    failure::Failure,
    operate::{key_error::KeyError, root_key::check_related},
};

/// The name of the journal, beside `signing.key`.
const JOURNAL: &str = "rekey-in-progress.json";

type Seed = Zeroizing<[u8; 32]>;

/// The operator's copies; a witness has no root key.
pub(super) struct KeyFiles {
    pub(super) root_key: Option<FileProvider>,
    pub(super) signing_key: PathBuf,
}

/// The public names of the keys that the Region changes to.
pub(super) struct NewKeys {
    pub(super) root_key: Option<RecipientId>,
    pub(super) signing_key: String,
}

/// The public names of the keys that a thief may have.
#[derive(Serialize, Deserialize)]
struct Journal {
    began_at: String,
    root_keys: Vec<String>,
    signing_keys: Vec<String>,
}

impl KeyFiles {
    /// Returns the new keys, after adding those that the files do not have yet.
    pub(super) fn add_new_keys(&self, status: &NodeStatus) -> Result<NewKeys, Failure> {
        let seeds = read_seeds(&self.signing_key)?;
        self.check_related(&seeds, status)?;
        let journal = match self.read_journal()? {
            Some(journal) => {
                kms_os::say_err!("Continuing the rekey that began at {}.", journal.began_at);
                journal
            }
            None => self.begin_journal(&seeds, status)?,
        };
        let root_key = self.root_key.as_ref().map(|file| {
            let newest = file.root_keys()?.newest().recipient();
            match journal.root_keys.contains(&newest.to_string()) {
                true => file.add(&mut OsEntropy),
                false => Ok(newest),
            }
        });
        let root_key = root_key.transpose()?;
        let signing_key = match seeds.first().map(name) {
            Some(newest) if !journal.signing_keys.contains(&newest) => newest,
            _ => self.add_signing_key(&seeds, &status.known_signing_key)?,
        };
        Ok(NewKeys {
            root_key,
            signing_key,
        })
    }

    /// Ends the rekey: the next one makes new keys again.
    pub(super) fn finish(&self) -> Result<(), Failure> {
        let path = self.journal_path();
        Ok(kms_os::file::remove(&path).map_err(io_error("remove", &path))?)
    }

    /// Otherwise the keys of an outdated copy would pass for new ones.
    fn check_related(&self, seeds: &[Seed], status: &NodeStatus) -> Result<(), Failure> {
        let names: Vec<String> = seeds.iter().map(name).collect();
        let is_on_node = !names.is_empty() && names.first() == status.signing_keys.first();
        if !names.contains(&status.known_signing_key) && !is_on_node {
            let path = self.signing_key.clone();
            let region = status.region.clone();
            return Err(KeyError::UnrelatedFile { path, region }.into());
        }
        let mut root_key = self.root_key.iter();
        root_key.try_for_each(|file| check_related(file, status))
    }

    fn journal_path(&self) -> PathBuf {
        self.signing_key.with_file_name(JOURNAL)
    }

    fn read_journal(&self) -> Result<Option<Journal>, Failure> {
        let path = self.journal_path();
        match kms_os::file::read(&path) {
            Ok(text) => Ok(Some(serde_json::from_slice(&text).map_err(damaged(&path))?)),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(io_error("read", &path)(error).into()),
        }
    }

    fn begin_journal(&self, seeds: &[Seed], status: &NodeStatus) -> Result<Journal, Failure> {
        let mut signing_keys: Vec<String> = seeds.iter().map(name).collect();
        let mut root_keys = Vec::new();
        if let Some(file) = &self.root_key {
            root_keys.extend(
                file.root_keys()?
                    .iter()
                    .map(|it| it.recipient().to_string()),
            );
        }
        // Only a rekey puts a signing key in front of the one in use. It was begun without this
        // journal: by an earlier release, or in a directory from which the two files were copied.
        if signing_keys.first() != Some(&status.known_signing_key) {
            signing_keys = signing_keys.into_iter().skip(1).collect();
            if root_keys.len() > 1 {
                root_keys.remove(0);
            }
        }
        let journal = Journal {
            began_at: now().to_rfc3339(),
            root_keys,
            signing_keys,
        };
        let path = self.journal_path();
        let text = serde_json::to_vec_pretty(&journal).map_err(damaged(&path))?;
        replace_private(&path, &text)?;
        Ok(journal)
    }

    fn add_signing_key(&self, seeds: &[Seed], in_use: &str) -> Result<String, Failure> {
        let entropy: &mut dyn Entropy = &mut OsEntropy;
        let fresh = Zeroizing::new(entropy.array::<32>());
        // Sessions that other Regions have made are sealed to the present key, for a day and a
        // half.
        let present = seeds.iter().find(|seed| name(seed) == in_use);
        let lines = [&fresh].into_iter().chain(present);
        let lines = lines.map(|seed| format!("{}\n", hex::encode(seed.as_slice())));
        let text = Zeroizing::new(lines.collect::<String>());
        let path = &self.signing_key;
        kms_os::file::update(path, text.as_bytes()).map_err(io_error("write", path))?;
        match read_seeds(path)?.first() == Some(&fresh) {
            true => Ok(name(&fresh)),
            false => Err(KeyError::ReadBack(path.clone()).into()),
        }
    }
}

/// The public half of a signing key, in hex.
pub(crate) fn name(seed: &Seed) -> String {
    hex::encode(SigningKey::from_seed(seed.clone()).verifying().0)
}

/// The keys of a signing key file, the newest first.
pub(crate) fn read_seeds(path: &Path) -> Result<Vec<Seed>, Failure> {
    let text = Zeroizing::new(read_secret(path)?);
    let seeds = text.split_whitespace().map(|line| {
        let mut seed = Zeroizing::new([0; 32]);
        let decoded = hex::decode_to_slice(line, seed.as_mut_slice());
        decoded.map_err(|_| Failure::NoSigningKey(path.to_owned()))?;
        Ok(seed)
    });
    seeds.collect()
}
