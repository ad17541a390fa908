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

/// Between two batches. However small one is, sled writes to the disk twice for it, and Region time
/// moves every second.
const PAUSE: Duration = Duration::from_secs(3);
/// After a batch that took long, so many times as long: of the changes that a record goes through
/// meanwhile only the last is written, and neighbours share the reading and writing of their page.
const PAUSE_FACTOR: u32 = 20;
/// After a crash the entries of a pause, and of the writing around it, are applied again.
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
    while woken.recv().is_ok() {
        let began = Instant::now();
        if let Err(error) = store.flush() {
            return fatal(&error);
        }
        let pause = (began.elapsed() * PAUSE_FACTOR).clamp(PAUSE, LONGEST_PAUSE);
        // Ends at once, each time, when the other end is gone.
        let _ = hurried.recv_timeout(pause);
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
