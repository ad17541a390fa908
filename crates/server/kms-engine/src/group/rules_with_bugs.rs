//! The module `rules` as kms-sim builds it: every function follows its rule, unless the known bug
//! that breaks the rule is switched on ([`crate::seeded`]).

use crate::{
    clock::Clock,
    entropy::OsEntropy,
    group::GroupParts,
    seeded::{Bug, is},
};
use kms_raft::{Applied, NodeHistory, NodePosition, Peer, PeerNodePosition, Rollback};
use kms_state::Proposal;
use kms_transport::ReadIndexAnswer;
use kms_types::{Entropy, NodeId, ProposalId, Timestamp};
use std::{collections::BTreeMap, sync::Arc, time::Duration};
use tokio::sync::{mpsc, oneshot};

#[path = "rules.rs"]
mod sound;

pub(super) fn read_index<E>(
    next_confirmation: impl FnOnce() -> Result<oneshot::Receiver<u64>, E>,
) -> Result<oneshot::Receiver<u64>, E> {
    if !is(Bug::ReadLocally) {
        return sound::read_index(next_confirmation);
    }
    let (confirm, confirmed) = oneshot::channel();
    let _ = confirm.send(0);
    Ok(confirmed)
}

pub(super) async fn confirm_arrived<Call>(
    core: &GroupParts,
    waiting: &mut mpsc::Receiver<Call>,
    batch: &mut Vec<Call>,
) -> Option<u64> {
    let index = sound::confirm_arrived(core, waiting, batch).await?;
    while is(Bug::ShareConfirmation)
        && let Ok(late) = waiting.try_recv()
    {
        batch.push(late);
    }
    Some(index)
}

pub(super) async fn confirm_leadership(core: &GroupParts) -> ReadIndexAnswer {
    if is(Bug::LeaderReadsLocally) && core.is_leader() {
        return ReadIndexAnswer::Index(core.applied.borrow().index);
    }
    sound::confirm_leadership(core).await
}

pub(super) fn has_applied(applied: &Applied, index: u64) -> bool {
    is(Bug::ReadBeforeApplied) || sound::has_applied(applied, index)
}

pub(super) fn lease_time(clock: &dyn Clock) -> Duration {
    if is(Bug::LeaseByStoppedClock) {
        return clock.while_running();
    }
    match is(Bug::LeaseByCalendar) {
        true => Duration::from_millis(clock.now().as_millis()),
        false => sound::lease_time(clock),
    }
}

pub(super) fn lease_start(asked_at: Duration, answered_at: Duration) -> Duration {
    match is(Bug::LeaseFromAnswer) {
        true => answered_at,
        false => sound::lease_start(asked_at, answered_at),
    }
}

pub(super) fn repeated(proposal: &Arc<Proposal>) -> Arc<Proposal> {
    if !is(Bug::RetryAsNew) {
        return sound::repeated(proposal);
    }
    let entropy: &mut dyn Entropy = &mut OsEntropy;
    Arc::new(Proposal {
        id: ProposalId::from_random(entropy.array()),
        ..Proposal::clone(proposal)
    })
}

pub(super) fn median(clocks: &[Timestamp]) -> Option<Timestamp> {
    match is(Bug::FastestClock) {
        true => clocks.last().copied(),
        false => sound::median(clocks),
    }
}

pub(super) fn may_start_unasked(others: &BTreeMap<NodeId, Peer>) -> bool {
    is(Bug::SkipAdmission) || sound::may_start_unasked(others)
}

pub(super) fn rollback(own: &NodePosition, remembered: &PeerNodePosition) -> Option<Rollback> {
    match is(Bug::SkipAdmission) {
        true => None,
        false => sound::rollback(own, remembered),
    }
}

pub(super) fn founding_quorum(configured: usize) -> usize {
    match is(Bug::FoundWithMajority) {
        true => configured / 2 + 1,
        false => sound::founding_quorum(configured),
    }
}

pub(super) fn is_other_history(own: NodeHistory, other: NodeHistory) -> bool {
    !is(Bug::IgnoreHistory) && sound::is_other_history(own, other)
}
