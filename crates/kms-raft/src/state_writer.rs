//! Brings what was applied into the stored state, behind the answers
//! (docs/adr/0054-what-calls-do-not-wait-for.md).
//!
//! No answer needs it: the log keeps every entry until a snapshot is durable, and what a crash
//! takes from the stored state is applied again.

use std::sync::mpsc::{self, Receiver, SyncSender};
use std::thread::{self, JoinHandle};
use std::{io, time::Duration};

use crate::{FatalHook, LogWriter, applied_store::AppliedStore, runtime::blocking};

/// Between two batches. However small one is, sled writes to the disk twice for it.
const PAUSE: Duration = Duration::from_millis(100);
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
        match &self.thread {
            Some((wake, _)) if self.store.waiting_bytes() <= MOST_WAITING_BYTES => {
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
        if let Err(error) = store.flush() {
            return fatal(&error);
        }
        thread::park_timeout(PAUSE);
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
