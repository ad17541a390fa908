//! Keeps two histories of one Region apart (invariant A5).
//!
//! Nodes refuse calls from other histories, so their logs never mix. A history that can elect a
//! leader by itself, such as a second restore of one backup, is stopped here: it does not serve
//! while it sees as many active nodes of another history as it has itself.

use super::{Group, admission::Refusal, rules};
use crate::entropy::OsEntropy;
use futures::future::join_all;
use kms_raft::{NodeHistory, Peer};
use kms_state::{Command, History, HistoryOrigin, Origin, Proposal};
use kms_transport::{CallError, Participation, region_messages::HistoryReply};
use kms_types::{Entropy, HistoryId, Incarnation, NodeId, ProposalId, Region};
use parking_lot::{Mutex, MutexGuard};
use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    time::Duration,
};
use tokio::time::sleep;

/// How often a node asks configured nodes that are not members for their history.
const WATCH_INTERVAL: Duration = Duration::from_secs(3);
const WATCH_TIMEOUT: Duration = Duration::from_secs(1);
/// Pause before the leader checks again whether the history is recorded.
const RECORD_PAUSE: Duration = Duration::from_millis(200);

/// Nodes of another history, and whether they take part in it. A node without a history id does
/// not say.
pub(super) type ForeignNodes = BTreeMap<NodeId, Option<Participation>>;

/// What a node has observed about other histories.
#[derive(Debug, Default)]
pub(super) struct HistoryWatch {
    foreign: Mutex<BTreeSet<NodeId>>,
    callers: Mutex<BTreeMap<NodeId, String>>,
}

impl HistoryWatch {
    /// The nodes that announced themselves before this one was admitted, with their addresses.
    pub(super) fn callers(&self) -> MutexGuard<'_, BTreeMap<NodeId, String>> {
        self.callers.lock()
    }
}

/// Records the history while this node leads, and watches for nodes of another history, until it
/// is dropped. `configured` are the Region's nodes by configuration.
pub async fn run_history_watch(group: Group, region: Region, configured: BTreeMap<NodeId, Peer>) {
    tokio::join!(
        group.record_history(),
        group.watch_non_members(&region, &configured)
    );
}

impl Group {
    /// Returns the id of the history that this node belongs to.
    pub fn history_id(&self) -> Option<HistoryId> {
        let history = self.core.positions.history_mark().history();
        history.map(|history| history.id)
    }

    /// Returns the configured nodes that are not members and belong to another history.
    pub fn foreign_nodes(&self) -> BTreeSet<NodeId> {
        self.history_watch.foreign.lock().clone()
    }

    /// Returns one alarm for each of [`Self::foreign_nodes`].
    pub fn history_alarms(&self) -> impl Iterator<Item = String> {
        self.foreign_nodes().into_iter().map(|node| {
            format!(
                "node {node} holds another history of this Region, for example from a second \
                 restore: stop it and move its data directory away before you add it"
            )
        })
    }

    /// Draws the id of the history that this node is about to found.
    pub(crate) fn begin_history(&self) -> io::Result<()> {
        let mark = self.core.positions.history_mark();
        match mark.history().is_none() {
            true => mark.bind(draw_history(HistoryOrigin::Start)),
            false => Ok(()),
        }
    }

    pub(super) fn compare_caller(&self, caller: NodeHistory) -> Result<(), Participation> {
        match rules::is_other_history(self.core.positions.history(), caller) {
            true => Err(self.admission_phase().participation()),
            false => Ok(()),
        }
    }

    pub(super) fn join_caller(&self, caller: NodeHistory) -> Result<(), String> {
        let positions = &self.core.positions;
        if positions.history() != NodeHistory::Empty {
            return Ok(());
        }
        if !positions.is_admitted() {
            return Err("this node is not admitted to its Region".to_owned());
        }
        let NodeHistory::Known(history) = caller else {
            return Ok(());
        };
        let bound = positions.history_mark().bind(history);
        bound.map_err(|error| format!("the history id cannot be stored: {error}"))
    }

    /// Answers a node of another Region.
    pub(super) fn histories_for(&self, from: &Region, incarnation: Incarnation) -> HistoryReply {
        let state = &self.applied().state;
        let recorded = state.history_of(from, incarnation);
        let position = state.peer_memory(from);
        let directory = state.directory();
        let own = state.own_history().filter(|_| self.is_admitted());
        HistoryReply {
            caller_has_history: recorded.is_some()
                || position.is_some_and(|position| position.incarnation == incarnation)
                || directory.is_some_and(|directory| directory.removed.contains_key(&incarnation)),
            caller_history: text_of(recorded.map(|history| history.id)),
            incarnation: text_of(state.incarnation()),
            history: text_of(own.map(NodeHistory::Known)),
            caller_position: state
                .signed_position(from)
                .map(kms_state::encode)
                .unwrap_or_default()
                .into(),
            caller_is_replaced: directory.is_some_and(|it| {
                it.removed.contains_key(&incarnation) && it.voters.contains_key(from)
            }),
            ..HistoryReply::default()
        }
    }

    /// Picks out the nodes whose refusals show that they belong to another history.
    pub(super) fn foreign_among<'a>(
        &self,
        refusals: impl Iterator<Item = (NodeId, &'a CallError)>,
    ) -> ForeignNodes {
        let members = self.core.members();
        let is_unidentified = self.core.positions.history() == NodeHistory::Unidentified;
        let foreign = refusals.filter_map(|(node, refusal)| match refusal {
            CallError::OtherHistory(participation) => Some((node, Some(*participation))),
            // Without ids, only two groups that have no member in common can be told apart.
            CallError::NotAMember(other) if is_unidentified && !other.voters.is_empty() => {
                let overlap = other.voters.iter().any(|voter| members.contains_key(voter));
                (!overlap).then_some((node, None))
            }
            _ => None,
        });
        foreign.collect()
    }

    /// Refuses this node if the foreign nodes that `counts` selects are as many as the members that
    /// may belong to its own history.
    pub(super) fn outnumbered_by(
        &self,
        foreign: &ForeignNodes,
        counts: impl Fn(Option<Participation>) -> bool,
    ) -> Option<Refusal> {
        let rivals = foreign.iter().filter(|(_, theirs)| counts(**theirs));
        let rivals: Vec<NodeId> = rivals.map(|(node, _)| *node).collect();
        let members = self.core.members();
        let own = members.keys().filter(|node| !foreign.contains_key(node));
        let first = rivals.first().filter(|_| rivals.len() >= own.count())?;
        Some(Refusal::OtherHistory { node: *first })
    }

    async fn watch_non_members(&self, region: &Region, configured: &BTreeMap<NodeId, Peer>) {
        self.until_admitted().await;
        loop {
            let members = self.core.members();
            let others = configured
                .iter()
                .filter(|(node, _)| **node != self.node() && !members.contains_key(node));
            let asked = others.map(async |(node, peer)| {
                let answer = self.core.client.history(*node, peer, WATCH_TIMEOUT).await;
                Some((*node, answer.err()?))
            });
            let refusals: Vec<_> = join_all(asked).await.into_iter().flatten().collect();
            let foreign = self.foreign_among(refusals.iter().map(|(node, error)| (*node, error)));
            *self.history_watch.foreign.lock() = foreign.keys().copied().collect();
            // A node that is starting gives way by itself.
            let is_serving = |theirs| theirs == Some(Participation::Admitted);
            if let Some(refusal) = self.outnumbered_by(&foreign, is_serving) {
                return self.withdraw(region, refusal).await;
            }
            sleep(WATCH_INTERVAL).await;
        }
    }

    /// Returns once the replicated state has the history id and this node's files are bound to it.
    async fn record_history(&self) {
        let mark = self.core.positions.history_mark();
        self.until_floor().await;
        loop {
            let state = self.applied().state.clone();
            if let Some(history) = state.own_history() {
                // The next start binds the files too, or fails with this error.
                if let Err(error) = mark.bind(history) {
                    tracing::error!(%error, "the history id cannot be stored");
                }
                return;
            }
            if let (true, Some(region), Some(incarnation)) =
                (self.is_leader(), state.region(), state.incarnation())
            {
                let history = mark.history();
                let history = history.unwrap_or_else(|| draw_history(HistoryOrigin::Upgrade));
                self.propose_history(region, incarnation, history).await;
            }
            sleep(RECORD_PAUSE).await;
        }
    }

    /// Proposes to record the history of this Region or a peer. The caller checks the state and
    /// tries again.
    pub async fn propose_history(
        &self,
        region: &Region,
        incarnation: Incarnation,
        history: History,
    ) {
        let proposal = Proposal {
            id: ProposalId::from_random((&mut OsEntropy as &mut dyn Entropy).array()),
            origin: Origin::Service { node: self.node() },
            expect: None,
            command: Command::RecordHistory {
                region: region.clone(),
                incarnation,
                history,
            },
        };
        if let Err(error) = self.propose(proposal).await {
            tracing::info!(%region, %error, "the history id is not recorded yet");
        }
    }
}

fn draw_history(origin: HistoryOrigin) -> History {
    let id = HistoryId::from_random((&mut OsEntropy as &mut dyn Entropy).array());
    History { id, origin }
}

/// Protocol buffers use an empty string for an absent value.
fn text_of(value: Option<impl ToString>) -> String {
    value.map(|value| value.to_string()).unwrap_or_default()
}
