//! The recovery kit's file: a header line, and then its content in clear or sealed.
//!
//! ```text
//! meridian-recovery-kit-v1
//! clear SHA256 JSON
//! ```

use clap::Args;
use kms_admin::access::Contact;
use kms_crypto::{ShareCount, sha256};
use kms_os::{
    error::damaged,
    file::{read_secret, secret_dir, write_private},
    system::OsEntropy,
};
use kms_pki::authority::{Authority, Issued, hosts::HostAuthority};
use kms_recovery::{
    RecoveryError, directories,
    kit::{Kit, Seed},
    profile::Profile,
};
use kms_rootkey::{Opener, Recipients, envelope};
use kms_types::{DeploymentId, Region};
use serde::{Deserialize, Serialize};
use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
};
use zeroize::Zeroizing;

use crate::{
    cert::trust,
    failure::Failure,
    opener::{read_opener, read_passphrase, share_count},
};

pub(crate) const FILE: &str = "recovery.kit";
const HEADER: &str = "meridian-recovery-kit-v1\n";
const CLEAR: &str = "clear ";

/// How to open a sealed recovery kit.
#[derive(Debug, Clone, Args)]
pub(crate) struct KitOpenerArgs {
    /// A file with the passphrase of a sealed kit [default: prompt for it].
    #[arg(
        long,
        value_name = "FILE",
        requires = "kit",
        conflicts_with = "kit_shares"
    )]
    kit_passphrase_file: Option<PathBuf>,
    /// A file with a share of a sealed kit; repeat it for as many as are needed.
    #[arg(long = "kit-share", value_name = "FILE", requires = "kit")]
    kit_shares: Vec<PathBuf>,
}

/// The recovery kit of a command that always needs one.
#[derive(Debug, Clone, Args)]
pub(crate) struct KitArgs {
    /// The recovery kit.
    #[arg(long, value_name = "FILE")]
    kit: PathBuf,
    #[command(flatten)]
    opener: KitOpenerArgs,
}

/// How to seal a new recovery kit.
#[derive(Debug, Clone, Args)]
pub(crate) struct SealKitArgs {
    /// Seal the new recovery kit with the passphrase in this file.
    #[arg(long, value_name = "FILE")]
    new_passphrase_file: Option<PathBuf>,
    /// Seal the new recovery kit with shares, such as any 3 of 5. They are written beside it.
    #[arg(long, value_name = "M/N", value_parser = share_count)]
    new_shares: Option<ShareCount>,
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
    profiles: BTreeMap<Region, Profile>,
}

impl KitArgs {
    pub(super) fn is_sealed(&self) -> Result<bool, Failure> {
        Ok(!Zeroizing::new(read_secret(&self.kit)?).contains(&[HEADER, CLEAR].concat()))
    }

    pub(crate) fn open(&self) -> Result<Kit, Failure> {
        self.opener.open(&self.kit)
    }
}

impl KitOpenerArgs {
    pub(crate) fn open(&self, path: &Path) -> Result<Kit, Failure> {
        let not_a_kit = || RecoveryError::NotAKit(path.to_owned());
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
            None => envelope::open(body, &self.opener()?)
                .ok_or_else(|| RecoveryError::KitNotOpened(path.to_owned()))?,
        };
        // A parser's error could quote a key.
        let content: KitContent = serde_json::from_slice(&json).map_err(|_| not_a_kit())?;
        let issued = |(certificate_pem, key_pem)| Issued {
            certificate_pem,
            key_pem,
        };
        let authority = Authority::from_pem(&issued(content.authority))?;
        // A retired kit may be the only one left, and still recovers its own backups.
        if let Err(retired) = trust::check_operator_directory(&authority) {
            kms_os::say_err!("warning: {retired}");
        }
        Ok(Kit {
            deployment: content.deployment,
            signing_seed: content.signing_seed,
            backup_seed: content.backup_seed,
            other_seeds: content.other_seeds,
            authority,
            api_authority: HostAuthority::from_pem(&issued(content.api_authority))?,
            predecessor: content.predecessor,
            contacts: content.contacts,
            profiles: content.profiles,
        })
    }

    fn opener(&self) -> Result<Opener, Failure> {
        let passphrase = self.kit_passphrase_file.as_deref();
        read_opener(passphrase, &self.kit_shares, "the recovery kit").map_err(|error| match error {
            Failure::NoPassphrase => RecoveryError::KitSealed.into(),
            error => error,
        })
    }
}

impl SealKitArgs {
    pub(crate) fn seals(&self) -> bool {
        self.new_passphrase_file.is_some() || self.new_shares.is_some()
    }

    /// Refuses an unusable passphrase before anything is written.
    pub(crate) fn check(&self) -> Result<(), Failure> {
        let trial = self
            .recipients()?
            .map(|it| envelope::seal(&[], &it, &mut OsEntropy));
        Ok(trial.transpose().map(drop)?)
    }

    /// Returns `None` for a kit that is not to be sealed.
    fn recipients(&self) -> Result<Option<Recipients>, Failure> {
        let passphrase = self
            .new_passphrase_file
            .as_deref()
            .map(read_passphrase)
            .transpose()?;
        Ok(self.seals().then(|| Recipients {
            passphrase,
            shares: self.new_shares,
            tokens: Vec::new(),
        }))
    }

    /// Writes a new file, and reads it back.
    pub(crate) fn write(&self, kit: &Kit, path: &Path) -> Result<(), Failure> {
        if path.exists() {
            return Err(RecoveryError::OutputExists(path.to_owned()).into());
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
        match self.recipients()? {
            None => text.extend([
                CLEAR,
                &hex::encode(sha256(&[json.as_bytes()])),
                " ",
                &json,
                "\n",
            ]),
            Some(recipients) => {
                let sealed = envelope::seal(json.as_bytes(), &recipients, &mut OsEntropy)?;
                let (sealed, shares) = sealed.ok_or(RecoveryError::NotAKit(path.to_owned()))?;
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

    /// Opens a kit that was written with the same flags.
    pub(crate) fn reopen(&self, path: &Path) -> Result<Kit, Failure> {
        let shares = self
            .new_shares
            .map(|_| directories::entries(&shares_dir(path)));
        let opener = KitOpenerArgs {
            kit_passphrase_file: self.new_passphrase_file.clone(),
            kit_shares: shares.transpose()?.unwrap_or_default(),
        };
        opener.open(path)
    }

    /// Says what to do with a new kit.
    pub(crate) fn advice(&self, path: &Path) -> String {
        let shares = self.new_shares.map(|_| {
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
