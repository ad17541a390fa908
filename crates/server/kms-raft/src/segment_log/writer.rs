//! The one that writes, a thread or a task: collects what is queued, one write, one fdatasync, then
//! answers.
//!
//! Never answers after a failure: it calls the fatal hook and ends (A2).

use super::error::LogError;
use super::index::{Index, Place};
use super::record::{self, Record};
use super::replay::{Marks, SegmentSummary};
use super::sector::{self, SECTOR_BYTES};
use super::segment::{self, Header};
use crate::disk::{Disk, DiskFile};
use crate::rules;
use crate::{Boot, FatalHook, LogId, PeerNodePosition, TypeConfig, Vote};
use kms_os::write_monitor::WriteMonitor;
use openraft::storage::IOFlushed;
use parking_lot::Mutex;
use std::collections::VecDeque;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::sync::mpsc::UnboundedReceiver;

/// Largest group written at once, if no single request is larger: the first in the queue waits for
/// all of it.
const GROUP_BYTES: usize = 4 << 20;
const HUNG_DISK_POLL: Duration = Duration::from_millis(50);

/// What a record changes in the writer's own picture.
#[derive(Debug, Clone)]
pub(super) enum Effect {
    Entry(LogId),
    Truncate,
    Purge(LogId),
    Vote(Vote),
    Boot(Boot),
    PeerPosition(u64, PeerNodePosition),
}

/// Whom to tell once it is durable.
pub(super) enum Done {
    Raft(IOFlushed<TypeConfig>),
    Waiter(tokio::sync::oneshot::Sender<()>),
    Nobody,
}

/// One request.
pub(super) struct Job {
    pub(super) records: Vec<(Effect, Vec<u8>)>,
    pub(super) done: Done,
}

impl Job {
    fn size_bytes(&self) -> usize {
        self.records
            .iter()
            .map(|(_, encoded)| encoded.len() + 4)
            .sum()
    }
}

/// Who writes the log.
#[derive(Clone)]
pub enum LogWriter {
    /// A thread: fsync blocks.
    Thread,
    /// A task of the current runtime that waits before each write; for simulated disks, which do
    /// not block.
    Task {
        /// How long the next write takes, or `None` while the disk hangs.
        delay: Arc<dyn Fn() -> Option<Duration> + Send + Sync>,
    },
}

/// How many log indexes from zero a durable snapshot covers; no file with later entries may go.
pub(crate) type Coverage = Arc<AtomicU64>;

/// Where and how the writer writes.
pub(super) struct WriterOptions {
    pub(super) dir: PathBuf,
    pub(super) node: u64,
    pub(super) disk: Arc<dyn Disk>,
    pub(super) fatal: FatalHook,
    pub(super) monitor: Arc<WriteMonitor>,
    pub(super) coverage: Coverage,
    pub(super) segment_bytes: u64,
    pub(super) cache_bytes: usize,
}

/// The file being written.
struct Active {
    summary: SegmentSummary,
    file: Box<dyn DiskFile>,
    sectors: u64,
}

/// Where an entry lies in the body of its batch.
struct InBatch {
    log_id: LogId,
    offset: usize,
    len: usize,
}

/// State of the writer.
pub(super) struct Writer {
    options: WriterOptions,
    index: Arc<Mutex<Index>>,
    active: Active,
    sealed: VecDeque<SegmentSummary>,
    marks: Marks,
    next_batch: u64,
}

impl Writer {
    /// Continues the last file.
    pub(super) fn resume(
        options: WriterOptions,
        index: Arc<Mutex<Index>>,
        found: Found,
    ) -> Result<Self, LogError> {
        let Found {
            marks,
            mut segments,
            next_batch,
            valid_bytes,
        } = found;
        let (active, next_batch) = match segments.pop() {
            Some(summary) => {
                let file = open(&options, summary.sequence)?;
                (
                    Active {
                        summary,
                        file,
                        sectors: valid_bytes / SECTOR_BYTES as u64,
                    },
                    next_batch,
                )
            }
            None => (create(&options, 1, next_batch, &marks)?, next_batch + 1),
        };
        Ok(Self {
            options,
            index,
            active,
            sealed: segments.into(),
            marks,
            next_batch,
        })
    }

    /// Works until every sender is gone or a write fails.
    pub(super) fn run(mut self, mut jobs: UnboundedReceiver<Job>) {
        while let Some(first) = jobs.blocking_recv() {
            self.options.monitor.begin();
            if self.work(group(first, &mut jobs)).is_err() {
                return;
            }
        }
    }

    /// As [`Writer::run`], as a task. Work that arrives during the wait joins the group.
    pub(super) async fn run_slowly(
        mut self,
        mut jobs: UnboundedReceiver<Job>,
        delay: Arc<dyn Fn() -> Option<Duration> + Send + Sync>,
    ) {
        while let Some(first) = jobs.recv().await {
            self.options.monitor.begin();
            loop {
                match delay() {
                    Some(delay) => break tokio::time::sleep(delay).await,
                    None => tokio::time::sleep(HUNG_DISK_POLL).await,
                }
            }
            if self.work(group(first, &mut jobs)).is_err() {
                return;
            }
        }
    }

    /// Writes a group, answers, and removes what is no longer needed. After an error there is
    /// nothing more to do.
    fn work(&mut self, group: Vec<Job>) -> Result<(), LogError> {
        let committed = self.commit(&group);
        rules::end_on_failure(committed, |error| self.end_process(error))?;
        self.options.monitor.end(self.active.file.check_linked());
        // Answered before the clean-up, which nobody waits for.
        group.into_iter().for_each(finish);
        self.remove_covered()
            .inspect_err(|error| self.end_process(error))
    }

    fn end_process(&self, error: &LogError) {
        (self.options.fatal)(&kms_os::error::explain(error));
    }

    /// Makes a group durable.
    fn commit(&mut self, group: &[Job]) -> Result<(), LogError> {
        if self.active.sectors * SECTOR_BYTES as u64 >= self.options.segment_bytes {
            self.roll()?;
        }
        let mut body = Vec::new();
        self.push_committed(&mut body);
        let entries: Vec<InBatch> = group
            .iter()
            .flat_map(|job| &job.records)
            .filter_map(|r| self.push(&mut body, r))
            .collect();
        let sector = self.active.sectors;
        self.write(&sector::encode(self.next_batch, &body))?;
        self.next_batch += 1;
        self.publish(sector, &entries);
        Ok(())
    }

    /// Notes the committed mark, if it moved: it costs no fsync of its own.
    fn push_committed(&mut self, body: &mut Vec<u8>) {
        let committed = self.index.lock().committed;
        if let Some(upto) = committed.filter(|_| committed > self.marks.committed) {
            record::push(body, &record::encode(&Record::Committed(upto)));
            self.marks.committed = committed;
        }
    }

    /// Adds one record; for an entry, says where in the batch it lies.
    fn push(
        &mut self,
        body: &mut Vec<u8>,
        (effect, encoded): &(Effect, Vec<u8>),
    ) -> Option<InBatch> {
        // The marks are changed before the disk has them. If the write fails, the process ends, and
        // they with it.
        record::push(body, encoded);
        match effect {
            Effect::Entry(log_id) => {
                self.active.summary.max_index =
                    self.active.summary.max_index.max(Some(log_id.index));
                return Some(InBatch {
                    log_id: *log_id,
                    offset: body.len() - encoded.len(),
                    len: encoded.len(),
                });
            }
            // `max_index` still counts the entries that are void now: a file may go late, never
            // early.
            Effect::Truncate => {}
            Effect::Purge(upto) => self.marks.purged = self.marks.purged.max(Some(*upto)),
            Effect::Vote(vote) => self.marks.vote = Some(*vote),
            Effect::Boot(boot) => self.marks.boot = Some(*boot),
            Effect::PeerPosition(node, position) => self.marks.remember(*node, position),
        }
        None
    }

    fn write(&mut self, bytes: &[u8]) -> Result<(), LogError> {
        let path = segment::path(&self.options.dir, self.active.summary.sequence);
        self.active
            .file
            .append(bytes)
            .map_err(LogError::io("write", &path))?;
        rules::sync_batch(&mut *self.active.file).map_err(LogError::io("sync", &path))?;
        self.active.sectors += (bytes.len() / SECTOR_BYTES) as u64;
        Ok(())
    }

    /// Lets readers find the entries on the disk: from now on the cache may drop them.
    fn publish(&self, sector: u64, entries: &[InBatch]) {
        let segment = self.active.summary.sequence;
        let mut index = self.index.lock();
        for entry in entries {
            let place = Place {
                segment,
                sector,
                offset: entry.offset,
                len: entry.len,
            };
            index.written(entry.log_id, place);
        }
        index.shrink_cache(self.options.cache_bytes);
    }

    /// Begins the next file. The old one is complete and durable, so damage in it is never a torn
    /// tail.
    fn roll(&mut self) -> Result<(), LogError> {
        // Zeros at its end would read as a batch that was lost.
        let path = segment::path(&self.options.dir, self.active.summary.sequence);
        let cut = self
            .active
            .file
            .cut(self.active.sectors * SECTOR_BYTES as u64);
        cut.map_err(LogError::io("cut", &path))?;
        let next = create(
            &self.options,
            self.active.summary.sequence + 1,
            self.next_batch,
            &self.marks,
        )?;
        self.next_batch += 1;
        let old = std::mem::replace(&mut self.active, next);
        self.sealed.push_back(old.summary);
        Ok(())
    }

    /// Removes the oldest files whose entries are all purged and covered by a durable snapshot.
    fn remove_covered(&mut self) -> Result<(), LogError> {
        // What is purged is still needed to rebuild the state, until a durable snapshot covers it.
        let purged = self.marks.purged.map_or(0, |id| id.index + 1);
        let below = purged.min(self.options.coverage.load(Ordering::Acquire));
        let mut removed = false;
        // From the oldest on, up to the first that is needed: a gap in the numbers is damage at the
        // next start.
        while let Some(oldest) = self
            .sealed
            .front()
            .filter(|k| k.max_index.is_none_or(|i| i < below))
        {
            // The disk may begin to hang here as well.
            self.options.monitor.begin();
            let path = segment::path(&self.options.dir, oldest.sequence);
            self.options
                .disk
                .remove(&path)
                .map_err(LogError::io("remove", &path))?;
            self.sealed.pop_front();
            removed = true;
        }
        if removed {
            let dir = &self.options.dir;
            self.options
                .disk
                .sync_dir(dir)
                .map_err(LogError::io("sync", dir))?;
            self.options.monitor.end(self.active.file.check_linked());
        }
        Ok(())
    }
}

/// What replay left for the writer.
pub(super) struct Found {
    pub(super) marks: Marks,
    pub(super) segments: Vec<SegmentSummary>,
    pub(super) next_batch: u64,
    pub(super) valid_bytes: u64,
}

/// Creates a file with its header and first batch; it has its name only once both are durable.
fn create(
    options: &WriterOptions,
    sequence: u64,
    batch: u64,
    marks: &Marks,
) -> Result<Active, LogError> {
    let path = segment::path(&options.dir, sequence);
    let aside = path.with_extension("part");
    let mut bytes = Header {
        node: options.node,
        sequence,
        first_batch: batch,
    }
    .encode();
    bytes.extend(sector::encode(batch, &repeat(marks)));
    let mut file = options
        .disk
        .create(&aside)
        .map_err(LogError::io("create", &aside))?;
    // Durable under the name `.part` first: a file that has its own name holds its header and first
    // batch, whenever the power goes.
    file.append(&bytes).map_err(LogError::io("write", &aside))?;
    file.sync().map_err(LogError::io("sync", &aside))?;
    options
        .disk
        .rename(&aside, &path)
        .map_err(LogError::io("rename", &aside))?;
    rules::sync_name(&*options.disk, &options.dir).map_err(LogError::io("sync", &options.dir))?;
    let summary = SegmentSummary {
        sequence,
        max_index: None,
    };
    Ok(Active {
        summary,
        file: open(options, sequence)?,
        sectors: (bytes.len() / SECTOR_BYTES) as u64,
    })
}

fn open(options: &WriterOptions, sequence: u64) -> Result<Box<dyn DiskFile>, LogError> {
    let path = segment::path(&options.dir, sequence);
    let file = options.disk.open_preallocated(&path);
    file.map_err(LogError::io("open", &path))
}

/// The marks as records, so that older files can go.
fn repeat(marks: &Marks) -> Vec<u8> {
    let records = [
        marks.vote.map(Record::Vote),
        marks.purged.map(Record::Purge),
        marks.committed.map(Record::Committed),
        marks.boot.map(Record::Boot),
    ];
    let peers = marks
        .peer_positions
        .iter()
        .map(|(node, position)| Record::PeerPosition(*node, *position));
    let mut body = Vec::new();
    for record in records.into_iter().flatten().chain(peers) {
        record::push(&mut body, &record::encode(&record));
    }
    body
}

/// Takes along what else is queued, up to the size of a group.
fn group(first: Job, jobs: &mut UnboundedReceiver<Job>) -> Vec<Job> {
    let mut size_bytes = first.size_bytes();
    let mut group = vec![first];
    // What arrived during the last fsync shares the next one.
    while size_bytes < GROUP_BYTES {
        let Ok(job) = jobs.try_recv() else { break };
        size_bytes += job.size_bytes();
        group.push(job);
    }
    group
}

fn finish(job: Job) {
    match job.done {
        Done::Raft(callback) => callback.io_completed(Ok(())),
        // A waiter that gave up needs no answer.
        Done::Waiter(waiter) => waiter.send(()).unwrap_or_default(),
        Done::Nobody => {}
    }
}
