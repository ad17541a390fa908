//! The flags that open a recovery kit, and those that seal a new one.

use clap::Args;
use kms_crypto::ShareCount;
use kms_procedures::{
    KeyError, KitError, ProcedureError,
    kit::{Kit, file::KitSeal, trust::OfflineTrust},
};
use kms_rootkey::Opener;
use meridian_local::commands::flags::OPERATOR_VARIABLE;
use std::path::{Path, PathBuf};

use crate::{
    failure::Failure,
    opener::{read_opener, read_passphrase, share_count},
};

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
    pub(crate) kit: PathBuf,
    #[command(flatten)]
    opener: KitOpenerArgs,
}

/// The recovery kit of a command that can deliver secrets.
#[derive(Debug, Clone, Args)]
pub(crate) struct DeliveryArgs {
    /// The recovery kit. With it, the command gives the running nodes their new secrets itself.
    #[arg(long, value_name = "FILE")]
    kit: Option<PathBuf>,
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

impl KitArgs {
    pub(crate) fn open(&self) -> Result<Kit, Failure> {
        self.opener.open(&self.kit)
    }
}

impl DeliveryArgs {
    pub(crate) fn open(&self) -> Result<Option<Kit>, Failure> {
        self.kit.as_ref().map(|it| self.opener.open(it)).transpose()
    }
}

impl KitOpenerArgs {
    pub(crate) fn open(&self, path: &Path) -> Result<Kit, Failure> {
        let passphrase = self.kit_passphrase_file.as_deref();
        let kit = Kit::read(path, || opener(passphrase, &self.kit_shares))?;
        offline_trust().warn_if_retired(&kit.authority);
        Ok(kit)
    }
}

impl SealKitArgs {
    pub(crate) fn read(&self) -> Result<KitSeal, Failure> {
        let passphrase = self.new_passphrase_file.as_deref().map(read_passphrase);
        let seal = KitSeal {
            passphrase: passphrase.transpose()?,
            shares: self.new_shares,
            ask: || opener(None, &[]),
        };
        seal.check()?;
        Ok(seal)
    }
}

pub(crate) fn offline_trust() -> OfflineTrust {
    OfflineTrust {
        operator_dir: std::env::var_os(OPERATOR_VARIABLE).map(PathBuf::from),
        notify: |notice| kms_os::say_err!("{notice}"),
    }
}

fn opener(passphrase: Option<&Path>, shares: &[PathBuf]) -> Result<Opener, ProcedureError> {
    read_opener(passphrase, shares, "the recovery kit").map_err(|error| match error {
        ProcedureError::Key(KeyError::NoPassphrase) => KitError::Sealed.into(),
        error => error,
    })
}
