//! Changing who takes part: first members, learners, voters, leadership.
//!
//! Changes run on the leader. A node whose disk was lost is removed before it is added again: a
//! voter that forgot its vote would break the promise it gave (invariant A5).

use super::{Group, leader::Leader};
use crate::entropy::OsEntropy;
use kms_admin::admin_messages::Member;
use kms_raft::{NodeHistory, NodeIncarnation, Peer, TypeConfig};
use kms_transport::CallError;
use kms_types::{Entropy, NodeId};
use openraft::{
    ChangeMembers, EntryPayload, Membership,
    async_runtime::watch::WatchReceiver,
    errors::{
        ChangeMembershipError, ClientWriteError, InitializeError, MembershipError, RaftError,
    },
    raft::{ClientWriteResponse, Precondition},
};
use std::{
    collections::{BTreeMap, BTreeSet},
    fmt::Display,
    time::Duration,
};
use tokio::time::{Instant, sleep, timeout, timeout_at};

/// Longest wait for a change of members to be committed.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(30);
/// Longest wait for a new node that answers to catch up: it may need a snapshot of a million keys.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(870);
/// Longest wait for a new node to say its key.
const KEY_TIMEOUT: Duration = Duration::from_secs(20);
/// Longest wait for a new node to name its history.
const HISTORY_TIMEOUT: Duration = Duration::from_secs(2);
/// Longest wait until this node refuses one that was removed.
const REFUSAL_TIMEOUT: Duration = Duration::from_secs(1);
/// Pause before a change is tried again on a leader that is taking leadership.
const LEADERSHIP_PAUSE: Duration = Duration::from_millis(50);
/// A voter that has not answered for so long is away. A new leader hears all others within it.
const SILENT_AFTER: Duration = Duration::from_secs(2);
/// Longest wait for another node to take over.
pub(super) const TRANSFER_TIMEOUT: Duration = Duration::from_secs(2);

/// Why a change of members was not made.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ChangeError {
    /// This node does not lead.
    #[error("this node is not the leader; try {}", leader_text(leader.as_ref()))]
    NotLeader {
        /// The leader and its cluster address, if known.
        leader: Option<(NodeId, String)>,
    },
    /// The group refuses the change.
    #[error("{0}")]
    Refused(String),
    /// Not finished in time; it may still happen.
    #[error(
        "the change did not finish within {0:?}; it may still take effect. Check with `meridian \
         status` that the nodes run, and repeat the command"
    )]
    TimedOut(Duration),
    /// A learner takes no entries.
    #[error(
        "node {0} is a learner, but has not received the log: check that it runs, and what `meridian \
         status` says about it. Then repeat the command, or remove the node"
    )]
    NotReplicating(NodeId),
    /// No other voter can take over.
    #[error("no other voter can take over")]
    NoSuccessor,
}

/// Who would vote once a node is gone.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct VotersLeft {
    /// Those that the leader hears, itself included.
    pub live: Vec<NodeId>,
    /// The others.
    pub silent: Vec<NodeId>,
}

impl VotersLeft {
    /// How many there are.
    pub fn count(&self) -> usize {
        self.live.len() + self.silent.len()
    }

    /// How many have to answer.
    pub fn majority(&self) -> usize {
        self.count() / 2 + 1
    }

    /// True when enough of them answer.
    pub fn can_agree(&self) -> bool {
        self.live.len() >= self.majority()
    }
}

fn leader_text(leader: Option<&(NodeId, String)>) -> String {
    leader.map_or(
        "again when there is a leader".to_owned(),
        |(id, address)| format!("node {id} at `{address}`"),
    )
}

type Written =
    Result<ClientWriteResponse<TypeConfig>, RaftError<TypeConfig, ClientWriteError<TypeConfig>>>;

impl Group {
    /// Sets the first members. On a group that has a log already this changes nothing and succeeds.
    pub async fn initialize(&self, members: BTreeMap<NodeId, Peer>) -> Result<(), ChangeError> {
        match self.core.raft.initialize(members).await {
            Ok(()) | Err(RaftError::APIError(InitializeError::NotAllowed(_))) => Ok(()),
            Err(error) => Err(refused(error)),
        }
    }

    /// Adds a node that receives entries and does not vote; returns when it has nearly caught up.
    /// It begins a new incarnation: what the others remember of an earlier one counts no more.
    pub async fn add_learner(
        &self,
        node: NodeId,
        cluster: String,
        api: String,
    ) -> Result<(), ChangeError> {
        let _changing = self.changes.read().await;
        if !self.is_leader() {
            return Err(self.not_leader());
        }
        let peer = match self.core.peer(node) {
            // The same call again, as after a time-out: the node keeps the incarnation that it was
            // given.
            Some(known) if (&known.cluster, &known.api) == (&cluster, &api) => known,
            Some(_) => {
                return Err(refused(format!(
                    "node {node} is already a member with a different address; remove it first"
                )));
            }
            None => {
                let newcomer = Peer {
                    cluster,
                    api,
                    incarnation: NodeIncarnation(fresh_bytes()),
                    key: None,
                };
                let deadline = Instant::now() + KEY_TIMEOUT;
                self.check_history(node, &newcomer).await?;
                let key = self.key_of(node, &newcomer, deadline).await?;
                self.check_release(node, &newcomer).await?;
                Peer { key, ..newcomer }
            }
        };
        self.written(|| self.core.raft.add_learner(node, peer.clone(), true))
            .await?;
        self.until_replicating(node).await?;
        // Both waits also end, as a success, when there is nobody to wait for.
        self.check_led(node, &peer)
    }

    /// Waits until a member has the newest list of members. openraft takes a node without any
    /// entry for caught up, as long as the log is short.
    async fn until_replicating(&self, node: NodeId) -> Result<(), ChangeError> {
        let wait = self.core.raft.wait(Some(CHANGE_TIMEOUT));
        let reached = wait.metrics(
            |metrics| {
                // The caller's next step refuses a stranger, and a node that does not lead.
                let matched = metrics.replication.as_ref().and_then(|all| all.get(&node));
                matched.is_none_or(|matched| matched >= metrics.membership_config.log_id())
            },
            "the node replicates",
        );
        reached
            .await
            .map(drop)
            .map_err(|_| ChangeError::NotReplicating(node))
    }

    /// Refuses a newcomer with a log that may be of another history. One that is silent now is
    /// refused by admission when it starts.
    async fn check_history(&self, node: NodeId, peer: &Peer) -> Result<(), ChangeError> {
        let answer = self.core.client.history(node, peer, HISTORY_TIMEOUT).await;
        let is_foreign = match &answer {
            Ok(history) => *history == NodeHistory::Unidentified,
            Err(CallError::Refused(why)) => {
                return Err(refused(format!(
                    "node {node} refuses this Region's leader: {why}. Stop it, move its data \
                     directory away, give it the leader's `incarnation`, start it, and add it again"
                )));
            }
            Err(error) => !self.foreign_among([(node, error)].into_iter()).is_empty(),
        };
        match is_foreign {
            true => Err(refused(format!(
                "node {node} holds data that is not from this history of the Region: stop it, move \
                 its data directory away, start it, and add it again"
            ))),
            false => Ok(()),
        }
    }

    /// That this node still leads that incarnation of another.
    fn check_led(&self, node: NodeId, peer: &Peer) -> Result<(), ChangeError> {
        match self.core.peer(node) {
            _ if !self.is_leader() => Err(self.not_leader()),
            Some(known) if known.incarnation == peer.incarnation => Ok(()),
            _ => Err(refused(format!(
                "another command has removed node {node} meanwhile"
            ))),
        }
    }

    /// As [`Self::add_learner`], for as long as the node and a majority answer.
    pub async fn add_learner_patiently(
        &self,
        node: NodeId,
        cluster: &str,
        api: &str,
    ) -> Result<(), ChangeError> {
        let began = Instant::now();
        loop {
            let added = self.add_learner(node, cluster.into(), api.into()).await;
            let (Err(ChangeError::TimedOut(_) | ChangeError::NotReplicating(_)), Some(peer)) =
                (&added, self.core.peer(node))
            else {
                return added;
            };
            let is_on_its_way = began.elapsed() < CATCH_UP_TIMEOUT
                && self.read_view().await.is_ok()
                && self.release_of_newcomer(node, &peer).await.is_some();
            self.check_led(node, &peer)?;
            if !is_on_its_way {
                let waited = Duration::from_secs(began.elapsed().as_secs());
                return added.map_err(|error| match error {
                    ChangeError::TimedOut(_) => ChangeError::TimedOut(waited),
                    other => other,
                });
            }
        }
    }

    /// Makes a learner a voter.
    pub async fn promote(&self, node: NodeId) -> Result<(), ChangeError> {
        let _changing = self.changes.read().await;
        if self.core.raft.voter_ids().all(|voter| voter != node) {
            self.until_replicating(node).await?;
        }
        let change = ChangeMembers::AddVoterIds(BTreeSet::from([node]));
        self.written(|| self.core.raft.change_membership(change.clone(), true))
            .await
    }

    /// Who is left to agree without a node. Only the leader knows who answers.
    pub async fn voters_without(&self, node: NodeId) -> Result<VotersLeft, ChangeError> {
        let asked_at = Instant::now();
        while self.is_leader() {
            // What was heard before the question does not count: a node may have died since.
            let left = self.heard_without(node, asked_at.elapsed());
            if left.can_agree() || asked_at.elapsed() >= SILENT_AFTER {
                return Ok(left);
            }
            sleep(LEADERSHIP_PAUSE).await;
        }
        Err(self.not_leader())
    }

    /// Who does not answer this node, if it leads; others do not know.
    pub(super) fn silent_members(&self) -> BTreeSet<NodeId> {
        let members = self.status().members;
        let silent = members
            .iter()
            .filter(|member| self.is_leader() && !self.is_heard(member, SILENT_AFTER));
        silent.map(|member| member.node).collect()
    }

    fn is_heard(&self, member: &Member, within: Duration) -> bool {
        let heard = member.last_heard_ms.map(Duration::from_millis);
        member.node == self.core.node || heard.is_some_and(|ago| ago < within)
    }

    fn heard_without(&self, node: NodeId, within: Duration) -> VotersLeft {
        let members = self.status().members;
        let voters = members
            .iter()
            .filter(|member| member.voter && member.node != node);
        let (live, silent): (Vec<&Member>, Vec<&Member>) =
            voters.partition(|member| self.is_heard(member, within));
        let numbers = |members: Vec<&Member>| members.iter().map(|member| member.node).collect();
        VotersLeft {
            live: numbers(live),
            silent: numbers(silent),
        }
    }

    /// Removes a node, voter or learner. The leader hands over first. When this returns, calls of
    /// the node are refused here, and the others refuse them once they hear the same.
    pub async fn remove(&self, node: NodeId) -> Result<(), ChangeError> {
        let _changing = self.changes.read().await;
        if self.core.peer(node).is_none() {
            return Err(refused(format!("node {node} is not a member")));
        }
        // The next leader does it: until the change is committed, this one would lead a group that
        // it is no member of.
        if node == self.core.node && self.is_leader() {
            self.transfer_leader(None).await?;
            return Err(self.not_leader());
        }
        self.written(|| self.write_removal(node)).await?;
        let gone = self.core.until(|metrics| {
            let agreed = &metrics.committed_membership_config;
            agreed.get_node(&node).is_none()
        });
        // It is removed in any case; this node may have lost its leadership just now.
        let _ = timeout(REFUSAL_TIMEOUT, gone).await;
        Ok(())
    }

    #[expect(clippy::result_large_err, reason = "it is openraft's own error")]
    async fn write_removal(&self, node: NodeId) -> Written {
        let raft = &self.core.raft;
        let members = raft.with_raft_state(|state| state.membership_state.effective().clone());
        let members = members.await?;
        let removed = BTreeSet::from([node]);
        let unchanged_since = |last_membership_log_id| {
            [Precondition::LastMembershipLogId {
                last_membership_log_id,
            }]
        };
        let mut observed = *members.log_id();
        // openraft would remove a voter with a single entry. The node would then look removed, and
        // its disk be emptied, while a majority may still count on its vote (A5). And a last voter
        // would commit alone while leases are running (B1).
        if let Some(voters) = members.get_joint_config().last()
            && voters.len() > 1
            && voters.contains(&node)
        {
            let sets = vec![voters.clone(), voters - &removed];
            let nodes: BTreeMap<_, _> = members.nodes().map(|(id, at)| (*id, at.clone())).collect();
            let joint = Membership::new(sets, nodes).map_err(|error| {
                RaftError::APIError(
                    ChangeMembershipError::from(MembershipError::from(error)).into(),
                )
            })?;
            let written =
                raft.append_membership(joint, EntryPayload::Blank, unchanged_since(observed));
            observed = Some(written.await?.log_id);
        }
        let change = match members.voter_ids().any(|voter| voter == node) {
            true => ChangeMembers::RemoveVoters(removed),
            false => ChangeMembers::RemoveNodes(removed),
        };
        // `false`: a voter that is removed does not stay as a learner.
        raft.change_membership_if(change, false, unchanged_since(observed))
            .await
    }

    /// Hands leadership to a node, or to the most advanced voter; returns the new leader.
    pub async fn transfer_leader(&self, to: Option<NodeId>) -> Result<NodeId, ChangeError> {
        if !self.is_leader() {
            return Err(self.not_leader());
        }
        // openraft would stop serving, and wait for an election that it never starts.
        if to == Some(self.node()) {
            return Ok(self.node());
        }
        let is_named = to.is_some();
        let to = to
            .or_else(|| self.most_advanced_voter())
            .ok_or(ChangeError::NoSuccessor)?;
        if !self.core.raft.voter_ids().any(|voter| voter == to) {
            return Err(refused(format!("node {to} is not a voter")));
        }
        // This node stops serving as the transfer begins. A new leader has not heard anybody yet.
        let asked_at = Instant::now();
        let is_heard = |member: &Member| {
            // A node that an operator names may have died a moment ago.
            let within = if is_named {
                asked_at.elapsed()
            } else {
                SILENT_AFTER
            };
            member.node == to && self.is_heard(member, within)
        };
        while self.is_leader() && !self.status().members.iter().any(is_heard) {
            if asked_at.elapsed() >= SILENT_AFTER {
                return Err(refused(format!("node {to} does not respond to the leader")));
            }
            sleep(LEADERSHIP_PAUSE).await;
        }
        self.elections()
            .transfer_leader(to)
            .await
            .map_err(refused)?;
        // The request returns once it is sent. The successor may still fail to be elected.
        let wait = self
            .core
            .raft
            .wait(Some(self.elections().extend(TRANSFER_TIMEOUT)));
        let moved = wait
            .metrics(
                |metrics| metrics.current_leader == Some(to),
                "the successor leads",
            )
            .await;
        moved
            .map(|_| to)
            .map_err(|_| ChangeError::TimedOut(TRANSFER_TIMEOUT))
    }

    fn most_advanced_voter(&self) -> Option<NodeId> {
        let silent = self.silent_members();
        let metrics = self.core.raft.metrics();
        let metrics = metrics.borrow_watched();
        let matched = metrics.replication.as_ref()?;
        let voters = metrics
            .membership_config
            .voter_ids()
            .filter(|voter| *voter != self.core.node);
        // What a successor lacks it has to get before it can lead.
        voters.max_by_key(|voter| {
            (
                !silent.contains(voter),
                matched
                    .get(voter)
                    .and_then(|log_id| log_id.map(|id| id.index)),
            )
        })
    }

    /// Repeats a change while this node takes leadership: a new leader refuses changes until a
    /// quorum has heard of it.
    pub(super) async fn written<F>(&self, change: impl Fn() -> F) -> Result<(), ChangeError>
    where
        F: Future<Output = Written>,
    {
        let deadline = Instant::now() + CHANGE_TIMEOUT;
        loop {
            match timeout_at(deadline, change()).await {
                Ok(Ok(_)) => return Ok(()),
                Ok(Err(error)) if beginning_leadership(&error) && self.is_leader() => {
                    sleep(LEADERSHIP_PAUSE).await
                }
                Ok(Err(RaftError::APIError(ClientWriteError::ForwardToLeader(_)))) => {
                    return Err(self.not_leader());
                }
                Ok(Err(RaftError::APIError(ClientWriteError::ChangeMembershipError(
                    ChangeMembershipError::InProgress(_),
                )))) => {
                    let why = "another change of the members is under way: repeat the command";
                    return Err(refused(why));
                }
                Ok(Err(error)) => return Err(refused(error)),
                Err(_) => return Err(ChangeError::TimedOut(CHANGE_TIMEOUT)),
            }
        }
    }

    /// The refusal that names who leads.
    pub fn not_leader(&self) -> ChangeError {
        let leader = match self.core.find_leader(None) {
            Some(Leader::There(id, peer)) => Some((id, peer.cluster)),
            _ => None,
        };
        ChangeError::NotLeader { leader }
    }
}

fn fresh_bytes() -> [u8; 16] {
    (&mut OsEntropy as &mut dyn Entropy).array()
}

fn beginning_leadership(error: &RaftError<TypeConfig, ClientWriteError<TypeConfig>>) -> bool {
    use ChangeMembershipError::UncommittedLeaderLog;
    matches!(
        error,
        RaftError::APIError(
            ClientWriteError::ForwardToLeader(_)
                | ClientWriteError::ChangeMembershipError(UncommittedLeaderLog(_))
        )
    )
}

pub(super) fn refused(error: impl Display) -> ChangeError {
    ChangeError::Refused(error.to_string())
}
