//! The offline keys with which a new identity home takes over the secrets of access keys.

use clap::Args;
use futures::{TryFutureExt, future::LocalBoxFuture};
use kms_admin::{AdminClient, deployment::DeploymentView};
use kms_crypto::RecoveryPublic;
use kms_procedures::{
    ProcedureError,
    home_secrets::{HomeSecrets, OpenedKit},
};
use kms_recovery::{RecoveryError, kit::Kit, merge::Sources};
use std::path::PathBuf;

use super::recovery_key::read_seed;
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

struct HomeKit(Kit);

impl HomeKeyArgs {
    pub(super) fn open(&self) -> Result<HomeSecrets, Failure> {
        Ok(match (&self.kit, &self.recovery_key) {
            (Some(kit), _) => HomeSecrets::Kit(Box::new(HomeKit(self.kit_opener.open(kit)?))),
            (None, Some(key)) => HomeSecrets::RecoveryKey(read_seed(key)?),
            (None, None) => HomeSecrets::None,
        })
    }
}

impl OpenedKit for HomeKit {
    fn recipients(&self) -> Vec<RecoveryPublic> {
        let keys = self.0.backup_keys().into_iter().flatten();
        keys.map(|key| key.public().clone()).collect()
    }

    fn restore_secrets(
        &self,
        mut home: AdminClient,
    ) -> LocalBoxFuture<'_, Result<Option<String>, ProcedureError>> {
        let Self(kit) = self;
        let restored = async move {
            let view = DeploymentView::of(&mut home).await?;
            crate::cert::trust::check_online(&kit.authority, &view)?;
            let state = kit.read_region(&mut home).await?;
            let secrets = Sources(vec![&state]).access_secrets(&kit.backup_keys()?);
            kit.restore_secrets(&mut home, &secrets).await
        };
        Box::pin(restored.map_err(|error: RecoveryError| ProcedureError::Kit(error.into())))
    }
}
