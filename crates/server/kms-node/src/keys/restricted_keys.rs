//! The keys that this node refuses because of a stop or a bound, for its status and its metrics.

use kms_engine::group::Group;
use kms_state::KeyAccess;
use kms_types::{KeyId, KeyState};
use std::collections::BTreeSet;

use crate::telemetry::metrics::{Page, whole};

const MAX_LISTED_KEYS: usize = 100;

#[derive(Default)]
pub(crate) struct RestrictedKeys {
    pub(crate) stopped: BTreeSet<KeyId>,
    /// Stopped, and scheduled for deletion.
    expiring: BTreeSet<KeyId>,
    /// Only those that would be usable with a lease.
    pub(crate) lease_expired: BTreeSet<KeyId>,
}

impl RestrictedKeys {
    pub(crate) fn of(group: &Group) -> Self {
        let state = group.applied().state.clone();
        let state = group.with_stop_lease(state);
        let mut found = Self::default();
        // Orders also cover keys that only other Regions have.
        for key in state
            .stop_orders_in_force()
            .filter_map(|order| state.key(&order.restriction.key))
        {
            match (
                state.key_access(key.id),
                state.region().map(|region| key.state(region)),
            ) {
                (KeyAccess::Stopped, key_state) => {
                    found.stopped.insert(key.id);
                    if let Some(KeyState::PendingDeletion | KeyState::PendingReplicaDeletion) =
                        key_state
                    {
                        found.expiring.insert(key.id);
                    }
                }
                (KeyAccess::LeaseExpired, Some(KeyState::Enabled | KeyState::Updating)) => {
                    found.lease_expired.insert(key.id);
                }
                (KeyAccess::LeaseExpired | KeyAccess::Allowed, _) => {}
            }
        }
        found
    }

    pub(crate) fn first_stopped_ids(&self) -> Vec<String> {
        self.stopped
            .iter()
            .take(MAX_LISTED_KEYS)
            .map(KeyId::to_string)
            .collect()
    }

    pub(crate) fn write_metrics(&self, page: &mut Page) {
        page.gauge(
            "meridian_keys_stopped",
            "Keys of this Region that an operator has stopped.",
            whole(self.stopped.len() as u64),
        );
        page.gauge(
            "meridian_keys_lease_expired",
            "Enabled keys with a bound that this node refuses, because it has no recent lease.",
            whole(self.lease_expired.len() as u64),
        );
    }

    /// A stop is an operator's decision, but a missing lease is an outage. A deletion may be the
    /// work of whoever the stop is against.
    pub(crate) fn alarms(&self) -> impl Iterator<Item = String> {
        let lease = self.lease_expired.first().map(|key| {
            format!(
                "keys with a bound are refused for lack of a lease from a majority of Regions ({}, \
                 such as {key}); check the links between Regions",
                self.lease_expired.len(),
            )
        });
        let deletion = self.expiring.first().map(|key| {
            format!(
                "stopped keys are scheduled for deletion ({}, such as {key}); call \
                 CancelKeyDeletion, or `meridian key resume` if you want the deletion",
                self.expiring.len(),
            )
        });
        lease.into_iter().chain(deletion)
    }
}
