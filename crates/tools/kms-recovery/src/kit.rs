//! What a recovery kit does with the data and the settings of nodes.

use futures::{TryFutureExt, TryStreamExt, future::LocalBoxFuture};
use kms_admin::{
    AdminClient, OperatorError, admin_messages as messages, deployment::DeploymentView,
    pins::PinnedClient,
};
use kms_crypto::RecoveryPublic;
use kms_os::{error::cannot_create, file::write_private};
use kms_procedures::{
    ProcedureError,
    home_secrets::OpenedKit,
    kit::{AccessSecret, Kit, trust},
};
use kms_types::Region;
use serde::Deserialize;
use std::{collections::BTreeMap, path::Path};
use zeroize::Zeroizing;

use crate::{error::RecoveryError, merge::Sources, profile::Profile, recovered::Recovered};

pub mod create;
pub mod operator_dir;

/// A kit that gives a new identity home the secrets of the access keys.
pub struct HomeKit(pub Kit);

/// Returns each Region's settings when the kit was made.
pub fn profiles(kit: &Kit) -> Result<BTreeMap<Region, Profile>, RecoveryError> {
    let parsed = kit.profiles.iter().map(|(region, value)| {
        let failed = cannot_create(format!("the settings of {region} from the recovery kit"));
        Ok((region.clone(), Profile::deserialize(value).map_err(failed)?))
    });
    parsed.collect()
}

/// Returns the authorities that the kit has ordered in any of the sources.
pub(crate) fn ordered_authorities(kit: &Kit, sources: &Sources<'_>) -> String {
    let orders = sources.states().flat_map(|it| it.deployment_orders());
    kit.ordered_authorities(orders.map(|(_, order)| &order.signed))
}

/// Returns the best profile for a data Region: its own recorded one, that of its surviving
/// disk, the kit's, or another Region's.
pub fn profile(
    kit: &Kit,
    region: &Region,
    sources: &Sources<'_>,
    of_disks: &BTreeMap<Region, Profile>,
) -> Result<Profile, RecoveryError> {
    let of_kit = profiles(kit)?;
    let own = sources
        .states()
        .find(|state| state.region() == Some(region));
    let mut known = of_disks
        .get(region)
        .or(of_kit.get(region))
        .cloned()
        .into_iter()
        .chain(sources.states().filter_map(Profile::recorded))
        .chain(of_disks.values().chain(of_kit.values()).cloned());
    let known = known.find(|profile| !profile.access_keys("credential").is_empty());
    own.and_then(Profile::recorded)
        .or(known)
        .or_else(|| Profile::inferred(sources))
        .ok_or(RecoveryError::UnknownAccounts)
}

/// Reads a running Region's state, by taking a backup into memory.
pub async fn read_region(kit: &Kit, node: &mut AdminClient) -> Result<Recovered, RecoveryError> {
    let keys = kit.backup_keys()?;
    let mut refusal = None;
    // The node accepts only the recipients in its configuration.
    for key in &keys {
        let request = messages::BackupRequest {
            recipients: vec![key.public().bytes().to_vec()],
            earlier_positions: Vec::new(),
        };
        match node.backup(request).await {
            Ok(parts) => {
                let bytes = parts.map_ok(|part| part.content).try_concat().await?;
                return Ok(Recovered::from_bytes(&bytes, &keys)?);
            }
            Err(error) => refusal = refusal.or(Some(error)),
        }
    }
    Err(refusal
        .map_or(OperatorError::BackupBrokenOff, OperatorError::Refused)
        .into())
}

/// Writes the root credentials whose secrets are known. The first is the profile `default`, and
/// the others are named by their access key ids.
pub fn write_credentials(
    dir: &Path,
    profile: &Profile,
    secrets: &[AccessSecret],
) -> Result<(), RecoveryError> {
    let mut text = Zeroizing::new(String::new());
    for (id, _) in profile.access_keys("credential") {
        if let Some((_, secret)) = secrets.iter().find(|(known, _)| known == id) {
            let name = if text.is_empty() { "default" } else { id };
            text.extend(["[", name, "]\naws_access_key_id = ", id]);
            text.extend(["\naws_secret_access_key = ", secret, "\n"]);
        } else {
            kms_os::say_err!(
                "warning: `credentials` lacks {}, whose secret is unknown",
                id.escape_debug()
            );
        }
    }
    Ok(write_private(&dir.join("credentials"), text.as_bytes())?)
}

impl OpenedKit for HomeKit {
    fn recipients(&self) -> Vec<RecoveryPublic> {
        let keys = self.0.backup_keys().into_iter().flatten();
        keys.map(|key| key.public().clone()).collect()
    }

    fn restore_secrets(
        &self,
        mut home: PinnedClient,
    ) -> LocalBoxFuture<'_, Result<Option<String>, ProcedureError>> {
        let Self(kit) = self;
        let restored = async move {
            let view = DeploymentView::of(&mut home).await?;
            kit.check_deployment(view.deployment, &view.region)?;
            trust::check_online(&kit.authority, &view)?;
            let state = read_region(kit, &mut home).await?;
            let secrets = Sources(vec![&state]).access_secrets(&kit.backup_keys()?);
            Ok(kit.restore_secrets(&mut home, &secrets).await?)
        };
        Box::pin(restored.map_err(|error: RecoveryError| ProcedureError::HomeSecrets(error.into())))
    }
}
