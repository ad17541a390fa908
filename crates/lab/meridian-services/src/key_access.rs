//! Tracks whether RDS and DynamoDB can still use the keys of their resources.

use kms_types::{AccountId, Region, Timestamp};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::sync::Arc;

use crate::{
    Front,
    cache::MINUTE_MS,
    context::{Context, arn_account, parse_json},
    error::{Result, ResultExt},
    json::JsonExt,
    kms::{DataKey, Grant},
};

/// How long a resource may be inaccessible before it is lost.
const GRACE_MS: u64 = 7 * 24 * 60 * MINUTE_MS;
const PROBE_INTERVAL_MS: u64 = 5 * MINUTE_MS;
/// These can end or restore a service's access to a key.
const ACCESS_OPERATIONS: [&str; 10] = [
    "ConnectCustomKeyStore",
    "DeleteImportedKeyMaterial",
    "DisableKey",
    "DisconnectCustomKeyStore",
    "EnableKey",
    "ImportKeyMaterial",
    "PutKeyPolicy",
    "RetireGrant",
    "RevokeGrant",
    "ScheduleKeyDeletion",
];

/// The record of a table or a database, stored under its ARN.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct GrantedResource {
    pub(crate) data_key: DataKey,
    pub(crate) grant: Grant,
    pub(crate) access: KeyAccess,
}

/// The latest outage of a resource's key.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub(crate) struct KeyAccess {
    /// The time from losing the key to becoming inaccessible.
    delay_ms: u64,
    /// The time from regaining the key to being available; `None` if the user must act.
    recovery_ms: Option<u64>,
    lost_at: Option<Timestamp>,
    regained_at: Option<Timestamp>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Availability {
    Available,
    Inaccessible { since: Timestamp },
    Lost { since: Timestamp },
}

impl KeyAccess {
    pub(crate) const fn new(delay_ms: u64, recovery_ms: Option<u64>) -> Self {
        Self {
            delay_ms,
            recovery_ms,
            lost_at: None,
            regained_at: None,
        }
    }

    fn is_key_usable(&self) -> bool {
        self.lost_at.is_none() || self.regained_at.is_some()
    }

    pub(crate) fn availability(&self, now: Timestamp) -> Availability {
        let Some(lost_at) = self.lost_at else {
            return Availability::Available;
        };
        let since = lost_at.plus_millis(self.delay_ms);
        let deadline = since.plus_millis(GRACE_MS);
        let recovery = self
            .regained_at
            .filter(|at| *at < deadline)
            .zip(self.recovery_ms);
        match recovery {
            _ if self.regained_at.unwrap_or(now) < since => Availability::Available,
            Some((at, recovery_ms)) if now >= at.plus_millis(recovery_ms) => {
                Availability::Available
            }
            None if now >= deadline => Availability::Lost { since: deadline },
            _ => Availability::Inaccessible { since },
        }
    }

    fn observe(&mut self, is_usable: bool, now: Timestamp) {
        match (self.is_key_usable(), is_usable) {
            (false, true) => self.regained_at = Some(now),
            (true, false) => {
                if self.availability(now) == Availability::Available {
                    self.lost_at = Some(now);
                }
                self.regained_at = None;
            }
            _ => {}
        }
    }
}

/// Returns the record of a resource, after trying its key if that is due.
pub(crate) async fn load(context: &Context, arn: &str) -> Result<Option<GrantedResource>> {
    let Some(resource) = context.store().get(arn)? else {
        return Ok(None);
    };
    context
        .cached(
            format!("probe {arn}"),
            PROBE_INTERVAL_MS,
            probe(context, arn, &resource),
        )
        .await?;
    context.store().get(arn)
}

/// Replaces or removes the record of a resource, and retires its previous grant.
pub(crate) async fn replace(
    context: &Context,
    arn: &str,
    resource: Option<GrantedResource>,
) -> Result<()> {
    let previous: Option<GrantedResource> = context.store().get(arn)?;
    context.store().put(arn, &resource).await?;
    if let Some(previous) = previous {
        context.retire(&previous.grant).await;
    }
    Ok(())
}

pub(crate) async fn observe_kms_request(
    front: &Arc<Front>,
    region: &Region,
    operation: &str,
    body: &[u8],
) -> Result<()> {
    if !ACCESS_OPERATIONS.contains(&operation) {
        return Ok(());
    }
    let input: Value = parse_json(body)?;
    // Without a `KeyId`, any key may be affected.
    probe_resources(front, region, input.text("KeyId")).await
}

/// Tries the key of each resource in a Region whose key's ARN ends with `key`.
pub(crate) async fn probe_resources(front: &Arc<Front>, region: &Region, key: &str) -> Result<()> {
    for service in ["dynamodb", "rds"] {
        for (arn, resource) in front
            .store
            .list::<GrantedResource>(&format!("arn:aws:{service}:{region}:"))?
        {
            if resource.data_key.key_arn.ends_with(key) {
                let account = arn_account(&arn).unwrap_or(AccountId::LOCAL);
                probe(
                    &Context::background(front, service, region, account).await?,
                    &arn,
                    &resource,
                )
                .await?;
            }
        }
    }
    Ok(())
}

async fn probe(context: &Context, arn: &str, resource: &GrantedResource) -> Result<()> {
    let is_usable = context
        .kms_as_grantee()
        .decrypt(&resource.data_key)
        .await
        .split_kms()?
        .is_ok();
    context
        .store()
        .update(arn, |it: &mut GrantedResource| {
            it.access.observe(is_usable, context.now)
        })
        .await
}

#[cfg(test)]
mod tests {
    use super::{Availability::*, *};

    /// The key is lost and regained alternately at the times in `changes`.
    fn after(recovery_ms: Option<u64>, changes: &[u64], now_ms: u64) -> Availability {
        let mut access = KeyAccess::new(100, recovery_ms);
        for (index, ms) in changes.iter().enumerate() {
            access.observe(index % 2 == 1, Timestamp::from_millis(*ms));
        }
        access.availability(Timestamp::from_millis(now_ms))
    }

    #[test]
    fn short_outages_do_not_add_up() {
        assert_eq!(after(None, &[0, 99], 2 * GRACE_MS), Available);
        assert_eq!(after(None, &[0, 99, 150], 249), Available);
        assert!(matches!(
            after(None, &[0, 99, 150], 250),
            Inaccessible { .. }
        ));
    }

    #[test]
    fn a_resource_recovers_only_within_the_grace_period() {
        assert!(matches!(
            after(Some(10), &[0, 200], 209),
            Inaccessible { .. }
        ));
        assert_eq!(after(Some(10), &[0, 200], 2 * GRACE_MS), Available);
        assert!(matches!(
            after(Some(10), &[0, GRACE_MS + 100], 2 * GRACE_MS),
            Lost { .. }
        ));
        assert!(matches!(after(None, &[0, 200], 2 * GRACE_MS), Lost { .. }));
    }
}
