//! openraft's view of the log.
//!
//! Adapts only: durability and order are the business of [`crate::segment_log`].

use crate::disk::DirLock;
use crate::runtime::blocking;
use crate::segment_log::{LogError, SegmentLog, Slot};
use crate::{Entry, HistoryMark, Leases, LogId, NodePositions, TypeConfig, Vote};
use openraft::storage::{IOFlushed, LogState, RaftLogStorage};
use openraft::{OptionalSend, RaftLogReader};
use std::fmt::Debug;
use std::io;
use std::ops::{Bound, RangeBounds};
use std::sync::{
    Arc,
    atomic::{AtomicU64, Ordering},
};
use std::time::Duration;

/// Most bytes that one replication read returns, if no single entry is larger; less than one
/// message carries.
const READ_LIMIT_BYTES: usize = 2 << 20;

/// The log, for `openraft::Raft::new`.
#[derive(Clone)]
pub struct LogStore {
    log: SegmentLog,
    history: Arc<HistoryMark>,
    /// The furthest end that the log had before a truncation.
    truncated_end: Arc<AtomicU64>,
    /// Keeps the directory locked while anybody may write to it.
    _lock: DirLock,
}

impl LogStore {
    pub(crate) fn new(log: SegmentLog, history: HistoryMark, lock: DirLock) -> Self {
        Self {
            log,
            history: Arc::new(history),
            truncated_end: Arc::default(),
            _lock: lock,
        }
    }

    pub(crate) fn log(&self) -> &SegmentLog {
        &self.log
    }

    /// Begins a start of this node: `covered` is where its stored state ends, `nonce` is drawn for
    /// it.
    pub fn positions(&self, covered: Option<LogId>, nonce: [u8; 16]) -> Arc<NodePositions> {
        Arc::new(NodePositions::new(
            self.log.clone(),
            self.history.clone(),
            covered,
            nonce,
        ))
    }

    /// The serving leases of this start, each of `length`.
    pub fn leases(&self, length: Duration) -> Arc<Leases> {
        Arc::new(Leases::new(self.log.clone(), length))
    }

    /// Entries in `start..end` as far as the log contains them.
    async fn read(&self, start: u64, end: u64, limit_bytes: usize) -> Result<Vec<Entry>, LogError> {
        let slots = within(self.log.index().range(start, end), limit_bytes);
        // The usual case, and no reason to go to another thread.
        if slots.iter().all(|s| s.cached.is_some()) {
            return self.log.load(slots);
        }
        let log = self.log.clone();
        blocking(move || log.load(slots))
            .await
            .map_err(|_| LogError::Closed)?
    }
}

/// The first slots up to a total size, at least one.
fn within(slots: Vec<Slot>, limit_bytes: usize) -> Vec<Slot> {
    let mut total_bytes = 0usize;
    let first = slots.first().map(|s| s.log_id);
    slots
        .into_iter()
        .take_while(|slot| {
            total_bytes = total_bytes.saturating_add(slot.size_bytes());
            // The first one in any case: a follower would wait for a large entry for ever.
            total_bytes <= limit_bytes || first == Some(slot.log_id)
        })
        .collect()
}

impl RaftLogReader<TypeConfig> for LogStore {
    async fn try_get_log_entries<RB: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: RB,
    ) -> Result<Vec<Entry>, io::Error> {
        let start = match range.start_bound() {
            Bound::Included(start) => *start,
            Bound::Excluded(start) => start.saturating_add(1),
            Bound::Unbounded => 0,
        };
        let end = match range.end_bound() {
            Bound::Included(end) => end.saturating_add(1),
            Bound::Excluded(end) => *end,
            Bound::Unbounded => u64::MAX,
        };
        // Without a limit: openraft allows this call no short answer.
        Ok(self.read(start, end, usize::MAX).await?)
    }

    async fn limited_get_log_entries(
        &mut self,
        start: u64,
        end: u64,
    ) -> Result<Vec<Entry>, io::Error> {
        let entries = self.read(start, end, READ_LIMIT_BYTES).await?;
        if start >= end || entries.first().is_some_and(|it| it.log_id.index == start) {
            return Ok(entries);
        }
        // openraft delays a purge for its readers, but not a truncation. It discards what the
        // stream of a deposed leader reads, whereas an error would end this node.
        if start < self.truncated_end.load(Ordering::SeqCst) {
            return Ok(Vec::new());
        }
        Err(io::Error::other(format!(
            "cannot replicate log entry {start}: it is not in the log"
        )))
    }

    async fn read_vote(&mut self) -> Result<Option<Vote>, io::Error> {
        Ok(self.log.index().vote)
    }
}

impl RaftLogStorage<TypeConfig> for LogStore {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> Result<LogState<TypeConfig>, io::Error> {
        let index = self.log.index();
        Ok(LogState {
            last_purged_log_id: index.purged,
            last_log_id: index.last(),
        })
    }

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote) -> Result<(), io::Error> {
        Ok(self.log.save_vote(*vote).await?)
    }

    async fn save_committed(&mut self, committed: Option<LogId>) -> Result<(), io::Error> {
        self.log.save_committed(committed);
        Ok(())
    }

    async fn read_committed(&mut self) -> Result<Option<LogId>, io::Error> {
        Ok(self.log.index().committed())
    }

    async fn append<I>(
        &mut self,
        entries: I,
        callback: IOFlushed<TypeConfig>,
    ) -> Result<(), io::Error>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        Ok(self.log.append(entries.into_iter().collect(), callback)?)
    }

    async fn truncate_after(&mut self, last_log_id: Option<LogId>) -> Result<(), io::Error> {
        let end = self.log.index().last().map_or(0, |last| last.index + 1);
        self.truncated_end.fetch_max(end, Ordering::SeqCst);
        Ok(self.log.truncate(last_log_id.map(|id| id.index)).await?)
    }

    async fn purge(&mut self, log_id: LogId) -> Result<(), io::Error> {
        Ok(self.log.purge(log_id)?)
    }
}
