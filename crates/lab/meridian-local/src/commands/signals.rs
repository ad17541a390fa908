//! The signals that end a cluster in the foreground, or its supervisor.

use tokio::signal::unix::{SignalKind, signal};

use crate::error::{Error, io_error};

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Hangup {
    Stops,
    Ignored,
}

/// The signals that end a cluster.
pub(super) struct Signals {
    interrupt: tokio::signal::unix::Signal,
    terminate: tokio::signal::unix::Signal,
    hangup: tokio::signal::unix::Signal,
    on_hangup: Hangup,
}

impl Signals {
    pub(super) fn new(on_hangup: Hangup) -> Result<Self, Error> {
        let listen = |kind| {
            signal(kind).map_err(io_error(
                "handle signals of",
                std::path::Path::new("this process"),
            ))
        };
        Ok(Self {
            interrupt: listen(SignalKind::interrupt())?,
            terminate: listen(SignalKind::terminate())?,
            hangup: listen(SignalKind::hangup())?,
            on_hangup,
        })
    }

    pub(super) async fn any(&mut self) {
        loop {
            tokio::select! {
                _ = self.interrupt.recv() => return,
                _ = self.terminate.recv() => return,
                // A terminal that closes ends what runs in it, and not what was detached from it.
                _ = self.hangup.recv() => if self.on_hangup == Hangup::Stops { return },
            }
        }
    }
}
