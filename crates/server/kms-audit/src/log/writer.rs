//! The thread that owns the file: takes what is queued, writes it, syncs once, answers all. Never
//! retries: a failed sync may have dropped the pages it failed on, so the next one would succeed
//! over a hole. A disk without room is no such failure: nothing was written, and it goes on.

use kms_os::write_monitor::WriteFault;
use std::{
    io, mem,
    sync::{Arc, atomic::Ordering},
};

use crate::{
    AuditError,
    log::{
        Shared,
        active_file::{ActiveFile, AppendError},
        queue::Batch,
    },
};

/// Serves until the log is closed, every handle is dropped, or a write fails.
pub(crate) fn run(mut file: ActiveFile, shared: &Shared) {
    let _end = End(shared);
    let mut buffer = Vec::new();
    while let Some(mut batch) = shared.queue.next(buffer) {
        let records = batch.leaves.len();
        shared.last_batch.store(records, Ordering::Relaxed);
        shared.monitor.begin();
        let written = match batch.first {
            Some(first) => file.append_durably(&batch.lines, &batch.leaves, first),
            None => file.probe(),
        };
        shared.monitor.end(match written {
            Ok(()) => file.check_linked(),
            Err(AppendError::Full(_)) => Some(WriteFault::Full),
            Err(AppendError::Failed(_)) => Some(WriteFault::Failed),
        });
        buffer = mem::take(&mut batch.lines);
        if let Err(error) = finish(batch, written, shared) {
            tracing::error!(
                error = %error,
                path = %file.path().display(),
                "audit log cannot be written; rejecting requests"
            );
            return;
        }
        // After the responses: no request waits for it.
        file.update_watermark();
    }
    if let Err(error) = file.checkpoint() {
        tracing::warn!(%error,
            "cannot checkpoint the audit log; the next start replays its journal"
        );
    }
}

/// However the writer ends, every `append` fails at once from then on (failure case 28).
struct End<'a>(&'a Shared);

impl Drop for End<'_> {
    fn drop(&mut self) {
        self.0.queue.abandon();
        // There is one writer.
        let _ = self.0.ended.set(());
    }
}

/// Answers a batch. The failure is published before anyone learns of it, so that who is told finds
/// it recorded.
fn finish(batch: Batch, written: Result<(), AppendError>, shared: &Shared) -> io::Result<()> {
    let answer = match written {
        Ok(()) if batch.leaves.is_empty() => Ok(()),
        Ok(()) => {
            shared
                .records
                .fetch_add(batch.leaves.len() as u64, Ordering::Relaxed);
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
    batch.answer(answer.clone());
    match answer {
        Err(AuditError::Poisoned { source }) => Err(io::Error::new(source.kind(), source)),
        _ => Ok(()),
    }
}
