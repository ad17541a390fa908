//! Proposing: on the leader, or handed to it, repeated under one proposal id until the outcome is
//! known (invariant B4).
//!
//! Never reports a failure for a proposal that may yet be committed: that is `OutcomeUnknown`.

use super::{
    BelowFloor, Group, GroupParts, LEADER_CALL_TIMEOUT, PROPOSE_DEADLINE, RETRY_PAUSE,
    key_turns::RegionalChange, leader::Leader, rules,
};
use crate::entropy::OsEntropy;
use kms_raft::{Peer, TypeConfig};
use kms_state::{Command, Origin, Outcome, Proposal, Refusal};
use kms_transport::{CallError, ForwardAnswer};
use kms_types::NodeId;
use kms_types::{Entropy, ProposalId};
use openraft::errors::{ClientWriteError, RaftError};
use std::{sync::Arc, time::Duration};
use tokio::time::{Instant, timeout};

/// Why a proposal has no outcome.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ProposeError {
    /// It was certainly not proposed: no leader could be found in time.
    #[error("no leader accepted the change within {0:?}")]
    NoLeader(Duration),
    /// It was proposed, and whether it was or will be committed could not be learned in time.
    #[error("the outcome of the change is not known after {0:?}")]
    OutcomeUnknown(Duration),
    /// It was certainly not proposed.
    #[error(transparent)]
    BelowFloor(#[from] BelowFloor),
}

/// A change that is in force.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Committed {
    /// What became of it.
    pub outcome: Outcome,
    /// Index of its entry, or of a later one that repeats it.
    pub index: u64,
}

impl Group {
    /// Proposes a change and waits until it is applied. Repeats over leader changes with the same
    /// proposal id, whose outcome the state remembers, so that it has one effect.
    pub async fn propose(
        &self,
        proposal: impl Into<Arc<Proposal>>,
    ) -> Result<Outcome, ProposeError> {
        self.propose_within(proposal, PROPOSE_DEADLINE).await
    }

    /// A proposal of the service itself, on this node.
    pub fn own_proposal(&self, command: Command) -> Proposal {
        let entropy: &mut dyn Entropy = &mut OsEntropy;
        Proposal {
            id: ProposalId::from_random(entropy.array()),
            origin: Origin::Service { node: self.node() },
            expect: None,
            command,
        }
    }

    /// As [`Group::propose`], with another deadline.
    pub async fn propose_within(
        &self,
        proposal: impl Into<Arc<Proposal>>,
        limit: Duration,
    ) -> Result<Outcome, ProposeError> {
        let committed = self.commit_within(proposal, limit).await?;
        Ok(committed.outcome)
    }

    /// As [`Group::propose`]; [`Group::view_from`] shows what the change has made.
    pub async fn commit(
        &self,
        proposal: impl Into<Arc<Proposal>>,
    ) -> Result<Committed, ProposeError> {
        self.commit_within(proposal, PROPOSE_DEADLINE).await
    }

    async fn commit_within(
        &self,
        proposal: impl Into<Arc<Proposal>>,
        limit: Duration,
    ) -> Result<Committed, ProposeError> {
        let proposal = proposal.into();
        let deadline = Instant::now() + self.elections().extend(limit);
        // Every other command assumes the floor. The raise is dated, so it needs the clock's ticks.
        if !matches!(
            proposal.command,
            Command::RaiseLevel { .. } | Command::Tick { .. } | Command::ShowClocks { .. }
        ) {
            self.floor_within(limit).await?;
        }
        let mut attempt_limit = self.elections().extend(LEADER_CALL_TIMEOUT);
        let mut sent = Sent::Never;
        let mut hint = None;
        while let Some(left) = deadline
            .checked_duration_since(Instant::now())
            .filter(|left| !left.is_zero())
        {
            let repeated = rules::repeated(&proposal);
            let time = left.min(attempt_limit);
            let began = Instant::now();
            match self.attempt(&repeated, hint.take(), time).await {
                Attempt::Done(committed) => return Ok(committed),
                Attempt::NotProposed(leader) => hint = leader,
                // Never back to `Never`: one attempt that may be in a log is enough for the outcome
                // to be unknown, whatever the later ones say.
                Attempt::Unknown => sent = Sent::Perhaps,
            }
            // Other nodes' disks may be slow, and every attempt adds an entry for them to write.
            attempt_limit = attempt_limit.max(began.elapsed() * 2);
            self.core.pause(RETRY_PAUSE.min(left)).await;
        }
        Err(match sent {
            Sent::Never => ProposeError::NoLeader(limit),
            Sent::Perhaps => ProposeError::OutcomeUnknown(limit),
        })
    }
}

/// Whether any attempt may have put the proposal into a log.
#[derive(Debug, Clone, Copy)]
enum Sent {
    Never,
    Perhaps,
}

/// What one attempt brought.
#[derive(Debug)]
pub(super) enum Attempt {
    /// Committed and applied.
    Done(Committed),
    /// Certainly in no log, with the leader that somebody named.
    NotProposed(Option<NodeId>),
    /// Perhaps in a log.
    Unknown,
}

impl Group {
    async fn attempt(&self, proposal: &Proposal, hint: Option<NodeId>, limit: Duration) -> Attempt {
        match self.core.find_leader(hint) {
            None => Attempt::NotProposed(None),
            Some(Leader::Here) => match self.write_in_turn(proposal.clone(), limit).await {
                ForwardAnswer::Committed { outcome, index } => {
                    Attempt::Done(Committed { outcome, index })
                }
                // openraft may name this very node while it takes leadership; ask the metrics again
                // instead.
                ForwardAnswer::NotLeader(leader) => {
                    Attempt::NotProposed(leader.filter(|id| *id != self.node()))
                }
                ForwardAnswer::Unknown => Attempt::Unknown,
            },
            Some(Leader::There(id, peer)) => {
                self.core.write_there(id, &peer, proposal, limit).await
            }
        }
    }

    /// Writes as the leader, after the nodes that have lost a race for the same key or account.
    pub(super) async fn write_in_turn(&self, proposal: Proposal, limit: Duration) -> ForwardAnswer {
        let Some(change) = RegionalChange::of(&proposal) else {
            return self.core.write_here(proposal, limit).await;
        };
        // Many unused turns must not use up the proposer's deadline.
        drop(timeout(LEADER_CALL_TIMEOUT * 3 / 4, self.key_turns.wait(change)).await);
        let answer = self.core.write_here(proposal, limit).await;
        match answer {
            ForwardAnswer::Committed {
                outcome: Outcome::Refused(Refusal::Stale(_) | Refusal::IdentityMoved),
                ..
            } => self.key_turns.reserve(change),
            _ => self.key_turns.finish(change),
        }
        answer
    }
}

impl GroupParts {
    /// Writes as the leader. Gives up waiting, not the entry, when this node loses its leadership.
    async fn write_here(&self, proposal: Proposal, limit: Duration) -> ForwardAnswer {
        // Applying dates a change by the last tick before it.
        if !proposal.command.is_undated() && !self.wake().await {
            return ForwardAnswer::NotLeader(self.leader_id());
        }
        // Without a quorum, a certain refusal is better than an entry with an unknown outcome.
        if self.elections.quorum_silence() > Some(self.elections.extend(Duration::ZERO)) {
            return ForwardAnswer::NotLeader(None);
        }
        let write = timeout(limit, self.raft.client_write(proposal));
        // Biased: an answer that is there counts, even if the leadership has just ended.
        let answer = tokio::select! {
            biased;
            answer = write => answer,
            () = self.until_deposed() => return ForwardAnswer::Unknown,
        };
        match answer {
            Ok(Ok(response)) => ForwardAnswer::Committed {
                outcome: response.data,
                index: response.log_id.index,
            },
            Ok(Err(error)) => refused(error),
            Err(_) => ForwardAnswer::Unknown,
        }
    }

    /// This node led and does no longer: the entry's fate is decided, and remembered, elsewhere.
    async fn until_deposed(&self) {
        if !self.is_leader() {
            // The write itself will be refused, with a hint.
            std::future::pending::<()>().await;
        }
        self.until_leader_is_not(self.node).await;
    }

    async fn write_there(
        &self,
        id: NodeId,
        peer: &Peer,
        proposal: &Proposal,
        limit: Duration,
    ) -> Attempt {
        let answer = tokio::select! {
            biased;
            answer = self.client.forward(id, peer, proposal, limit) => answer,
            () = self.until_leader_is_not(id) => return Attempt::Unknown,
        };
        match answer {
            Ok(ForwardAnswer::Committed { outcome, index }) => {
                Attempt::Done(Committed { outcome, index })
            }
            Ok(ForwardAnswer::NotLeader(leader)) => {
                Attempt::NotProposed(leader.filter(|leader| *leader != id))
            }
            Ok(ForwardAnswer::Unknown) => Attempt::Unknown,
            Err(error) => failed_call(&error),
        }
    }
}

fn failed_call(error: &CallError) -> Attempt {
    tracing::debug!(%error, "forwarding a proposal failed");
    match error.never_sent() {
        true => Attempt::NotProposed(None),
        false => Attempt::Unknown,
    }
}

/// Only `ForwardToLeader` says that the entry was never appended.
fn refused(error: RaftError<TypeConfig, ClientWriteError<TypeConfig>>) -> ForwardAnswer {
    match error {
        RaftError::APIError(ClientWriteError::ForwardToLeader(forward)) => {
            ForwardAnswer::NotLeader(forward.leader_id)
        }
        other => {
            tracing::debug!(error = %other, "the outcome of a proposal is unknown");
            ForwardAnswer::Unknown
        }
    }
}
