//! The audit log of one node: append, and return when the record is durable (G1).

pub(crate) mod active_file;
pub(crate) mod queue;
pub(crate) mod retention;
pub(crate) mod writer;
use kms_os::write_monitor::{WriteMonitor, WriteState};
use kms_tlog::Frontier;
use kms_types::{NodeId, Timestamp};
use parking_lot::MutexGuard;
use serde_json::Value;
use std::{
    io,
    path::{Path, PathBuf},
    sync::{
        Arc, OnceLock,
        atomic::{AtomicU64, AtomicUsize, Ordering},
    },
    thread::{self, JoinHandle},
};
use tokio::sync::SetOnce;

use crate::{
    AuditError, FullFile, Growth, Record,
    log::{
        active_file::{ActiveFile, ActiveTail, SharedTail, SharedTree},
        queue::Queue,
    },
    search::{Answer, Extent, Question, Search},
    store::{
        full_file::full_files,
        record_tree::{RecordTree, growth_of_files},
        watermark::losses,
    },
};

/// How the log is written.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct AuditOptions {
    /// A file of at least this size is closed and renamed before the next write.
    pub rotate_bytes: u64,
    /// How much may wait for the next barrier before `append` waits for room.
    pub batch_bytes: u32,
    /// Free space that records never take.
    pub reserve_bytes: u64,
    /// What the log is called if it begins now.
    pub new_id: [u8; 8],
}

impl Default for AuditOptions {
    fn default() -> Self {
        Self {
            rotate_bytes: 64 << 20,
            batch_bytes: 1 << 20,
            reserve_bytes: 0,
            new_id: [0; 8],
        }
    }
}

/// Counts since the log was opened.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct AuditStats {
    /// Durable records.
    pub records: u64,
    /// Barriers that made them durable; fewer than records under load.
    pub syncs: u64,
}

/// An open audit log; cheap to share. The file is closed when the last handle is dropped.
#[derive(Clone)]
pub struct AuditLog(Arc<Handle>);

struct Handle {
    id: String,
    directory: PathBuf,
    stem: String,
    reserve_bytes: u64,
    tree: SharedTree,
    tail: SharedTail,
    shared: Arc<Shared>,
    writer: Option<JoinHandle<()>>,
}

/// What a log and its writer have in common.
pub(crate) struct Shared {
    pub(crate) queue: Queue,
    pub(crate) monitor: WriteMonitor,
    pub(crate) failure: OnceLock<Arc<io::Error>>,
    pub(crate) records: AtomicU64,
    pub(crate) syncs: AtomicU64,
    /// How many records shared the last barrier.
    pub(crate) last_batch: AtomicUsize,
    /// The writer writes nothing any more.
    pub(crate) ended: SetOnce<()>,
}

impl Shared {
    fn new(batch_bytes: u32) -> Self {
        Self {
            queue: Queue::new(batch_bytes),
            monitor: WriteMonitor::default(),
            failure: OnceLock::new(),
            records: AtomicU64::new(0),
            syncs: AtomicU64::new(0),
            last_batch: AtomicUsize::new(0),
            ended: SetOnce::new(),
        }
    }
}

impl AuditLog {
    /// Opens or creates `audit-<node>.jsonl` in `directory`, which must exist, and repairs a torn
    /// end.
    pub fn open(directory: impl AsRef<Path>, node: NodeId) -> Result<Self, AuditError> {
        Self::open_with(directory, node, AuditOptions::default())
    }

    /// As [`Self::open`], with options.
    pub fn open_with(
        directory: impl AsRef<Path>,
        node: NodeId,
        options: AuditOptions,
    ) -> Result<Self, AuditError> {
        let file = ActiveFile::open(directory.as_ref(), node, options)?;
        Self::start(file, options)
    }

    pub(crate) fn start(file: ActiveFile, options: AuditOptions) -> Result<Self, AuditError> {
        let shared = Arc::new(Shared::new(options.batch_bytes));
        let path = file.path().to_owned();
        let directory = file.directory().to_owned();
        let stem = file.stem().to_owned();
        let tree = file.tree();
        let tail = file.tail();
        let told = Arc::clone(&shared);
        let id = file.id().to_owned();
        // A thread of its own, because an fsync would hold up the other tasks of a runtime thread.
        let writer = thread::Builder::new()
            .name("audit-writer".to_owned())
            .spawn(move || writer::run(file, &told))
            .map_err(|source| AuditError::Open {
                action: "start the writer of",
                path,
                source: source.into(),
            })?;
        Ok(Self(Arc::new(Handle {
            id,
            directory,
            stem,
            reserve_bytes: options.reserve_bytes,
            tree,
            tail,
            shared,
            writer: Some(writer),
        })))
    }

    /// Appends a record; returns when it is durable, and an error means that the call it records
    /// must fail.
    ///
    /// A record whose `append` is abandoned half-way may still be written.
    pub fn append<'log>(
        &'log self,
        record: Record<'_>,
    ) -> impl Future<Output = Result<(), AuditError>> + use<'log> {
        // Outside of the future, which would carry the record with it.
        self.append_line(encode(&record), record.time())
    }

    /// As [`Self::append`], for a record that was encoded earlier. `time` is its `eventTime`.
    pub async fn append_json(&self, record: &Value, time: Timestamp) -> Result<(), AuditError> {
        let line = format!("{record}\n").into_bytes();
        self.append_line(Ok(line), time).await
    }

    async fn append_line(
        &self,
        line: Result<Vec<u8>, AuditError>,
        time: Timestamp,
    ) -> Result<(), AuditError> {
        let queued = self.0.shared.queue.push(line?, time).await;
        let queued = queued.ok_or_else(|| self.gone())?;
        if queued.is_writer_resting {
            self.wake_writer_soon().await;
        }
        match queued.outcome.wait().await {
            Err(AuditError::Closed) => Err(self.gone()),
            written => written.clone(),
        }
    }

    async fn wake_writer_soon(&self) {
        let _wake = WakeOnDrop(&self.0);
        // Under load, calls that are ready to run bring their records first, and all share one
        // barrier. For a lone call that would wake another thread to find nothing.
        if self.0.shared.last_batch.load(Ordering::Relaxed) > 1 {
            tokio::task::yield_now().await;
        }
    }

    /// Returns how the log's writes fare.
    pub fn writes(&self) -> WriteState {
        self.0.shared.monitor.state()
    }

    /// Tests the disk with a durable write that adds no record. [`Self::writes`] has the result.
    pub async fn probe(&self) {
        if let Some(outcome) = self.0.shared.queue.push_probe() {
            self.0.wake_writer();
            outcome.wait().await;
        }
    }

    /// Writes what is queued and takes no more, from any handle. Afterwards the file is durable
    /// without its journal.
    pub async fn close(&self) {
        self.0.close();
        self.0.shared.ended.wait().await;
    }

    /// The failure after which the log refuses every record, if there was one; for health reports.
    pub fn failure(&self) -> Option<AuditError> {
        self.0
            .shared
            .failure
            .get()
            .map(|source| AuditError::Poisoned {
                source: Arc::clone(source),
            })
    }

    /// Counts since the log was opened.
    pub fn stats(&self) -> AuditStats {
        let shared = &self.0.shared;
        AuditStats {
            records: shared.records.load(Ordering::Relaxed),
            syncs: shared.syncs.load(Ordering::Relaxed),
        }
    }

    /// Tells this log from others that a node of this number has had: 16 hex digits.
    pub fn id(&self) -> &str {
        &self.0.id
    }

    /// The files that are full, the oldest first.
    pub fn full_files(&self) -> io::Result<Vec<FullFile>> {
        FullFile::all(&self.0.directory, &self.0.stem, self.0.reserve_bytes)
    }

    /// Opens the active file. Returns `None` if it is empty, and `Interrupted` if it is being
    /// rotated.
    pub fn active_tail(&self) -> io::Result<Option<ActiveTail>> {
        self.0.tail.open(&self.0.directory, &self.0.stem)
    }

    /// The number of durable records, including those that were deleted since.
    pub fn record_count(&self) -> u64 {
        self.lock_tree().now().size()
    }

    /// How often the node has started with fewer records than it had written.
    pub(crate) fn loss_count(&self) -> io::Result<usize> {
        Ok(losses(&self.0.directory, &self.0.stem)?.len())
    }

    /// What a search has to find in the files of this log.
    pub(crate) fn extent(&self) -> Extent<'_> {
        let tree = self.lock_tree();
        Extent {
            stem: &self.0.stem,
            active: tree.before_active()..tree.now().size(),
        }
    }

    /// How many records have gone into full files: moves whenever there is a new one.
    pub fn records_in_full_files(&self) -> u64 {
        self.lock_tree().before_active()
    }

    /// The tree over all durable records.
    pub fn tree(&self) -> Frontier {
        self.lock_tree().now().clone()
    }

    /// At most `most` records after the first `from`; a later beginning where some were deleted.
    /// None when there are not so many. May read files.
    pub fn growth(&self, from: u64, most: usize) -> io::Result<Option<Growth>> {
        let tree = self.lock_tree();
        // Under one lock: a file that is closed meanwhile is not left out as if it were deleted.
        let is_closed = from < tree.before_active();
        let active = tree.growth(from, most);
        drop(tree);
        if !is_closed {
            return Ok(active);
        }
        let full = full_files(&self.0.directory, &self.0.stem)?;
        Ok(growth_of_files(&full, from, most)?.or(active))
    }

    fn lock_tree(&self) -> MutexGuard<'_, RecordTree> {
        self.0.tree.lock()
    }

    fn gone(&self) -> AuditError {
        self.failure().unwrap_or(AuditError::Closed)
    }
}

/// One line: JSON escapes every line break inside.
pub(crate) fn encode(record: &Record<'_>) -> Result<Vec<u8>, AuditError> {
    // Most records fit.
    let mut line = Vec::with_capacity(1536);
    serde_json::to_writer(&mut line, record).map_err(|source| AuditError::Encode {
        source: source.into(),
    })?;
    line.push(b'\n');
    Ok(line)
}

/// Wakes the writer, also for a call that is given up: its record is queued.
struct WakeOnDrop<'a>(&'a Handle);

impl Drop for WakeOnDrop<'_> {
    fn drop(&mut self) {
        self.0.wake_writer();
    }
}

impl Handle {
    fn close(&self) {
        self.shared.queue.close();
        self.wake_writer();
    }

    fn wake_writer(&self) {
        if let Some(writer) = &self.writer {
            writer.thread().unpark();
        }
    }
}

impl Drop for Handle {
    /// Waits for the write in progress, so that the file may be opened again at once.
    fn drop(&mut self) {
        self.close();
        if let Some(writer) = self.writer.take()
            && writer.join().is_err()
        {
            tracing::error!("audit writer panicked");
        }
    }
}

impl Search {
    /// As [`Self::answer`], for the folder of the open `log`. Also reports the records of the log
    /// whose files are missing.
    pub fn answer_for_log(&self, question: &Question, log: &AuditLog) -> io::Result<Answer> {
        // Taken before the files are listed, so that every record of the extent is in a file.
        self.answer_within(question, &log.extent())
    }
}

#[cfg(test)]
mod tests;
