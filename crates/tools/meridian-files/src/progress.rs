//! How far a long command is, on a terminal.

use std::{
    io::{self, IsTerminal, Write},
    time::{Duration, Instant},
};

/// Shorter commands say nothing.
const PATIENCE: Duration = Duration::from_secs(1);
const INTERVAL: Duration = Duration::from_millis(200);
const MIB: u64 = 1 << 20;

pub(crate) struct Progress {
    whole_bytes: Option<u64>,
    started: Instant,
    /// None where nobody looks.
    next: Option<Instant>,
    is_shown: bool,
}

impl Progress {
    pub(crate) fn of(whole_bytes: Option<u64>) -> Self {
        let started = Instant::now();
        Self {
            whole_bytes,
            started,
            next: io::stderr().is_terminal().then(|| started + PATIENCE),
            is_shown: false,
        }
    }

    pub(crate) fn tell(&mut self, bytes: u64) {
        let now = Instant::now();
        if self.next.is_none_or(|next| now < next) {
            return;
        }
        self.next = Some(now + INTERVAL);
        self.is_shown = true;
        let text = text(bytes, self.whole_bytes, now - self.started);
        // The command does not fail because nobody can be told how far it is.
        let _ = write!(io::stderr(), "\r{text}\x1b[K");
    }
}

impl Drop for Progress {
    fn drop(&mut self) {
        if self.is_shown {
            let _ = write!(io::stderr(), "\r\x1b[K");
        }
    }
}

fn text(bytes: u64, whole_bytes: Option<u64>, took: Duration) -> String {
    let rate = bytes as f64 / MIB as f64 / took.as_secs_f64().max(0.001);
    let done = bytes / MIB;
    match whole_bytes {
        Some(whole_bytes) if whole_bytes > 0 => {
            let percent = bytes.saturating_mul(100) / whole_bytes;
            let filled = usize::try_from(percent / 4).unwrap_or(25).min(25);
            let bar = format!("{}{}", "#".repeat(filled), ".".repeat(25 - filled));
            format!(
                "[{bar}] {percent:3} %  {done} of {} MiB  {rate:.0} MiB/s",
                whole_bytes / MIB
            )
        }
        _ => format!("{done} MiB  {rate:.0} MiB/s"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bar_where_the_end_is_known() {
        let second = Duration::from_secs(1);
        assert_eq!(
            text(512 * MIB, Some(1024 * MIB), second),
            "[############.............]  50 %  512 of 1024 MiB  512 MiB/s"
        );
        assert_eq!(text(3 * MIB, None, second), "3 MiB  3 MiB/s");
    }
}
