//! How far a long command has come, on standard error.

use std::{
    cell::Cell,
    fmt,
    time::{Duration, Instant},
};

const INTERVAL: Duration = Duration::from_secs(3);

/// Says something now and then, so that a terminal and the log of a job both stay readable.
pub(crate) struct Progress(Cell<Instant>);

impl Progress {
    pub(crate) fn start() -> Self {
        Self(Cell::new(Instant::now()))
    }

    pub(crate) fn show(&self, text: fmt::Arguments<'_>) {
        if self.0.get().elapsed() >= INTERVAL {
            self.0.set(Instant::now());
            kms_os::say_err!("{text}");
        }
    }
}
