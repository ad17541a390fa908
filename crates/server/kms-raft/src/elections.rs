//! Decides whether the leader counts as alive, in place of openraft's fixed leader lease.
//!
//! That only keeps a node from disturbing a working leader. Safety does not depend on it: openraft
//! still compares terms and logs, and stores every vote (docs/adr/0001-consensus-library.md).

use crate::{
    AppendRequest, AppendResponse, ElectionTiming, LogId, NodePositions, Raft, TypeConfig, Vote,
    VoteRequest, VoteResponse, election_timing::TimerLateness,
};
use kms_os::write_monitor::WriteFault;
use openraft::{
    Instant as _, ServerState,
    async_runtime::WatchReceiver,
    errors::{Fatal, RaftError},
    raft::TransferLeaderRequest,
};
use parking_lot::Mutex;
use std::{sync::Arc, time::Duration};
use tokio::time::{Instant, timeout};

/// How long a heartbeat's response waits for unrelated entries to reach the disk.
const HEARTBEAT_FLUSH_WAIT: Duration = Duration::from_millis(20);

/// Receives votes and heartbeats on behalf of openraft, and starts its elections.
pub struct Elections {
    raft: Raft,
    positions: Arc<NodePositions>,
    timing: ElectionTiming,
    lateness: Mutex<TimerLateness>,
    /// The leadership that this node is transferring, and since when.
    transfer: Mutex<Option<(Vote, Instant)>>,
}

/// Why a node does not respond to a Raft message.
#[derive(Debug, thiserror::Error)]
pub enum NotServed {
    /// openraft has stopped.
    #[error("consensus stopped: {0}")]
    Stopped(Box<RaftError<TypeConfig>>),
    /// It would forget its promise at the next start.
    #[error("this node's Raft log {}", WriteFault::Missing)]
    LogMissing,
}

impl From<RaftError<TypeConfig>> for NotServed {
    fn from(error: RaftError<TypeConfig>) -> Self {
        Self::Stopped(Box::new(error))
    }
}

impl From<Fatal<TypeConfig>> for NotServed {
    fn from(error: Fatal<TypeConfig>) -> Self {
        RaftError::Fatal(error).into()
    }
}

impl Elections {
    /// `raft` must have the settings of [`crate::raft_config`].
    pub fn new(raft: Raft, positions: Arc<NodePositions>, timing: ElectionTiming) -> Arc<Self> {
        Arc::new(Self {
            raft,
            positions,
            timing,
            lateness: Mutex::default(),
            transfer: Mutex::default(),
        })
    }

    /// Returns the configured times.
    pub fn timing(&self) -> ElectionTiming {
        self.timing
    }

    /// Notes that a task that should have woken at `due` runs now.
    pub fn note_wakeup(&self, due: Instant) {
        self.lateness.lock().record(Instant::now(), due.elapsed());
    }

    /// How long this machine currently takes to write to its log, or to run a task.
    pub fn delay(&self) -> Duration {
        let lateness = self.lateness.lock().estimate(Instant::now());
        self.positions.log_writes().latency.max(lateness)
    }

    /// Adapts a time limit that suits a fast machine. Not for leases, on which safety depends.
    pub fn extend(&self, limit: Duration) -> Duration {
        limit.max(self.timing.timeout()) + self.timing.extension(self.delay(), 0)
    }

    /// Handles AppendEntries.
    pub async fn append(&self, request: AppendRequest) -> Result<AppendResponse, NotServed> {
        if !request.entries.is_empty() {
            self.check_log()?;
        }
        // A node that cannot store entries must not look like part of a working quorum.
        let is_confirmed =
            self.positions.confirms(&request) && self.positions.log_writes().fault.is_none();
        let last = request.entries.last().map(|entry| entry.log_id);
        let last = last.or(request.prev_log_id);
        let appended = self.raft.append_entries(request);
        // openraft responds only after all earlier entries are flushed. On a slow disk, that would
        // delay every read, and the next heartbeat.
        let result = match is_confirmed {
            true => timeout(HEARTBEAT_FLUSH_WAIT, appended)
                .await
                .unwrap_or(Ok(Ok(last)))?,
            false => appended.await?,
        };
        let response = AppendResponse::from_result(result, last);
        if !matches!(response, AppendResponse::HigherVote(_)) {
            self.positions.followed();
        }
        self.check_log()?;
        Ok(response)
    }

    /// Says whether this node would grant a vote, and changes nothing.
    pub async fn pre_vote(&self, request: VoteRequest) -> Result<VoteResponse, NotServed> {
        self.check_log()?;
        let (mut response, has_leader) = self.refusal().await?;
        response.vote_granted = !has_leader
            && request.last_log_id >= response.last_log_id
            && request.vote >= response.vote;
        Ok(response)
    }

    /// Handles RequestVote.
    pub async fn vote(&self, mut request: VoteRequest) -> Result<VoteResponse, NotServed> {
        self.check_log()?;
        let (refusal, has_leader) = self.refusal().await?;
        if request.leadership_transfer_from.is_none() && has_leader {
            return Ok(refusal);
        }
        // The only effect is that openraft skips its own lease, unless the vote changes meanwhile.
        request.leadership_transfer_from = Some(refusal.vote);
        Ok(self.raft.vote(request).await?)
    }

    /// Returns this node's vote. Waits while one is being stored.
    pub async fn current_vote(&self) -> Result<Vote, NotServed> {
        Ok(self.raft.with_raft_state(|state| *state.vote_ref()).await?)
    }

    /// Begins an election with a pre-vote. `vote` is this node's current one.
    pub async fn campaign(&self, vote: Vote) -> Result<(), NotServed> {
        self.check_log()?;
        let leader = vote.leader_id.node_id;
        if vote.committed && leader != *self.raft.node_id() {
            // The notice of a transfer to another node ends openraft's lease, and does no more.
            let notice = TransferLeaderRequest::new(vote, leader, None);
            let _ = self.raft.handle_transfer_leader(notice).await?;
        }
        Ok(self.raft.trigger().elect(true).await?)
    }

    /// Begins a transfer of leadership. This node serves nothing until there is a new term.
    pub async fn transfer_leader(&self, to: u64) -> Result<(), NotServed> {
        let vote = self.stored_vote();
        {
            let mut transfer = self.transfer.lock();
            // A repeated attempt must not put off the deadline.
            transfer.take_if(|(of, _)| *of != vote);
            transfer.get_or_insert((vote, Instant::now()));
        }
        Ok(self.raft.trigger().transfer_leader(to).await?)
    }

    /// Makes a leader step down if its transfer has outlasted `limit`, so that it can campaign.
    pub async fn expire_transfer(&self, limit: Duration) -> Result<(), NotServed> {
        let transfer = self
            .transfer
            .lock()
            .filter(|(of, _)| *of == self.stored_vote());
        let Some((vote, _)) = transfer.filter(|(_, at)| at.elapsed() >= self.extend(limit)) else {
            return Ok(());
        };
        self.check_log()?;
        tracing::warn!("the leadership transfer has timed out: stepping down");
        // openraft has no call to step down, but does so when it grants a vote. Nobody receives
        // this one, and as the lowest of the next term it neither blocks nor deposes a successor.
        let lowest_other = u64::from(*self.raft.node_id() == 0);
        let next = Vote::new(vote.leader_id.term + 1, lowest_other);
        let mut request = VoteRequest::new(next, Some(LogId::new(next.leader_id, 0)));
        request.leadership_transfer_from = Some(vote);
        self.raft.vote(request).await?;
        Ok(())
    }

    /// On a leader, the time since a quorum last acknowledged it, if one has.
    pub fn quorum_silence(&self) -> Option<Duration> {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        if metrics.state != ServerState::Leader {
            return None;
        }
        match metrics
            .membership_config
            .voter_ids()
            .all(|voter| voter == metrics.id)
        {
            true => Some(Duration::ZERO),
            false => metrics.last_quorum_acked.map(|at| at.elapsed()),
        }
    }

    /// Returns a response that grants nothing, and whether this node's leader counts as alive.
    async fn refusal(&self) -> Result<(VoteResponse, bool), NotServed> {
        let state = self
            .raft
            .with_raft_state(|state| (*state.vote_ref(), state.vote_last_modified()));
        let (vote, voted_at) = state.await?;
        let timeout = self.timing.timeout();
        let (silence, limit) = match vote.leader_id.node_id == *self.raft.node_id() {
            true => (
                self.quorum_silence().or(voted_at.map(|at| at.elapsed())),
                self.extend(timeout),
            ),
            false => (self.positions.followed_ago(), timeout),
        };
        let has_leader = vote.committed && silence.is_some_and(|silence| silence < limit);
        // It decides only pre-votes, so it may lack the entries that are still being written.
        let last = self.positions.own().last;
        Ok((VoteResponse::new(vote, last, false), has_leader))
    }

    fn stored_vote(&self) -> Vote {
        self.raft.server_metrics().borrow_watched().vote
    }

    fn check_log(&self) -> Result<(), NotServed> {
        match self.positions.log_writes().fault {
            Some(WriteFault::Missing) => Err(NotServed::LogMissing),
            _ => Ok(()),
        }
    }
}
