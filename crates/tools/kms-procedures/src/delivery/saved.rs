//! The operator's copy of the delivered secrets, which only the kit opens.

use kms_admin::{access::Access, admin_messages::NodeStatus, delivery::KeyBytes};
use kms_crypto::{RootKey, SealingKey, SigningKey};
use kms_os::{
    error::{cannot_create, damaged, io_error},
    file::{private_dir, replace_private},
    system::OsEntropy,
};
use kms_rootkey::RootKeys;
use kms_types::Region;
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use std::{
    collections::BTreeSet,
    fs::File,
    io,
    path::{Path, PathBuf},
};
use zeroize::Zeroizing;

use super::keys::KeyRun;
use crate::{KeyError, ProcedureError, files, kit::Kit};

const DIRECTORY: &str = "saved-keys";
const HEADER: &str = "meridian-saved-keys-v1 ";
const SECRET_PREFIX: &str = "secret-";

/// The directory `saved-keys` in an operator directory.
pub struct SavedSecrets {
    dir: PathBuf,
    key: SealingKey,
}

/// The keys that were delivered to one Region.
#[derive(Default, Serialize, Deserialize)]
pub struct RegionKeys {
    pub(super) incarnation: String,
    /// The newest first.
    pub(super) root_keys: Vec<SavedRootKey>,
    pub(super) signing_keys: Vec<KeyBytes>,
    /// The job that has made the newest keys, until it has finished.
    pub(super) run: Option<KeyRun>,
    /// The names of the jobs that must not make keys again.
    pub(super) finished: BTreeSet<String>,
}

#[derive(Serialize, Deserialize)]
pub(super) struct SavedRootKey {
    pub(super) key: KeyBytes,
    /// If the Region is sealed, a file with this key. It is empty until a node has made one.
    pub(super) sealed: Option<String>,
}

impl SavedSecrets {
    /// Opens those of an operator directory.
    pub fn open(operator_dir: &Path, kit: &Kit) -> Result<Self, ProcedureError> {
        // Not the public backup key, with which anyone could plant keys for the next run.
        let secret = kms_crypto::sha256(&[HEADER.as_bytes(), kit.signing_seed.as_slice()]);
        let key = SealingKey::from_secret(Zeroizing::new(secret).as_slice());
        Ok(Self {
            dir: operator_dir.join(DIRECTORY),
            key: key.ok_or(KeyError::Unverified("the kit has no usable key"))?,
        })
    }

    /// Opens those of the operator who runs the command.
    pub fn of(access: &Access, kit: &Kit) -> Result<Self, ProcedureError> {
        let dir = access.folder().or(access.local());
        Self::open(dir.ok_or(KeyError::NoOperatorDirectory)?, kit)
    }

    /// Returns the keys that were delivered to a Region, if this kit has saved any.
    pub fn of_region(&self, region: &Region) -> Result<RegionKeys, ProcedureError> {
        Ok(self.read(region.as_str())?.unwrap_or_default())
    }

    /// Returns `true` if this operator has delivered keys to the Region.
    pub fn exist(access: &Access, region: &Region) -> bool {
        let dir = access.folder().or(access.local());
        dir.is_some_and(|dir| dir.join(DIRECTORY).join(region.as_str()).exists())
    }

    /// Returns `true` if the secret of this access key id was replaced.
    pub fn has_secret(&self, id: &str) -> bool {
        self.dir.join(secret_name(id)).exists()
    }

    /// Writes each Region's key files into a directory of its name.
    pub fn unpack(&self, output: &Path) -> Result<(), ProcedureError> {
        for region in self.regions()? {
            let dir = output.join(region.as_str());
            private_dir(&dir)?;
            self.of_region(&region)?.write_files(&dir, None)?;
        }
        Ok(())
    }

    fn regions(&self) -> Result<Vec<Region>, ProcedureError> {
        let mut names = self.names()?;
        names.retain(|name| !name.starts_with(SECRET_PREFIX));
        Ok(names.iter().flat_map(|name| name.parse()).collect())
    }

    /// Gives another operator directory of the same kit the keys of the Regions that are kept,
    /// unless it has its own.
    pub fn copy(
        kit: &Kit,
        from: &Path,
        to: &Path,
        is_kept: impl Fn(&str) -> bool,
    ) -> Result<(), ProcedureError> {
        let from = Self::open(from, kit)?;
        let to = Self::open(to, kit)?;
        let own = to.names()?;
        for name in from
            .names()?
            .iter()
            .filter(|it| is_kept(it) && !own.contains(it))
        {
            if let Some(content) = from.read::<serde_json::Value>(name)? {
                to.write(name, &content)?;
            }
        }
        Ok(())
    }

    /// Encrypts what an `earlier` kit has saved for this one. An unfinished job is not carried
    /// over, because that kit may be stolen.
    pub(crate) fn adopt(&self, earlier: &Self, is_same_kit: bool) -> Result<(), ProcedureError> {
        for name in earlier.names()? {
            if let Some(mut content) = earlier.read::<serde_json::Value>(&name)? {
                if let Some(run) = content.get_mut("run").filter(|_| !is_same_kit) {
                    run.take();
                }
                self.write(&name, &content)?;
            }
        }
        Ok(())
    }

    fn names(&self) -> Result<Vec<String>, ProcedureError> {
        let paths = self.dir.exists().then(|| files::entries(&self.dir));
        let paths = paths.transpose()?.unwrap_or_default();
        let names = paths.iter().filter_map(|path| path.file_name()?.to_str());
        Ok(names
            .filter(|it| !it.starts_with('.'))
            .map(Into::into)
            .collect())
    }

    /// Keeps a second job from overwriting this one's secrets, until the result is dropped.
    pub(super) fn lock(&self, name: &str) -> Result<File, ProcedureError> {
        private_dir(&self.dir)?;
        let path = self.dir.join(format!(".{name}.lock"));
        let file = File::create(&path).map_err(io_error("create", &path))?;
        match file.try_lock() {
            Ok(()) => Ok(file),
            Err(std::fs::TryLockError::WouldBlock) => Err(KeyError::OtherJob(path).into()),
            Err(std::fs::TryLockError::Error(error)) => Err(io_error("lock", &path)(error).into()),
        }
    }

    /// Returns `None` also for a file that the kit does not open. A job then makes new secrets.
    pub(super) fn read<T: DeserializeOwned>(
        &self,
        name: &str,
    ) -> Result<Option<T>, ProcedureError> {
        let path = self.dir.join(name);
        let text = match kms_os::file::read_text_file(&path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            text => text.map_err(io_error("read", &path))?,
        };
        let sealed = text
            .trim()
            .strip_prefix(HEADER)
            .and_then(|it| hex::decode(it).ok());
        let json = sealed.and_then(|sealed| self.key.open(name, &sealed));
        Ok(json.and_then(|json| serde_json::from_slice(&json).ok()))
    }

    pub(super) fn write(&self, name: &str, content: &impl Serialize) -> Result<(), ProcedureError> {
        let path = self.dir.join(name);
        let json = Zeroizing::new(serde_json::to_vec(content).map_err(damaged(&path))?);
        let sealed = self.key.seal(name, &json, &mut OsEntropy);
        let text = format!(
            "{HEADER}{}\n",
            hex::encode(sealed.map_err(cannot_create("the saved keys"))?)
        );
        private_dir(&self.dir)?;
        Ok(replace_private(&path, text.as_bytes())?)
    }
}

impl RegionKeys {
    /// Writes `root.key` and `signing.key`, each if the copy has the newest key that `region` uses.
    /// Without a `region`, it writes whatever it has. Returns the names of the files.
    pub fn write_files(
        &self,
        dir: &Path,
        region: Option<&NodeStatus>,
    ) -> Result<Vec<&'static str>, ProcedureError> {
        let mut written = Vec::new();
        let mut write = |name, content: &[u8]| {
            written.push(name);
            replace_private(&dir.join(name), content)
        };
        let mut root_keys = self.root_keys.iter();
        let root_key = root_keys.find(|key| {
            // The operator may have sealed the file by hand since.
            let may_be_clear = region.is_none_or(|it| it.is_root_key_sealed != Some(true));
            key.sealed
                .as_ref()
                .map_or(may_be_clear, |text| !text.is_empty())
                && region.is_none_or(|it| it.root_keys.contains(&root_name(&key.key)))
        });
        match root_key.map(|it| (&it.key, &it.sealed)) {
            Some((_, Some(text))) => write("root.key", text.as_bytes())?,
            Some((key, None)) => {
                let keys = RootKeys::one(RootKey::from_bytes(key.clone()));
                write("root.key", &keys.to_clear_text())?;
            }
            None => {}
        }
        let is_current = |key| region.is_none_or(|it| it.known_signing_key == signing_name(key));
        if self.signing_keys.iter().any(is_current) {
            let lines = self.signing_keys.iter().map(|it| hex::encode(it) + "\n");
            write(
                "signing.key",
                Zeroizing::new(String::from_iter(lines)).as_bytes(),
            )?;
        }
        Ok(written)
    }
}

/// An id may have any characters.
pub(super) fn secret_name(id: &str) -> String {
    format!(
        "{SECRET_PREFIX}{}",
        hex::encode(kms_crypto::sha256(&[id.as_bytes()]))
    )
}

pub(super) fn root_name(key: &KeyBytes) -> String {
    RootKey::from_bytes(key.clone()).recipient().to_string()
}

pub(crate) fn signing_name(key: &KeyBytes) -> String {
    hex::encode(SigningKey::from_seed(key.clone()).verifying().0)
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    #[test]
    fn only_its_kit_opens_a_copy_and_a_successor_drops_the_unfinished_job() {
        let dir = tempfile::tempdir().unwrap();
        let saved = |place: &str, kit| SavedSecrets::open(&dir.path().join(place), kit).unwrap();
        let [old, new] = [(); 2].map(|()| Kit::generate(&[]).unwrap());
        let content = json!({ "run": "unfinished", "key": "plain" });
        saved("a", &old).write("us-east-1", &content).unwrap();
        let stored = std::fs::read_to_string(dir.path().join("a/saved-keys/us-east-1")).unwrap();
        assert!(!stored.contains("plain") && !stored.contains(&hex::encode("plain")));
        let read = |place, kit| saved(place, kit).read::<Value>("us-east-1").unwrap();
        assert_eq!((read("a", &old), read("a", &new)), (Some(content), None));

        saved("b", &new).adopt(&saved("a", &old), false).unwrap();
        assert_eq!(
            read("b", &new),
            Some(json!({ "run": null, "key": "plain" }))
        );
        assert_eq!(read("b", &old), None);
    }

    #[test]
    fn a_second_job_for_the_same_region_is_refused() {
        let dir = tempfile::tempdir().unwrap();
        let saved = SavedSecrets::open(dir.path(), &Kit::generate(&[]).unwrap()).unwrap();
        let _held = saved.lock("us-east-1").unwrap();
        assert!(saved.lock("us-east-1").is_err() && saved.lock("eu-west-1").is_ok());
        assert_eq!(saved.regions().unwrap(), []);
    }
}
