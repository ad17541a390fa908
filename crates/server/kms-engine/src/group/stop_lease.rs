//! The lease under which a node serves keys that have a bound (rule 16).
//!
//! The lease is a time at which no majority of Regions had a stop that this node lacks. The leader
//! learns it from the other Regions, and followers from the leader. It stays true when the leader
//! changes. It is kept in memory only, so a restarted node has none.

use kms_state::State;
use kms_transport::StopLease;
use std::{
    sync::atomic::{AtomicU64, Ordering},
    time::Duration,
};

use super::{Group, LEADER_CALL_TIMEOUT, leader::Leader};

/// How often a follower fetches the leader's lease.
const REFRESH_INTERVAL: Duration = Duration::from_millis(200);

/// The start of the lease, in milliseconds of this node's `CLOCK_BOOTTIME`; 0 if there is none.
#[derive(Debug, Default)]
pub(super) struct LeaseStart(AtomicU64);

/// Keeps a follower's lease up to date while any key has a bound. Never returns.
pub async fn run_stop_lease(group: Group) {
    loop {
        tokio::time::sleep(REFRESH_INTERVAL).await;
        let index = group.applied().index;
        if group.applied().state.shortest_bound_ms().is_none() {
            group.until_entry_after(index).await;
        } else if let Some(start_ms) = group.fetch_stop_lease().await {
            group.hold_stop_lease(start_ms);
        }
    }
}

impl Group {
    /// Returns `view`, or a newer state, marked with the age of this node's lease.
    pub fn with_stop_lease(&self, view: State) -> State {
        if view.shortest_bound_ms().is_none() {
            return view;
        }
        // The lease is read first: it may depend on orders that were applied after `view`.
        let age_ms = self.stop_lease_age_ms();
        self.applied().state.clone().with_lease_age(age_ms)
    }

    /// Extends the lease. The orders that it depends on must already be applied on this node.
    pub(crate) fn hold_stop_lease(&self, start_ms: u64) {
        self.stop_lease.0.fetch_max(start_ms, Ordering::SeqCst);
    }

    pub(crate) fn lease_time_ms(&self) -> u64 {
        u64::try_from(self.core.lease_time().as_millis()).unwrap_or(u64::MAX)
    }

    pub(super) fn stop_lease_for_follower(&self) -> Option<StopLease> {
        let age_ms = self.stop_lease_age_ms()?;
        let index = self.applied().index;
        Some(StopLease { age_ms, index })
    }

    fn stop_lease_age_ms(&self) -> Option<u64> {
        let start_ms = self.stop_lease.0.load(Ordering::SeqCst);
        (start_ms > 0).then(|| self.lease_time_ms().saturating_sub(start_ms))
    }

    async fn fetch_stop_lease(&self) -> Option<u64> {
        let Leader::There(leader, peer) = self.core.find_leader(None)? else {
            return None;
        };
        let sent_ms = self.lease_time_ms();
        let response = tokio::select! {
            biased;
            response = self.core.client.stop_lease(leader, &peer, LEADER_CALL_TIMEOUT) => response,
            () = self.core.until_leader_is_not(leader) => return None,
        };
        let lease = response
            .inspect_err(|error| tracing::debug!(%error, "cannot fetch the lease for bounded keys"))
            .ok()??;
        self.applied_within(lease.index, LEADER_CALL_TIMEOUT)
            .await?;
        sent_ms.checked_sub(lease.age_ms)
    }
}
