//! The offline keys with which a new identity home takes over the secrets of access keys.

use clap::Args;
use kms_procedures::{home_secrets::HomeSecrets, recovery_key::read_seed};
use kms_recovery::kit::HomeKit;
use std::path::PathBuf;

use crate::{failure::Failure, kit::file::KitOpenerArgs};

/// Flags of the commands that can move the identity home.
#[derive(Debug, Args)]
pub(super) struct HomeKeyArgs {
    /// The recovery key, needed if the identity home moves. A local cluster uses its own.
    #[arg(long, value_name = "FILE")]
    recovery_key: Option<PathBuf>,
    /// The recovery kit, instead of --recovery-key. Its keys stay on this machine.
    #[arg(long, value_name = "FILE", conflicts_with = "recovery_key")]
    kit: Option<PathBuf>,
    #[command(flatten)]
    kit_opener: KitOpenerArgs,
}

impl HomeKeyArgs {
    pub(super) fn open(&self) -> Result<HomeSecrets, Failure> {
        Ok(match (&self.kit, &self.recovery_key) {
            (Some(kit), _) => HomeSecrets::Kit(Box::new(HomeKit(self.kit_opener.open(kit)?))),
            (None, Some(key)) => HomeSecrets::RecoveryKey(read_seed(key)?),
            (None, None) => HomeSecrets::None,
        })
    }
}
