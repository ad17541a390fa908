//! How far this node has come itself, and what it remembers of the other nodes' positions
//! (invariant A5).
//!
//! Both are in the log, beside vote and entries: they are as durable as these, and cost a group's
//! fsync at most. Decides nothing: kms-node asks, compares and draws the conclusions.

use crate::position::{Boot, NodeIncarnation, NodePosition, PeerNodePosition, acknowledged};
use crate::segment_log::{LogError, SegmentLog};
use crate::{AppendResponse, HistoryMark, LogId, NodeHistory, Peer, Vote};
use kms_os::write_monitor::WriteState;
use kms_types::NodeId;
use parking_lot::{Mutex, MutexGuard};
use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::{sync::watch, time::Instant};

/// Messages of a leader that follow each other more closely are those of a busy Region.
const LEADER_PAUSE: Duration = Duration::from_millis(50);

/// One node's position, and its memory of the others'.
pub struct NodePositions {
    log: SegmentLog,
    history: Arc<HistoryMark>,
    boot: Boot,
    /// Where the stored state ended at the start: a snapshot may be ahead of the log that it is to
    /// replace.
    covered: Option<LogId>,
    admitted: AtomicBool,
    peers: Mutex<BTreeMap<NodeId, PeerNodePosition>>,
    /// When a leader's entries, or its heartbeat, were last accepted here.
    followed_at: watch::Sender<Option<Instant>>,
}

impl fmt::Debug for NodePositions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "NodePositions({:?})", self.own())
    }
}

impl NodePositions {
    pub(crate) fn new(
        log: SegmentLog,
        history: Arc<HistoryMark>,
        covered: Option<LogId>,
        nonce: [u8; 16],
    ) -> Self {
        let (last_boot, peers) = {
            let index = log.index();
            (index.boot, index.peer_positions.clone())
        };
        let number = last_boot.map_or(1, |boot| boot.number + 1);
        Self {
            log,
            history,
            boot: Boot { number, nonce },
            covered,
            admitted: AtomicBool::new(false),
            peers: Mutex::new(peers),
            followed_at: watch::Sender::default(),
        }
    }

    fn peers(&self) -> MutexGuard<'_, BTreeMap<NodeId, PeerNodePosition>> {
        self.peers.lock()
    }

    /// How far this node is, as far as its disk holds it. What is only queued for the disk does not
    /// count: others would remember it, and a crash would make the node look rolled back.
    pub fn own(&self) -> NodePosition {
        let index = self.log.index();
        NodePosition {
            boot: self.boot,
            voted: index.vote.map(|vote| vote.leader_id),
            last: index.last_durable().max(self.covered),
        }
    }

    /// Returns the history that this node's position is in.
    pub fn history(&self) -> NodeHistory {
        match self.history.history() {
            Some(history) => NodeHistory::Known(history),
            None if self.own().last.is_some() => NodeHistory::Unidentified,
            None => NodeHistory::Empty,
        }
    }

    /// Returns the files that bind this node to its history.
    pub fn history_mark(&self) -> &HistoryMark {
        &self.history
    }

    /// True while this node takes part in its Region: before, it answers no vote and no entry.
    pub fn is_admitted(&self) -> bool {
        self.admitted.load(Ordering::Acquire)
    }

    /// From now on this node takes part.
    pub async fn admit(&self) -> Result<(), LogError> {
        // Durable first: others remember this start as soon as it takes part, and the next one has
        // to have a higher number.
        self.log.save_boot(self.boot).await?;
        self.admitted.store(true, Ordering::Release);
        Ok(())
    }

    /// Returns how the log's writes fare.
    pub fn log_writes(&self) -> WriteState {
        self.log.monitor.state()
    }

    /// Tests the disk with a durable write that changes nothing.
    pub async fn probe_log(&self) {
        // Before admission, this record would change something. A failed write ends the process.
        if self.is_admitted() {
            let _ = self.log.save_boot(self.boot).await;
        }
    }

    /// Returns `true` if the disk alone justifies a successful response to `request`: it has the
    /// sender's vote, and the sender's own entry at which this heartbeat is anchored.
    ///
    /// A newer vote has no effect on any other node until it is stored, so this node has not yet
    /// helped to replace the sender (B1).
    pub(crate) fn confirms(&self, request: &crate::AppendRequest) -> bool {
        let index = self.log.index();
        let is_held =
            |id: LogId| id.leader_id == request.vote.leader_id && Some(id) <= index.last_durable();
        request.entries.is_empty()
            && index.vote == Some(request.vote)
            && request.prev_log_id.is_none_or(is_held)
    }

    /// This node takes part no more.
    pub fn dismiss(&self) {
        self.admitted.store(false, Ordering::Release);
    }

    /// A leader's entries, or its heartbeat, were accepted here.
    pub fn followed(&self) {
        let now = Instant::now();
        self.followed_at.send_if_modified(|at| {
            let before = at.replace(now);
            before.is_none_or(|before| now - before >= LEADER_PAUSE)
        });
    }

    /// Completes when a leader's message is accepted after a pause, as heartbeats are.
    pub async fn until_followed(&self) {
        // The sender is this.
        let _ = self.followed_at.subscribe().changed().await;
    }

    /// How long ago a leader's message was last accepted; none if never since the start.
    pub fn followed_ago(&self) -> Option<Duration> {
        self.followed_at.borrow().map(|at| at.elapsed())
    }

    /// The furthest position that this node remembers of another in one of its incarnations.
    pub fn remembered(
        &self,
        node: NodeId,
        incarnation: NodeIncarnation,
    ) -> Option<PeerNodePosition> {
        self.peers()
            .get(&node)
            .filter(|peer| peer.incarnation == incarnation)
            .copied()
    }

    /// As much of it as this node's disk holds.
    pub fn stored(&self, node: NodeId) -> Option<PeerNodePosition> {
        self.log.index().peer_positions.get(&node).copied()
    }

    /// A node answered entries up to `last` of this leader. Kept in memory; the disk has it with
    /// the node's next announcement.
    pub fn acknowledged(
        &self,
        node: NodeId,
        peer: &Peer,
        vote: &Vote,
        last: Option<LogId>,
        answer: &AppendResponse,
    ) {
        let Some(held) = acknowledged(last, answer) else {
            return;
        };
        self.remember(
            node,
            PeerNodePosition::of_answer(peer.incarnation, vote, held),
        );
    }

    /// A node voted for this one. Kept in memory, as what it acknowledges.
    pub fn granted(&self, node: NodeId, peer: &Peer, vote: &Vote) {
        self.remember(
            node,
            PeerNodePosition::of_answer(peer.incarnation, vote, None),
        );
    }

    /// A node announced its position. Returns what was known of it before, once what is known now
    /// is durable.
    pub async fn announced(
        &self,
        node: NodeId,
        position: PeerNodePosition,
    ) -> Result<Option<PeerNodePosition>, LogError> {
        let (before, known) = self.remember(node, position);
        // The announcement is answered after this, so what was answered is remembered for ever.
        // Most announcements repeat what the disk has: those cost no write.
        if self.stored(node) != Some(known) {
            self.log.save_peer_position(node, known).await?;
        }
        Ok(before)
    }

    /// What was known of the node before, and what is known now.
    fn remember(
        &self,
        node: NodeId,
        position: PeerNodePosition,
    ) -> (Option<PeerNodePosition>, PeerNodePosition) {
        let mut peers = self.peers();
        let before = peers.get(&node).copied();
        let known = peers.entry(node).or_insert(position);
        known.advance(&position);
        (before, *known)
    }
}
