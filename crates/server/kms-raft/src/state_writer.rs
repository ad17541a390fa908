//! Brings what was applied into the stored state, behind the answers
//! (docs/adr/0054-what-calls-do-not-wait-for.md).
//!
//! No answer needs it: the log keeps every entry until a snapshot is durable, and what a crash
//! takes from the stored state is applied again.

use std::sync::mpsc::{self, Receiver, RecvTimeoutError, SyncSender};
use std::thread::{self, JoinHandle};
use std::{
    io,
    time::{Duration, Instant},
};

use crate::{FatalHook, LogWriter, applied_store::AppliedStore, runtime::blocking};

/// From the beginning of one batch to that of the next. However small one is, sled writes to the
/// disk twice for it, and Region time moves every second.
const PAUSE: Duration = Duration::from_secs(3);
/// The pause goes on until no entry was applied for so long: a burst has the processors to itself,
/// and of the changes that a record goes through in it only the last is written.
const STILLNESS: Duration = Duration::from_millis(500);
/// After a crash the entries of a pause, and of the writing behind it, are applied again.
const LONGEST_PAUSE: Duration = Duration::from_secs(30);

/// Has written all that waits when it is dropped.
pub(crate) struct StateWriter {
    pub(crate) store: AppliedStore,
    /// None on simulated disks, which do not block.
    thread: Option<Thread>,
}

struct Thread {
    /// Something waits.
    wake: SyncSender<()>,
    /// The pause is over.
    hurry: SyncSender<()>,
    handle: JoinHandle<()>,
}

impl StateWriter {
    /// Writes in the manner of the log's writer.
    pub(crate) fn start(
        store: AppliedStore,
        like: &LogWriter,
        fatal: FatalHook,
    ) -> io::Result<Self> {
        let thread = match like {
            LogWriter::Task { .. } => None,
            LogWriter::Thread => {
                let (wake, woken) = mpsc::sync_channel(1);
                let (hurry, hurried) = mpsc::sync_channel(1);
                let store = store.clone();
                let named = thread::Builder::new().name("state-writer".to_owned());
                let handle = named.spawn(move || run(&store, woken, hurried, &fatal))?;
                Some(Thread {
                    wake,
                    hurry,
                    handle,
                })
            }
        };
        Ok(Self { store, thread })
    }

    /// As [`Self::write_soon`], and ends the pause.
    pub(crate) async fn write_next(&self) -> io::Result<()> {
        if let Some(thread) = &self.thread {
            // Full: it was told already.
            let _ = thread.hurry.try_send(());
        }
        self.write_soon().await
    }

    /// Sees to it that what waits in the store is written.
    pub(crate) async fn write_soon(&self) -> io::Result<()> {
        match &self.thread {
            Some(Thread { wake, .. }) => {
                // Full: it was woken already, and has not looked yet.
                let _ = wake.try_send(());
                Ok(())
            }
            None => {
                let store = self.store.clone();
                blocking(move || store.flush()).await?
            }
        }
    }
}

fn run(store: &AppliedStore, woken: Receiver<()>, hurried: Receiver<()>, fatal: &FatalHook) {
    let mut began = Instant::now();
    while woken.recv().is_ok() {
        // Ends at once, each time, when the other end is gone.
        let is_unhurried = |length| hurried.recv_timeout(length) == Err(RecvTimeoutError::Timeout);
        let is_busy_for = |length| is_unhurried(length) && woken.try_recv().is_ok();
        pause(began.elapsed(), is_busy_for);
        began = Instant::now();
        if let Err(error) = store.flush() {
            return fatal(&error);
        }
    }
}

/// `is_busy_for` waits, and says whether entries were applied meanwhile.
fn pause(since_batch: Duration, mut is_busy_for: impl FnMut(Duration) -> bool) {
    let mut paused = Duration::ZERO;
    let mut next = PAUSE.saturating_sub(since_batch).max(STILLNESS);
    while paused < LONGEST_PAUSE && is_busy_for(next) {
        paused += next;
        next = STILLNESS;
    }
}

impl Drop for StateWriter {
    fn drop(&mut self) {
        if let Some(thread) = self.thread.take() {
            drop((thread.wake, thread.hurry));
            if thread.handle.join().is_err() {
                tracing::error!("the writer of the stored state panicked");
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn paused(since_batch: Duration, burst: Duration) -> Duration {
        let mut paused = Duration::ZERO;
        pause(since_batch, |length| {
            let is_busy = paused < burst;
            paused += length;
            is_busy
        });
        paused
    }

    #[test]
    fn a_pause_outlasts_a_burst_and_not_a_lasting_load() {
        let burst = PAUSE * 2;
        assert_eq!(paused(PAUSE, Duration::ZERO), STILLNESS);
        assert_eq!(paused(Duration::ZERO, Duration::ZERO), PAUSE);
        assert_eq!(paused(Duration::ZERO, burst), burst + STILLNESS);
        assert_eq!(paused(Duration::ZERO, Duration::MAX), LONGEST_PAUSE);
    }
}
