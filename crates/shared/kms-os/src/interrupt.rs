//! Catches Ctrl-C and SIGTERM for a command that must clean up before it exits.

use signal_hook::consts::{SIGINT, SIGTERM};
use std::{
    io,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Says whether the process was interrupted.
///
/// The signal handler itself sets the flag. So a reader sees it no later than the end of a pipe
/// whose writer the same Ctrl-C has killed.
#[derive(Debug, Clone)]
pub struct Interrupt(Arc<AtomicBool>);

impl Interrupt {
    /// Catches both signals from now on. A second signal ends the process at once.
    pub fn catch() -> io::Result<Self> {
        let flag = Arc::<AtomicBool>::default();
        for signal in [SIGINT, SIGTERM] {
            signal_hook::flag::register_conditional_default(signal, flag.clone())?;
            signal_hook::flag::register(signal, flag.clone())?;
        }
        Ok(Self(flag))
    }

    /// Returns `true` once a signal has arrived.
    pub fn has_happened(&self) -> bool {
        self.0.load(Ordering::SeqCst)
    }

    /// Runs `work`, or returns `None` if a signal arrives first.
    pub async fn unless_interrupted<T>(&self, work: impl Future<Output = T>) -> Option<T> {
        let interrupted = async {
            while !self.has_happened() {
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        };
        tokio::select! {
            result = work => Some(result),
            () = interrupted => None,
        }
    }
}
