//! One Region's Raft group as this node uses it: propose, read, wait, change members.
//!
//! Calls work on every node: what only the leader can do is handed to it. Decides nothing about
//! keys, and keeps no state of its own beside what openraft and kms-raft hold.

mod access;
mod admission;
mod clock;
mod elsewhere;
mod handler;
mod handover;
mod history;
mod identity_safety;
pub(crate) mod key_turns;
mod leader;
mod lease;
mod level;
mod level_plan;
mod majority;
mod membership;
mod news;
mod outages;
mod pins;
mod probes;
mod propose;
mod raft_timers;
mod read;
mod records;
mod rest;
#[cfg_attr(feature = "seeded-bugs", path = "rules_with_bugs.rs")]
mod rules;
mod snapshots;
mod sole_member;
mod state_check;
mod status;
mod stop_lease;
mod wait;

#[cfg(test)]
mod tests;

pub use admission::{AdmissionPhase, FoundingGate, run_admission};
pub use clock::run_region_clock;
pub use clock::until_time_begins;
pub use elsewhere::{KeyStateQuestion, RegionInput};
pub use handover::run_handover;
pub use history::run_history_watch;
pub use level::{BelowFloor, Releases, run_level_raises};
pub use level_plan::{LevelObstacle, LevelPolicy};
pub use majority::run_majority_watch;
pub use membership::{ChangeError, VotersLeft};
pub use news::run_group_news;
pub use pins::run_pinning;
pub use probes::{StorageFault, run_probes};
pub use propose::{Committed, ProposeError};
pub use raft_timers::run_raft_timers;
pub use read::{ReadError, View};
pub use rest::Rest;
pub use rest::rested_ms;
pub use state_check::run_state_check;
pub use stop_lease::run_stop_lease;
pub use wait::WaitTimedOut;

use crate::{clock::Clock, region_driver::RegionLink};
use access::ReportedMembers;
use bytes::Bytes;
use kms_crypto::KeyPin;
use kms_os::write_monitor::WriteState;
use kms_raft::{Applied, Elections, Leases, NodePositions, Raft, SnapshotSchedule};
use kms_state::Proposal;
use kms_transport::{
    KeepAuditRequest, NodeCalls, ReadIndexQuestion, Release, async_trait,
    region_messages::{RememberRequest, remember_reply::Answer as RememberAnswer},
};
use kms_types::{NodeId, Region};
use parking_lot::Mutex;
use read::ReadQueue;
use std::{fmt, sync::Arc, time::Duration};
use tokio::{
    sync::{RwLock, mpsc, watch},
    time::Instant,
};

/// How long [`Group::propose`] tries before the outcome is reported as unknown.
pub const PROPOSE_DEADLINE: Duration = Duration::from_secs(5);
/// How long [`Group::read_view`] tries before it gives up.
pub const READ_DEADLINE: Duration = Duration::from_secs(3);
/// Longest wait for one call to the leader; shorter than the deadlines, so that a new leader can be
/// tried.
const LEADER_CALL_TIMEOUT: Duration = Duration::from_secs(1);
/// Pause before an attempt is repeated when nothing says that it would fare better.
const RETRY_PAUSE: Duration = Duration::from_millis(20);

/// This node's audit log, as the other nodes of the Region have to do with it.
#[async_trait]
pub trait AuditRecords: Send + Sync {
    /// Keeps a record of a change that another node hands to this one (G3).
    ///
    /// Returns once the record is durable; false when it cannot be, so that nothing is proposed.
    async fn record(&self, from: NodeId, proposal: &Proposal) -> bool;

    /// Returns how the log's writes fare.
    fn writes(&self) -> WriteState {
        WriteState::default()
    }

    /// Tests the disk with a durable write that adds no record.
    async fn probe(&self) {}

    /// Returns the encoded result of an encoded query.
    async fn search(&self, _: Bytes) -> Result<Bytes, String> {
        Err("this node has no audit log".to_owned())
    }

    /// Like [`Self::search`], in this node's copies of another node's files.
    async fn search_copies(&self, _: NodeId, _: Bytes) -> Result<Bytes, String> {
        Err("this node does not store audit log copies".to_owned())
    }

    /// Keeps a piece of a full file of another node; how much of the file is here then.
    async fn keep_copy(&self, _: NodeId, _: KeepAuditRequest) -> Result<u64, String> {
        Err("this node does not store audit log copies".to_owned())
    }

    /// Remembers the next records of the log of another Region's node.
    async fn remember(&self, _: &Region, _: NodeId, _: RememberRequest) -> RememberAnswer {
        RememberAnswer::Refused("this node does not countersign audit logs".to_owned())
    }
}

/// What a group is made of.
pub struct GroupParts {
    /// This node.
    pub node: NodeId,
    /// The key of its certificate.
    pub key: KeyPin,
    /// What it runs.
    pub release: Release,
    pub levels: LevelPolicy,
    /// The consensus library's handle.
    pub raft: Raft,
    /// Times its elections, and adapts other time limits.
    pub elections: Arc<Elections>,
    /// How far this node has come, and what it remembers of the others.
    pub positions: Arc<NodePositions>,
    /// The serving leases that it holds and grants; its network has the same.
    pub leases: Arc<Leases>,
    /// Whether it serves under leases itself.
    pub asks: ReadIndexQuestion,
    /// Every applied state.
    pub applied: watch::Receiver<Arc<Applied>>,
    /// When its state machine takes snapshots.
    pub snapshots: SnapshotSchedule,
    /// Calls to the other nodes.
    pub client: Arc<dyn NodeCalls>,
    /// The link to other Regions, for probes.
    pub regions: Arc<dyn RegionLink>,
    /// This node's clock.
    pub clock: Arc<dyn Clock>,
    /// Whether it keeps the Region's time up to date.
    pub rest: Rest,
    /// Where messages of other Regions, and questions to them, go while this node leads.
    pub region_inbox: mpsc::Sender<RegionInput>,
    /// Where changes of other nodes are recorded before they are proposed here, and records found.
    pub records: Arc<dyn AuditRecords>,
}

impl fmt::Debug for GroupParts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "GroupParts(node {})", self.node)
    }
}

/// This node's place in its Region's group. Cloning is cheap.
#[derive(Clone)]
pub struct Group {
    core: Arc<GroupParts>,
    reads: ReadQueue,
    admission: Arc<watch::Sender<AdmissionPhase>>,
    reported: Arc<ReportedMembers>,
    history_watch: Arc<history::HistoryWatch>,
    state_check: Arc<state_check::StateCheck>,
    /// Held for writing while something is done for the members as they were read.
    changes: Arc<RwLock<()>>,
    confirmed_time: Arc<clock::ConfirmedTime>,
    stop_lease: Arc<stop_lease::LeaseStart>,
    probes: Arc<probes::ProbeResults>,
    quorum: Arc<outages::QuorumWatch>,
    handover: Arc<handover::HandoverState>,
    key_turns: Arc<key_turns::KeyTurns>,
    level_obstacle: Arc<Mutex<Option<LevelObstacle>>>,
    started: Instant,
}

impl fmt::Debug for Group {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Group(node {})", self.core.node)
    }
}

impl Group {
    /// Takes over the parts and starts the task that confirms reads; it ends with the last clone.
    pub fn new(parts: GroupParts) -> Self {
        let core = Arc::new(parts);
        let quorum = Arc::<outages::QuorumWatch>::default();
        Self {
            reads: ReadQueue::start(core.clone(), quorum.clone()),
            quorum,
            core,
            admission: Arc::new(watch::Sender::new(AdmissionPhase::begin())),
            reported: Arc::default(),
            history_watch: Arc::default(),
            state_check: Arc::default(),
            changes: Arc::default(),
            confirmed_time: Arc::default(),
            stop_lease: Arc::default(),
            probes: Arc::default(),
            handover: Arc::default(),
            key_turns: Arc::default(),
            level_obstacle: Arc::default(),
            started: Instant::now(),
        }
    }

    /// This node.
    pub fn node(&self) -> NodeId {
        self.core.node
    }

    /// The key of this node's certificate.
    pub fn key(&self) -> KeyPin {
        self.core.key
    }

    /// The newest state applied here. May be stale: calls are decided on [`Group::leased_view`]
    /// only.
    pub fn applied(&self) -> Arc<Applied> {
        self.core.applied.borrow().clone()
    }

    /// Every state from now on, as it is applied.
    pub fn watch_applied(&self) -> watch::Receiver<Arc<Applied>> {
        self.core.applied.clone()
    }

    /// The consensus library's handle, for the transport.
    pub fn raft(&self) -> &Raft {
        &self.core.raft
    }

    /// How far this node has come, and what it remembers of the others.
    pub fn positions(&self) -> &Arc<NodePositions> {
        &self.core.positions
    }

    /// Receives votes and entries, for the transport.
    pub fn elections(&self) -> &Arc<Elections> {
        &self.core.elections
    }

    /// Has another node ask a PKCS#11 token; none without an answer.
    pub async fn ask_token(&self, node: NodeId, question: Bytes, limit: Duration) -> Option<Bytes> {
        let peer = self.core.peer(node)?;
        self.core
            .client
            .ask_token(node, &peer, question, limit)
            .await
            .ok()
    }

    /// Stops taking part. Open calls fail; nothing acknowledged is lost.
    pub async fn shutdown(&self) {
        if let Err(error) = self.core.raft.shutdown().await {
            tracing::warn!(%error, "the consensus task failed");
        }
    }
}
