//! What the driver needs of its own Region's group, as a trait so that it can be tested without
//! consensus.

use kms_raft::Applied;
use kms_state::{Outcome, Proposal};
use kms_transport::async_trait;
use kms_types::Timestamp;
use openraft::async_runtime::watch::WatchReceiver;
use std::sync::Arc;
use tokio::sync::watch;

use super::{replay::Leadership, signed_message::View};
use crate::group::Group;

/// The own Region's group.
#[async_trait]
pub(super) trait OwnRegion: Send + Sync + 'static {
    /// Completes with the leadership when this node leads.
    async fn until_leader(&self) -> Leadership;

    /// Completes when this node no longer leads.
    async fn until_not_leader(&self);

    /// Proposes; `None` when the outcome cannot be learned (invariant B4).
    async fn propose(&self, proposal: Proposal) -> Option<Outcome>;

    /// Every applied state from now on.
    fn watch_applied(&self) -> watch::Receiver<Arc<Applied>>;

    /// Other Regions have shown this time: the own clocks may be followed as far.
    fn confirm_time(&self, outside: Timestamp);

    /// Returns a linearizable view, or `None` without a quorum.
    async fn linearizable_view(&self) -> Option<View>;

    /// Reads the clock that leases are measured by.
    fn lease_time_ms(&self) -> u64;

    /// Extends this node's lease for keys that have a bound (rule 16).
    fn hold_stop_lease(&self, start_ms: u64);
}

#[async_trait]
impl OwnRegion for Group {
    async fn until_leader(&self) -> Leadership {
        loop {
            Group::until_leader(self).await;
            // Confirmed by a quorum. The index puts this leadership behind all earlier ones of its
            // term.
            let confirmed = self.read_view().await;
            // The same watch that names the leader, so that the term is never an older one. Read
            // after the view, which may have waited while another node led and sent messages: peers
            // take none of an earlier term than theirs.
            let vote = self.raft().server_metrics().borrow_watched().vote;
            match confirmed {
                Ok(view) if self.is_leader() && vote.leader_id.node_id == self.node() => {
                    return Leadership {
                        term: vote.leader_id.term,
                        node: self.node(),
                        index: view.index,
                    };
                }
                Ok(_) => {}
                Err(error) => {
                    tracing::debug!(%error, "leadership is not confirmed by a quorum yet")
                }
            }
        }
    }

    async fn until_not_leader(&self) {
        Group::until_not_leader(self).await;
    }

    async fn propose(&self, proposal: Proposal) -> Option<Outcome> {
        match Group::propose(self, proposal).await {
            Ok(outcome) => Some(outcome),
            Err(error) => {
                tracing::debug!(%error, "a proposal of the Region protocol has no known outcome");
                None
            }
        }
    }

    fn watch_applied(&self) -> watch::Receiver<Arc<Applied>> {
        Group::watch_applied(self)
    }

    fn confirm_time(&self, outside: Timestamp) {
        Group::confirm_time(self, outside);
    }

    async fn linearizable_view(&self) -> Option<View> {
        let view = self.read_view().await.ok()?;
        Some(View {
            state: view.state,
            index: view.index,
        })
    }

    fn lease_time_ms(&self) -> u64 {
        Group::lease_time_ms(self)
    }

    fn hold_stop_lease(&self, start_ms: u64) {
        Group::hold_stop_lease(self, start_ms);
    }
}
