//! The records that wait for the next barrier. Calls append to one batch, the writer takes it
//! whole, and all of its calls hear the same.

use kms_tlog::{Hash, leaf};
use kms_types::Timestamp;
use parking_lot::Mutex;
use std::{mem, sync::Arc, thread};
use tokio::sync::{Semaphore, SetOnce};

use crate::AuditError;

/// What became of a batch.
pub(crate) type Outcome = Arc<SetOnce<Result<(), AuditError>>>;

/// Lines that share a barrier.
#[derive(Default)]
pub(crate) struct Batch {
    pub(crate) lines: Vec<u8>,
    /// Each line as it counts in the tree.
    pub(crate) leaves: Vec<Hash>,
    /// The time of the first.
    pub(crate) first: Option<Timestamp>,
    /// The writer takes the batch even without lines.
    has_probe: bool,
    outcome: Outcome,
}

impl Batch {
    pub(crate) fn answer(self, outcome: Result<(), AuditError>) {
        // Nobody else has set it.
        let _ = self.outcome.set(outcome);
    }
}

/// No call waits for a batch that nobody will write.
impl Drop for Batch {
    fn drop(&mut self) {
        let _ = self.outcome.set(Err(AuditError::Closed));
    }
}

pub(crate) struct Queue {
    waiting: Mutex<Waiting>,
    /// The bytes that the batch still takes, for lines in the order of their arrival.
    room: Semaphore,
    batch_bytes: u32,
}

#[derive(Default)]
struct Waiting {
    batch: Batch,
    /// The writer has to be woken for it.
    is_resting: bool,
    is_closed: bool,
}

/// A line that waits.
pub(crate) struct Queued {
    pub(crate) outcome: Outcome,
    /// The writer has to be unparked for it.
    pub(crate) is_writer_resting: bool,
}

impl Queue {
    pub(crate) fn new(batch_bytes: u32) -> Self {
        let batch_bytes = batch_bytes.max(1);
        Self {
            waiting: Mutex::default(),
            room: Semaphore::new(batch_bytes as usize),
            batch_bytes,
        }
    }

    /// Waits for room. None once the queue is closed.
    pub(crate) async fn push(&self, line: Vec<u8>, time: Timestamp) -> Option<Queued> {
        let leaf = leaf(line.strip_suffix(b"\n").unwrap_or(&line));
        let taken = self.room.acquire_many(self.room_of(&line)).await.ok()?;
        let mut waiting = self.waiting.lock();
        if waiting.is_closed {
            return None;
        }
        let batch = &mut waiting.batch;
        batch.lines.extend_from_slice(&line);
        batch.leaves.push(leaf);
        batch.first.get_or_insert(time);
        taken.forget();
        Some(Queued {
            outcome: batch.outcome.clone(),
            is_writer_resting: waiting.is_resting,
        })
    }

    /// Asks for a write, with or without lines. Returns `None` once the queue is closed.
    pub(crate) fn push_probe(&self) -> Option<Outcome> {
        let mut waiting = self.waiting.lock();
        waiting.batch.has_probe |= !waiting.is_closed;
        (!waiting.is_closed).then(|| waiting.batch.outcome.clone())
    }

    /// Parks the thread until there is a line, and takes only what is there then: no record waits
    /// for others to fill its batch. None once the queue is closed and empty.
    ///
    /// `buffer` is for the lines after these, so that no call waits while a batch grows.
    pub(crate) fn next(&self, mut buffer: Vec<u8>) -> Option<Batch> {
        buffer.clear();
        loop {
            let mut waiting = self.waiting.lock();
            waiting.is_resting = waiting.batch.first.is_none() && !waiting.batch.has_probe;
            if !waiting.is_resting {
                let mut next = Batch::default();
                next.lines = buffer;
                let taken = mem::replace(&mut waiting.batch, next);
                drop(waiting);
                self.room.add_permits(self.room_of(&taken.lines) as usize);
                return Some(taken);
            }
            if waiting.is_closed {
                return None;
            }
            drop(waiting);
            thread::park();
        }
    }

    /// Takes no more lines; those that it has are still handed out.
    pub(crate) fn close(&self) {
        self.waiting.lock().is_closed = true;
        self.room.close();
    }

    /// Takes no more lines, and gives up those that it has.
    pub(crate) fn abandon(&self) {
        self.close();
        self.waiting.lock().batch = Batch::default();
    }

    /// A line that is longer than a batch gets one for itself, so that a batch takes what its lines
    /// take together.
    fn room_of(&self, lines: &[u8]) -> u32 {
        let bytes = u32::try_from(lines.len()).unwrap_or(u32::MAX);
        bytes.min(self.batch_bytes)
    }
}
