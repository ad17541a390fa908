//! Lets the nodes of a Region take turns at changing a contended key (rule 2), or the IAM records
//! of an account.
//!
//! A change is refused if its key has changed since it was authorized (B2). A follower needs longer
//! than the leader to propose it again, and so would lose every race. Turns only delay proposals,
//! so nothing breaks if they expire, or are lost with the leadership.

use kms_state::{Command, Origin, Proposal};
use kms_types::{AccountId, KeyId, NodeId};
use std::{
    collections::{BTreeMap, VecDeque},
    time::Duration,
};
use tokio::{
    sync::watch,
    time::{Instant, timeout_at},
};

/// A refused node may never propose again, as when its request is now denied.
const MAX_TURN: Duration = Duration::from_millis(500);

/// A node, and whether its change makes others stale.
type Contender = (NodeId, bool);

/// What concurrent changes compete for.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Contended {
    Key(KeyId),
    /// All of an account's records share one queue, because one change can write several.
    Identities(AccountId),
}

/// A caller's change of this Region's copy of a key, or of IAM records.
#[derive(Clone, Copy)]
pub(crate) struct RegionalChange {
    pub(crate) target: Contended,
    node: NodeId,
    /// Whether it makes other changes stale. If not, it need not wait for them.
    pub(crate) is_conflicting: bool,
}

impl RegionalChange {
    /// A grant that commits must not use up the turn of the same node's DisableKey.
    fn contender(self) -> Contender {
        (self.node, self.is_conflicting)
    }

    pub(crate) fn of(proposal: &Proposal) -> Option<Self> {
        let Origin::Caller { node, author, .. } = &proposal.origin else {
            return None;
        };
        let command = match &proposal.command {
            Command::Audited { command, .. } => command,
            command => command,
        };
        let is_conflicting = match command {
            // With a turn, these would make DisableKey wait for other Regions.
            Command::ProposeRecord { .. } | Command::ProposeImport { .. } => return None,
            Command::CreateGrant(_)
            | Command::RetireGrant { .. }
            | Command::RevokeGrant { .. }
            | Command::CreateAlias { .. }
            | Command::UpdateAlias { .. }
            | Command::DeleteAlias { .. } => false,
            _ => true,
        };
        let target = match command {
            Command::ChangeIdentity(_) => Contended::Identities(author.account),
            _ => Contended::Key(proposal.expect?.key),
        };
        Some(Self {
            target,
            node: *node,
            is_conflicting,
        })
    }
}

/// The leader's queues. A key has one only after a conflict.
#[derive(Default)]
pub(super) struct KeyTurns(watch::Sender<BTreeMap<Contended, NodeQueue>>);

impl KeyTurns {
    /// Returns once no other node has the turn.
    pub(super) async fn wait(&self, change: RegionalChange) {
        if !change.is_conflicting {
            return;
        }
        let mut changes = self.0.subscribe();
        loop {
            let mut blocked_until = None;
            // Nobody needs to be woken: all waiters have the same timeout.
            self.0.send_if_modified(|queues| {
                queues.retain(|_, queue| queue.drop_expired());
                if let Some(queue) = queues.get_mut(&change.target) {
                    queue.join(change.contender());
                    blocked_until =
                        (!queue.has_turn(change.contender())).then_some(queue.turn_ends);
                }
                false
            });
            match blocked_until {
                Some(deadline) => drop(timeout_at(deadline, changes.changed()).await),
                None => return,
            }
        }
    }

    /// Reserves a turn for a node whose change was stale.
    pub(super) fn reserve(&self, change: RegionalChange) {
        self.0.send_modify(|queues| {
            queues.retain(|_, queue| queue.drop_expired());
            queues
                .entry(change.target)
                .or_insert_with(NodeQueue::new)
                .join(change.contender());
        });
    }

    /// Passes the turn on, if the node has it.
    pub(super) fn finish(&self, change: RegionalChange) {
        self.0.send_if_modified(|queues| {
            let queue = queues
                .get_mut(&change.target)
                .filter(|queue| queue.has_turn(change.contender()));
            queue.map(|queue| queue.advance(Instant::now())).is_some()
        });
    }
}

struct NodeQueue {
    /// The first has the turn.
    nodes: VecDeque<Contender>,
    turn_ends: Instant,
}

impl NodeQueue {
    fn new() -> Self {
        Self {
            nodes: VecDeque::new(),
            turn_ends: Instant::now() + MAX_TURN,
        }
    }

    fn has_turn(&self, node: Contender) -> bool {
        self.nodes.front() == Some(&node)
    }

    fn join(&mut self, node: Contender) {
        if !self.nodes.contains(&node) {
            self.nodes.push_back(node);
        }
    }

    fn advance(&mut self, at: Instant) {
        self.nodes.pop_front();
        self.turn_ends = at + MAX_TURN;
    }

    /// Returns `false` if no node is left.
    fn drop_expired(&mut self) -> bool {
        while !self.nodes.is_empty() && self.turn_ends <= Instant::now() {
            self.advance(self.turn_ends);
        }
        !self.nodes.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::{FutureExt, future::join_all};
    use std::cell::RefCell;
    use tokio::time::sleep;

    fn change(key: u8, node: NodeId) -> RegionalChange {
        let key = KeyId::from_random(kms_types::KeyIdKind::SingleRegion, [key; 16]);
        RegionalChange {
            target: Contended::Key(key),
            node,
            is_conflicting: true,
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_slow_node_needs_three_attempts_at_most_however_fast_the_others_are() {
        for latencies_ms in [[1, 1, 40], [1, 7, 7], [1, 30, 200], [5, 5, 5]] {
            let turns = KeyTurns::default();
            let revision = RefCell::new(0);
            let node = async |(node, latency_ms): (NodeId, u64)| {
                let mut refusals = 0;
                while *revision.borrow() < 2_000 {
                    let authorized = *revision.borrow();
                    sleep(Duration::from_millis(latency_ms)).await;
                    turns.wait(change(1, node)).await;
                    if authorized == *revision.borrow() {
                        *revision.borrow_mut() += 1;
                        turns.finish(change(1, node));
                        refusals = 0;
                    } else {
                        turns.reserve(change(1, node));
                        refusals += 1;
                    }
                    assert!(refusals < 3, "node {node} of {latencies_ms:?}");
                }
            };
            join_all((1..).zip(latencies_ms).map(node)).await;
        }
    }

    #[tokio::test(start_paused = true)]
    async fn an_unused_turn_expires_and_holds_up_neither_grants_nor_other_keys() {
        let turns = KeyTurns::default();
        turns.reserve(change(1, 2));
        let grant = RegionalChange {
            is_conflicting: false,
            ..change(1, 1)
        };
        for free in [grant, change(2, 1), change(1, 2)] {
            assert!(turns.wait(free).now_or_never().is_some());
        }
        turns.finish(RegionalChange { node: 2, ..grant });
        let began = Instant::now();
        turns.wait(change(1, 1)).await;
        assert_eq!(began.elapsed(), MAX_TURN);
        turns.finish(change(1, 1));
        assert!(turns.wait(change(1, 3)).now_or_never().is_some());
        assert!(turns.0.borrow().is_empty());
    }
}
