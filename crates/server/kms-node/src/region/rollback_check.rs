//! Asks the other Regions how far they have seen this one, before the node serves (invariant A5).
//!
//! Their own messages reveal a rollback too, but only after a second or more, and never to a copy
//! that runs at another address.

use futures::{StreamExt, future::join_all};
use kms_engine::{group::Group, region_driver::is_own_position};
use kms_state::{Command, RegionPosition, SignedPosition, State, decode};
use kms_transport::{TonicRegionLink, region_messages::HistoryReply};
use kms_types::{Incarnation, Region};
use parking_lot::Mutex;
use std::{collections::BTreeSet, future::ready, time::Duration};
use tokio::{
    sync::watch,
    time::{sleep, timeout},
};

/// A silent Region delays a node by no more than this (invariant H2).
pub(super) const PEER_TIMEOUT: Duration = Duration::from_secs(2);
pub(super) const RETRY_PAUSE: Duration = Duration::from_millis(50);

/// Returns this Region's incarnation, if `peer` is a voter that a starting node may ask.
pub(super) fn incarnation_towards(state: &State, peer: &Region) -> Option<Incarnation> {
    let may_ask = state.directory()?.voters.contains_key(peer) && !state.is_isolated_from(peer);
    state.incarnation().filter(|_| may_ask)
}

pub(crate) struct RollbackCheck {
    group: Group,
    /// The end of the log at startup, if this node is the whole Region.
    sole_log_end: Option<u64>,
    is_done: watch::Sender<bool>,
    /// The peers that say that this incarnation has a successor.
    replaced_in: Mutex<BTreeSet<Region>>,
}

impl RollbackCheck {
    /// Must be called before the node is admitted, and so before its log grows.
    pub(crate) async fn new(group: Group) -> Self {
        Self {
            sole_log_end: group.sole_log_end().await,
            is_done: watch::Sender::new(false),
            replaced_in: Mutex::default(),
            group,
        }
    }

    pub(crate) fn is_done(&self) -> bool {
        *self.is_done.borrow()
    }

    pub(crate) async fn until_done(&self) {
        drop(self.is_done.subscribe().wait_for(|is_done| *is_done).await);
    }

    /// Returns when every reachable peer has been heard, and a rollback is recorded.
    pub(crate) async fn run_at_startup(&self, link: &TonicRegionLink) {
        let state = self.group.applied().state.clone();
        let asked = link.regions().into_iter().map(async |peer| {
            let own = incarnation_towards(&state, &peer)?;
            let replies = link.histories(&peer, own, 0);
            let mut replies = replies.filter(|reply| {
                ready(reply.caller_is_replaced || !reply.caller_position.is_empty())
            });
            let reply = timeout(PEER_TIMEOUT, replies.next()).await.ok()??;
            while !self.judge(&peer, &reply).await {
                sleep(RETRY_PAUSE).await;
            }
            Some(())
        });
        join_all(asked).await;
        self.is_done.send_replace(true);
    }

    /// Excludes this Region if the peer has a position that it lacks. Returns `false` if there is
    /// no quorum to decide that.
    pub(crate) async fn judge(&self, peer: &Region, reply: &HistoryReply) -> bool {
        let evidence = || {
            self.missing_position(reply)
                .or_else(|| self.position_of_successor(peer, reply))
        };
        if evidence().is_none() {
            return true;
        }
        // This node may only be behind its leader, or count a majority of an outdated directory.
        // The log cannot refute the index `u64::MAX`, so the evidence must hold in a current state.
        if self.group.read_view().await.is_err() {
            return false;
        }
        let Some(memory) = evidence() else {
            return true;
        };
        let command = Command::NoteRollback {
            peer: peer.clone(),
            memory,
        };
        let outcome = self.group.propose(self.group.own_proposal(command)).await;
        if matches!(outcome, Ok(kms_state::Outcome::Applied)) {
            tracing::error!(%peer, "this Region was rolled back: a peer has seen a later state of it");
        }
        outcome.is_ok()
    }

    /// Peers send the proof of a renewal only to the successor's addresses. Their replies are not
    /// signed, so it takes a majority. Returns a position that this history cannot have.
    fn position_of_successor(&self, peer: &Region, reply: &HistoryReply) -> Option<RegionPosition> {
        let state = &self.group.applied().state;
        let mut peers = self.replaced_in.lock();
        peers.extend(reply.caller_is_replaced.then(|| peer.clone()));
        (!state.is_excluded() && state.directory()?.is_majority(&*peers)).then(|| RegionPosition {
            leadership: Default::default(),
            index: u64::MAX,
        })
    }

    fn missing_position(&self, reply: &HistoryReply) -> Option<RegionPosition> {
        let applied = self.group.applied();
        let state = &applied.state;
        let signed: SignedPosition = decode(&reply.caller_position).ok()?;
        let mut position = signed.position.position;
        // The first entries after a start count towards the previous leadership, and would hide
        // the loss of as many entries.
        let both = self
            .sole_log_end
            .zip(state.leadership_start(position.leadership));
        if both.is_some_and(|(end, start)| start <= end && end < position.index) {
            position.index = u64::MAX;
        }
        let is_missing = !state.is_excluded()
            && (position.index > applied.index || !state.has_been_at(&position))
            && is_own_position(state, &signed.position.position, Some(&signed.signature));
        is_missing.then_some(position)
    }
}
