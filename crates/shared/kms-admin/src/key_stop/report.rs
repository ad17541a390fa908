//! The result of a command in each Region.

use futures::future::join_all;
use kms_region::stop::StopStatus;
use kms_state::Restriction;
use kms_types::{KeyId, Region, Timestamp};
use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use crate::{AdminClient, AdminError, admin_messages as pb};

/// The result of a command in every Region of the deployment.
#[derive(Debug)]
pub struct StopReport {
    /// The key.
    pub key: KeyId,
    /// Each Region's confirmation, or the reason that there is none.
    pub regions: BTreeMap<Region, Result<Confirmation, AdminError>>,
    /// After a stop of a bounded key: when even the unconfirmed Regions have stopped.
    pub deadline: Option<Timestamp>,
    /// Whether a stop or a resume made a difference. `None` after other commands, or if only an
    /// unconfirmed Region could tell.
    pub has_changed: Option<bool>,
    /// The key was named by an alias that stands for another key in some Region.
    pub is_ambiguous: bool,
    /// Whether a Region has confirmed, but could not say which key the alias names there.
    pub(super) is_alias_unchecked: bool,
}

/// A Region's confirmation of a command.
#[derive(Debug)]
pub struct Confirmation {
    /// When it arrived, by this machine's clock. The Region's own clocks may be wrong.
    pub at: Timestamp,
    /// The Region's status.
    pub status: StopStatus,
    pub(super) client: AdminClient,
}

impl StopReport {
    /// Returns the Regions that have not confirmed.
    pub fn unconfirmed(&self) -> Vec<&Region> {
        let failed = self.regions.iter().filter(|(_, result)| result.is_err());
        failed.map(|(region, _)| region).collect()
    }

    /// Asks each confirmed Region that has the key for its last successful use.
    pub async fn last_uses(&self, timeout: Duration) -> BTreeMap<Region, pb::KeyLastUseReply> {
        let holders = self
            .confirmations()
            .filter(|confirmed| confirmed.status.has_key);
        let queries = holders.map(async |confirmed| {
            let mut client = confirmed.client.clone();
            let request = pb::KeyLastUseRequest {
                key: self.key.to_string(),
            };
            let reply = match tokio::time::timeout(timeout, client.key_last_use(request)).await {
                Ok(Ok(reply)) => reply,
                Ok(Err(_)) | Err(_) => pb::KeyLastUseReply::default(),
            };
            (confirmed.status.region.clone(), reply)
        });
        join_all(queries).await.into_iter().collect()
    }

    /// A silent Region may have the key, and a deleted key may still have restrictions to lift.
    pub(super) fn is_key_unknown(&self) -> bool {
        let lacks_key = |c: &Confirmation| !c.status.has_key && c.status.restrictions.is_empty();
        self.unconfirmed().is_empty() && self.confirmations().all(lacks_key)
    }

    pub(super) fn with_change(mut self, is_seen: bool) -> Self {
        self.has_changed = (is_seen || self.unconfirmed().is_empty()).then_some(is_seen);
        self
    }

    pub(super) fn failures(&self) -> Vec<String> {
        let all = self.regions.iter();
        all.filter_map(|(region, result)| Some(format!("{region}: {}", result.as_ref().err()?)))
            .collect()
    }

    pub(super) fn confirmations(&self) -> impl Iterator<Item = &Confirmation> {
        self.regions.values().flatten()
    }

    /// Returns the restrictions that are in force in any confirmed Region.
    pub(super) fn restrictions(&self, keep: fn(&Restriction) -> bool) -> BTreeSet<Restriction> {
        let all = self
            .confirmations()
            .flat_map(|confirmed| confirmed.status.restrictions.keys());
        // The result is signed, so a Region must not be able to add another key to it.
        all.copied()
            .filter(|r| r.key == self.key && keep(r))
            .collect()
    }
}
