//! Brings what was applied into the stored state, behind the answers
//! (docs/adr/0054-what-calls-do-not-wait-for.md).
//!
//! No answer needs it: the log keeps every entry until a snapshot is durable, and what a crash
//! takes from the stored state is applied again.

use std::sync::mpsc::{self, Receiver, SyncSender};
use std::thread::{self, JoinHandle};
use std::{
    io,
    time::{Duration, Instant},
};

use crate::{FatalHook, LogWriter, applied_store::AppliedStore, runtime::blocking};

/// Between two batches. However small one is, sled writes to the disk twice for it.
const PAUSE: Duration = Duration::from_millis(100);
/// After a batch that took long, so many times as long: of the changes that a record goes through
/// meanwhile only the last is written.
const PAUSE_FACTOR: u32 = 20;
/// What a crash may take from the stored state, for the next start to apply again.
const LONGEST_PAUSE: Duration = Duration::from_secs(2);
/// With more changes waiting than this, entries wait for the store (H2).
const MOST_WAITING_BYTES: usize = 32 << 20;

/// Has written all that waits when it is dropped.
pub(crate) struct StateWriter {
    pub(crate) store: AppliedStore,
    /// None on simulated disks, which do not block.
    thread: Option<(SyncSender<()>, JoinHandle<()>)>,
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
                let store = store.clone();
                let named = thread::Builder::new().name("state-writer".to_owned());
                Some((wake, named.spawn(move || run(&store, woken, &fatal))?))
            }
        };
        Ok(Self { store, thread })
    }

    /// Sees to it that what waits in the store is written.
    pub(crate) async fn write_soon(&self) -> io::Result<()> {
        let waiting_bytes = self.store.waiting_bytes();
        match &self.thread {
            Some((wake, thread)) if waiting_bytes <= MOST_WAITING_BYTES => {
                // No pause lasts until entries have to wait.
                if waiting_bytes > MOST_WAITING_BYTES / 2 {
                    thread.thread().unpark();
                }
                // Full: it was woken already, and has not looked yet.
                let _ = wake.try_send(());
                Ok(())
            }
            _ => {
                let store = self.store.clone();
                blocking(move || store.flush()).await?
            }
        }
    }
}

fn run(store: &AppliedStore, woken: Receiver<()>, fatal: &FatalHook) {
    for () in woken {
        let began = Instant::now();
        if let Err(error) = store.flush() {
            return fatal(&error);
        }
        thread::park_timeout((began.elapsed() * PAUSE_FACTOR).clamp(PAUSE, LONGEST_PAUSE));
    }
}

impl Drop for StateWriter {
    fn drop(&mut self) {
        if let Some((wake, thread)) = self.thread.take() {
            drop(wake);
            thread.thread().unpark();
            if thread.join().is_err() {
                tracing::error!("the writer of the stored state panicked");
            }
        }
    }
}
