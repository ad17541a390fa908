//! The single steps and checks that reads, proposals, Region time and admission rest on. Each is a
//! function of its own, so that the rule can be read by itself, and so that kms-sim can leave out
//! one at a time and see that it notices.

use crate::{clock::Clock, group::GroupParts};
use kms_raft::{Applied, NodeHistory, NodePosition, Peer, PeerNodePosition, Rollback};
use kms_state::Proposal;
use kms_transport::ReadIndexAnswer;
use kms_types::{NodeId, Timestamp};
use std::{collections::BTreeMap, sync::Arc, time::Duration};
use tokio::sync::{mpsc, oneshot};

/// Every node, the leader too, reads at an index that was confirmed after the call arrived (B1).
pub(super) fn read_index<E>(
    next_confirmation: impl FnOnce() -> Result<oneshot::Receiver<u64>, E>,
) -> Result<oneshot::Receiver<u64>, E> {
    next_confirmation()
}

/// A confirmation serves the calls that had arrived when it began, and no later ones (B1).
pub(super) async fn confirm_arrived<Call>(
    core: &GroupParts,
    waiting: &mut mpsc::Receiver<Call>,
    batch: &mut Vec<Call>,
) -> Option<u64> {
    while let Ok(call) = waiting.try_recv() {
        batch.push(call);
    }
    core.confirm().await
}

/// A leader hands out a read index only after a quorum has acknowledged that it leads (B1).
pub(super) async fn confirm_leadership(core: &GroupParts) -> ReadIndexAnswer {
    core.confirm_with_quorum().await
}

/// A view is taken once the confirmed index is applied here (B1).
pub(super) fn has_applied(applied: &Applied, index: u64) -> bool {
    applied.index >= index
}

/// A lease is measured by a clock that nobody sets, and that goes on while the process or its
/// machine is suspended (B1).
pub(super) fn lease_time(clock: &dyn Clock) -> Duration {
    clock.since_boot()
}

/// A lease counts from when it was asked for (B1): the answer may have been long on its way.
pub(super) fn lease_start(asked_at: Duration, _answered_at: Duration) -> Duration {
    asked_at
}

/// A proposal is repeated under the id that it had first (B4): the state remembers the outcome of
/// each id, so that an attempt that was committed after all has one effect.
pub(super) fn repeated(proposal: &Arc<Proposal>) -> Arc<Proposal> {
    proposal.clone()
}

/// Region time follows the lower median of the voters' clocks, in ascending order (B5): a minority
/// of wrong clocks moves it nowhere.
pub(super) fn median(clocks: &[Timestamp]) -> Option<Timestamp> {
    clocks.get(clocks.len().checked_sub(1)? / 2).copied()
}

/// Only a node that is alone in its Region takes part without asking the others (A5).
pub(super) fn may_start_unasked(others: &BTreeMap<NodeId, Peer>) -> bool {
    others.is_empty()
}

/// A node that has lost what another remembers of it takes no part (A5).
pub(super) fn rollback(own: &NodePosition, remembered: &PeerNodePosition) -> Option<Rollback> {
    own.rollback(remembered)
}

/// A Region is founded only when every configured node has shown that it is empty (A5): a silent
/// one may hold the only copy of an earlier history.
pub(super) fn founding_quorum(configured: usize) -> usize {
    configured
}

/// Nodes of different histories take no calls from each other (A5).
pub(super) fn is_other_history(own: NodeHistory, other: NodeHistory) -> bool {
    own.conflicts_with(other)
}
