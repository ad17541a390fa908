//! The recovery kit's file: a header line, and then its content in clear or sealed.
//!
//! ```text
//! meridian-recovery-kit-v1
//! clear SHA256 JSON
//! ```

use kms_admin::access::Contact;
use kms_crypto::{ShareCount, sha256};
use kms_os::{
    error::damaged,
    file::{read_secret, secret_dir, write_private},
    system::OsEntropy,
};
use kms_pki::authority::{Authority, Issued, hosts::HostAuthority};
use kms_rootkey::{Opener, Recipients, envelope};
use kms_types::{DeploymentId, Region};
use serde::{Deserialize, Serialize};
use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
};
use zeroize::Zeroizing;

use super::{Kit, Seed};
use crate::{KitError, ProcedureError, files, root_key::read_shares};

/// The usual name of the file.
pub const FILE: &str = "recovery.kit";
const HEADER: &str = "meridian-recovery-kit-v1\n";
const CLEAR: &str = "clear ";

/// How a new recovery kit is sealed; without either, it is not.
pub struct KitSeal {
    /// A passphrase that opens it.
    pub passphrase: Option<Zeroizing<String>>,
    /// Shares that open it. They are written beside the kit.
    pub shares: Option<ShareCount>,
    /// Opens a kit that an earlier run has sealed, if this one has neither.
    pub ask: fn() -> Result<Opener, ProcedureError>,
}

#[derive(Serialize, Deserialize)]
struct KitContent {
    deployment: Option<DeploymentId>,
    signing_seed: Seed,
    backup_seed: Seed,
    other_seeds: Vec<Seed>,
    /// The certificate and its key.
    authority: (String, String),
    api_authority: (String, String),
    predecessor: Option<String>,
    contacts: Vec<Contact>,
    profiles: BTreeMap<Region, serde_json::Value>,
}

/// Returns `true` unless the file is a kit in clear.
pub fn is_sealed(path: &Path) -> Result<bool, ProcedureError> {
    Ok(!Zeroizing::new(read_secret(path)?).contains(&[HEADER, CLEAR].concat()))
}

impl Kit {
    /// Reads a kit. `opener` is called only for a sealed one.
    pub fn read(
        path: &Path,
        opener: impl FnOnce() -> Result<Opener, ProcedureError>,
    ) -> Result<Self, ProcedureError> {
        let not_a_kit = || KitError::Damaged(path.to_owned());
        let text = Zeroizing::new(read_secret(path)?);
        let body = text
            .trim_start()
            .strip_prefix(HEADER)
            .ok_or_else(not_a_kit)?;
        let json = match body.strip_prefix(CLEAR) {
            Some(line) => {
                let parts = line.trim().split_once(' ');
                let parts =
                    parts.filter(|(sum, json)| *sum == hex::encode(sha256(&[json.as_bytes()])));
                Zeroizing::new(parts.ok_or_else(not_a_kit)?.1.into())
            }
            None => envelope::open(body, &opener()?)
                .ok_or_else(|| KitError::NotOpened(path.to_owned()))?,
        };
        // A parser's error could quote a key.
        let content: KitContent = serde_json::from_slice(&json).map_err(|_| not_a_kit())?;
        let issued = |(certificate_pem, key_pem)| Issued {
            certificate_pem,
            key_pem,
        };
        Ok(Self {
            deployment: content.deployment,
            signing_seed: content.signing_seed,
            backup_seed: content.backup_seed,
            other_seeds: content.other_seeds,
            authority: Authority::from_pem(&issued(content.authority))?,
            api_authority: HostAuthority::from_pem(&issued(content.api_authority))?,
            predecessor: content.predecessor,
            contacts: content.contacts,
            profiles: content.profiles,
        })
    }
}

impl KitSeal {
    /// No seal.
    pub const CLEAR: Self = Self {
        passphrase: None,
        shares: None,
        ask: || Err(KitError::Sealed.into()),
    };

    /// Returns `false` for a kit that is written in clear.
    pub fn seals(&self) -> bool {
        self.passphrase.is_some() || self.shares.is_some()
    }

    /// Refuses an unusable passphrase before anything is written.
    pub fn check(&self) -> Result<(), ProcedureError> {
        let recipients = self.recipients();
        let trial = recipients.map(|it| envelope::seal(&[], &it, &mut OsEntropy));
        Ok(trial.transpose().map(drop)?)
    }

    fn recipients(&self) -> Option<Recipients> {
        self.seals().then(|| Recipients {
            passphrase: self.passphrase.clone(),
            shares: self.shares,
            tokens: Vec::new(),
        })
    }

    /// Writes a new file, and reads it back.
    pub fn write(&self, kit: &Kit, path: &Path) -> Result<(), ProcedureError> {
        if path.exists() {
            return Err(ProcedureError::OutputExists(path.to_owned()));
        }
        let pair = |issued: Issued| (issued.certificate_pem, issued.key_pem);
        let content = KitContent {
            deployment: kit.deployment,
            signing_seed: kit.signing_seed.clone(),
            backup_seed: kit.backup_seed.clone(),
            other_seeds: kit.other_seeds.clone(),
            authority: pair(kit.authority.to_pem()),
            api_authority: pair(kit.api_authority.to_pem()),
            predecessor: kit.predecessor.clone(),
            contacts: kit.contacts.clone(),
            profiles: kit.profiles.clone(),
        };
        let json = Zeroizing::new(serde_json::to_string(&content).map_err(damaged(path))?);
        let mut text = Zeroizing::new(HEADER.to_owned());
        match self.recipients() {
            None => text.extend([
                CLEAR,
                &hex::encode(sha256(&[json.as_bytes()])),
                " ",
                &json,
                "\n",
            ]),
            Some(recipients) => {
                let sealed = envelope::seal(json.as_bytes(), &recipients, &mut OsEntropy)?;
                let (sealed, shares) = sealed.ok_or(KitError::Damaged(path.to_owned()))?;
                let dir = shares_dir(path);
                for (number, share) in (1..=u8::MAX).zip(shares) {
                    secret_dir(&dir)?;
                    write_private(
                        &dir.join(format!("{number}.share")),
                        share.to_text().as_bytes(),
                    )?;
                }
                text.push_str(&sealed);
            }
        }
        write_private(path, text.as_bytes())?;
        self.reopen(path).map(drop)
    }

    /// Opens a kit that was written with this seal.
    pub(super) fn reopen(&self, path: &Path) -> Result<Kit, ProcedureError> {
        Kit::read(path, || match (self.shares, &self.passphrase) {
            (Some(_), _) => read_shares(&files::entries(&shares_dir(path))?),
            (None, Some(passphrase)) => Ok(Opener::Passphrase(passphrase.clone())),
            (None, None) => (self.ask)(),
        })
    }

    /// Says what to do with a new kit.
    pub fn advice(&self, path: &Path) -> String {
        let shares = self.shares.map(|_| {
            format!(
                "\nGive each share in `{}` to another person.",
                shares_dir(path).display()
            )
        });
        format!(
            "Keep two offline copies of `{}`.\nWith the backups it rebuilds everything, and opens \
             every key.{}",
            path.display(),
            shares.unwrap_or_default()
        )
    }
}

fn shares_dir(kit: &Path) -> PathBuf {
    kit.with_added_extension("shares")
}
