//! The thread that owns the file: takes what is queued, writes it, syncs once, answers all. Never
//! retries: a failed sync may have dropped the pages it failed on, so the next one would succeed
//! over a hole. A disk without room is no such failure: nothing was written, and it goes on.

use kms_tlog::Hash;
use std::{
    io,
    sync::{
        Arc,
        atomic::{Ordering, fence},
    },
};
use tokio::sync::mpsc::{Receiver, error::TryRecvError};

use crate::{
    AuditError,
    active_file::{ActiveFile, AppendError},
    log::{Entry, Shared},
};

/// The most that one barrier covers; bounds the wait of the first record of a batch.
const BATCH_BYTES: usize = 1 << 20;

/// Serves until the log is closed, every handle is dropped, or a write fails.
pub(crate) fn run(mut file: ActiveFile, mut entries: Receiver<Entry>, shared: &Shared) {
    while let Some(first) = next(&mut entries, shared) {
        let batch = collect(first, &mut entries);
        shared.last_batch.store(batch.len(), Ordering::Relaxed);
        let written = write(&mut file, &batch);
        if let Err(error) = finish(batch, written, shared) {
            tracing::error!(
                error = %error,
                path = %file.path().display(),
                "audit log cannot be written, node refuses calls"
            );
            // Drops the receiver: every later `append` fails at once (failure case 28).
            return;
        }
    }
    if let Err(error) = file.checkpoint() {
        tracing::warn!(%error, "the next start completes the audit log from its journal");
    }
}

/// Who has queued a record while this thread rests, or closed the queue, unparks it.
fn next(entries: &mut Receiver<Entry>, shared: &Shared) -> Option<Entry> {
    shared.is_resting.store(true, Ordering::Relaxed);
    fence(Ordering::SeqCst);
    let first = loop {
        match entries.try_recv() {
            Ok(entry) => break entry,
            Err(TryRecvError::Empty) if !shared.is_closing.load(Ordering::Acquire) => {
                std::thread::park();
            }
            Err(_) => return None,
        }
    };
    shared.is_resting.store(false, Ordering::Relaxed);
    Some(first)
}

fn collect(first: Entry, entries: &mut Receiver<Entry>) -> Vec<Entry> {
    let mut bytes = first.line.len();
    let mut batch = vec![first];
    // Takes only what is waiting already: no record waits for others to fill the batch.
    while bytes < BATCH_BYTES
        && let Ok(entry) = entries.try_recv()
    {
        bytes += entry.line.len();
        batch.push(entry);
    }
    batch
}

fn write(file: &mut ActiveFile, batch: &[Entry]) -> Result<(), AppendError> {
    let Some(first) = batch.first() else {
        return Ok(());
    };
    let lines: Vec<&[u8]> = batch.iter().map(|entry| entry.line.as_slice()).collect();
    let leaves: Vec<Hash> = batch.iter().map(|entry| entry.leaf).collect();
    file.append_durably(&lines.concat(), &leaves, first.time)
}

/// Answers a batch. The failure is published before anyone learns of it, so that who is told finds
/// it recorded.
fn finish(batch: Vec<Entry>, written: Result<(), AppendError>, shared: &Shared) -> io::Result<()> {
    let answer = match written {
        Ok(()) => {
            shared
                .records
                .fetch_add(batch.len() as u64, Ordering::Relaxed);
            shared.syncs.fetch_add(1, Ordering::Relaxed);
            Ok(())
        }
        Err(AppendError::Full(error)) => Err(AuditError::Full {
            source: Arc::new(error),
        }),
        Err(AppendError::Failed(error)) => {
            let source = Arc::clone(shared.failure.get_or_init(|| Arc::new(error)));
            Err(AuditError::Poisoned { source })
        }
    };
    for entry in batch {
        // A caller that went away needs no answer.
        let _ = entry.done.send(answer.clone());
    }
    match answer {
        Err(AuditError::Poisoned { source }) => Err(io::Error::new(source.kind(), source)),
        _ => Ok(()),
    }
}
