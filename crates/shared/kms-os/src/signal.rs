//! Catches signals, for every command and server.

use std::{
    ffi::c_int,
    future::poll_fn,
    io,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    task::Poll,
    time::Duration,
};
use tokio::signal::unix::{Signal, signal};

use crate::error::{FileError, cannot_create, explain};

pub use signal_hook::consts::{SIGHUP, SIGINT, SIGQUIT, SIGTERM, SIGXFSZ};

const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Receives a set of signals.
pub struct Signals(Vec<(c_int, Signal)>);

impl Signals {
    /// Catches these signals from now on. Once the result is dropped, they are ignored.
    pub fn catch(numbers: &[c_int]) -> Result<Self, FileError> {
        let caught = numbers
            .iter()
            .map(|&number| Ok((number, signal(number.into())?)));
        let caught: io::Result<_> = caught.collect();
        caught.map(Self).map_err(cannot_create("a signal handler"))
    }

    /// Waits for the next signal, and returns its number.
    pub async fn recv(&mut self) -> c_int {
        poll_fn(|task| {
            for (number, signal) in &mut self.0 {
                if signal.poll_recv(task).is_ready() {
                    return Poll::Ready(*number);
                }
            }
            Poll::Pending
        })
        .await
    }
}

/// Completes at SIGTERM or Ctrl-C, or at once if they cannot be caught.
pub async fn stop_requested() {
    match Signals::catch(&[SIGINT, SIGTERM]) {
        Ok(mut signals) => _ = signals.recv().await,
        Err(error) => crate::say_err!("meridian: {}", explain(&error)),
    }
}

/// Says whether Ctrl-C or SIGTERM has arrived, for a command that must clean up before it exits.
///
/// The signal handler itself sets the flag. So a reader sees it no later than the end of a pipe
/// whose writer the same Ctrl-C has killed. [`Signals`] cannot promise that.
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
