//! Checks that an alias names the same key in every Region that confirms a command.
//!
//! A stop does not wait for slow Regions to resolve the alias, and the operator may not have known
//! their addresses.

use futures::future::join_all;
use kms_region::stop::StopStatus;
use kms_types::KeyId;
use std::time::Duration;

use super::StopReport;
use crate::{AdminClient, AdminError, admin_messages as pb};

const UNCHECKED: &str = "it has responded, but could not check which key the alias names there";
const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// Withdraws the confirmation of each Region in which the alias names, or may name, another key.
pub(super) async fn check(report: &mut StopReport, alias: &str, timeout: Duration) {
    let key = report.key;
    let checks = report.regions.values_mut().map(|result| async move {
        let confirmed = result.as_ref().ok()?;
        let target = tokio::time::timeout(timeout, target(confirmed.client.clone(), alias)).await;
        let unchecked =
            |why: &dyn std::fmt::Display| AdminError::Unavailable(format!("{UNCHECKED}: {why}"));
        let error = match target {
            Ok(Ok(Some(other))) if other != key => {
                AdminError::Invalid(format!("the alias names another key here, {other}"))
            }
            Ok(Ok(_)) => return None,
            Ok(Err(error @ AdminError::Invalid(_))) => error,
            Ok(Err(error)) => unchecked(&error),
            Err(late) => unchecked(&late),
        };
        let is_unchecked = !means_ambiguous(&error);
        *result = Err(error);
        Some(is_unchecked)
    });
    report.is_alias_unchecked = join_all(checks).await.contains(&Some(true));
    let mut errors = report
        .regions
        .values()
        .filter_map(|result| result.as_ref().err());
    report.is_ambiguous = errors.any(means_ambiguous);
}

/// Recognizes an alias that exists, but in several accounts or for another key.
pub(super) fn means_ambiguous(error: &AdminError) -> bool {
    matches!(error, AdminError::Invalid(_))
}

async fn target(mut client: AdminClient, alias: &str) -> Result<Option<KeyId>, AdminError> {
    let request = pb::RestrictKeyRequest {
        key: alias.to_owned(),
        orders: Vec::new(),
    };
    let mut reply = client.restrict_key(request.clone()).await;
    // An election must not cost a Region its confirmation.
    while matches!(reply, Err(AdminError::Unavailable(_))) {
        tokio::time::sleep(RETRY_PAUSE).await;
        reply = client.restrict_key(request.clone()).await;
    }
    match reply {
        Ok(reply) => kms_state::decode(&reply.status)
            .map(|status: StopStatus| Some(status.key))
            .map_err(|error| AdminError::Internal(error.to_string())),
        Err(AdminError::NoSuchAlias(_)) => Ok(None),
        Err(error) => Err(error),
    }
}
