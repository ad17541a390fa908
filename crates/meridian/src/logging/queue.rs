//! Writes the log on a thread of its own, so that a reader that stalls cannot stall the node.
//!
//! A caller still waits briefly for its line, because the process may exit right after it.

use parking_lot::{Condvar, Mutex, MutexGuard};
use std::{
    collections::VecDeque,
    io::{self, Write},
    time::{Duration, Instant},
};
use tracing::{Level, Metadata};
use tracing_subscriber::fmt::MakeWriter;

const MAX_QUEUED_BYTES: usize = 1 << 20;
const ERROR_RESERVE_BYTES: usize = 64 << 10;
/// Far below an election timeout.
const LINE_WAIT: Duration = Duration::from_millis(50);
/// An error may be the only explanation of an exit.
const ERROR_WAIT: Duration = Duration::from_secs(1);
/// Behind a backlog, one error in this time waits, so that repeated ones do not stall the node.
const ERROR_INTERVAL: Duration = Duration::from_secs(60);

#[derive(Default)]
pub(super) struct LogQueue {
    backlog: Mutex<Backlog>,
    filled: Condvar,
    drained: Condvar,
}

#[derive(Default)]
struct Backlog {
    lines: VecDeque<Vec<u8>>,
    bytes: usize,
    dropped: u64,
    /// Waits count from here, so that a stall delays the node once and not for every line.
    busy_since: Option<Instant>,
    /// When an error last waited for the whole limit.
    error_at: Option<Instant>,
}

pub(super) struct QueueWriter<'a>(&'a LogQueue, Duration);

impl LogQueue {
    /// Never returns.
    pub(super) fn write_to(&self, mut output: impl Write) {
        loop {
            let mut backlog = self.backlog.lock();
            if let Some(line) = backlog.lines.pop_front() {
                backlog.bytes -= line.len();
                drop(backlog);
                // A failure has nowhere to be reported.
                let _ = output.write_all(&line);
            } else if backlog.dropped > 0 {
                let lines = std::mem::take(&mut backlog.dropped);
                drop(backlog);
                tracing::warn!(
                    lines,
                    "dropped log lines: standard error was not read in time"
                );
            } else {
                backlog.busy_since = None;
                self.drained.notify_all();
                self.filled.wait(&mut backlog);
            }
        }
    }

    /// Returns `false` if the output is stalled.
    pub(super) fn flush(&self) -> bool {
        self.wait(self.backlog.lock(), ERROR_WAIT)
    }

    fn wait(&self, mut backlog: MutexGuard<'_, Backlog>, limit: Duration) -> bool {
        let since = backlog.busy_since;
        let is_busy = |now: &mut Backlog| since.is_some() && now.busy_since == since;
        let waited = self.drained.wait_while_for(&mut backlog, is_busy, limit);
        !waited.timed_out()
    }
}

impl Backlog {
    /// Returns how long the caller waits for the line to be written.
    fn push(&mut self, line: &[u8], limit: Duration, now: Instant) -> Duration {
        let is_error = limit == ERROR_WAIT;
        let reserve = if is_error { ERROR_RESERVE_BYTES } else { 0 };
        if self.bytes < MAX_QUEUED_BYTES + reserve {
            self.bytes += line.len();
            self.lines.push_back(line.to_vec());
        } else {
            self.dropped += 1;
        }
        let busy_for = now - *self.busy_since.get_or_insert(now);
        if is_error
            && busy_for > LINE_WAIT
            && self.error_at.is_none_or(|at| now - at > ERROR_INTERVAL)
        {
            self.error_at = Some(now);
            return limit;
        }
        limit.saturating_sub(busy_for)
    }
}

impl<'a> MakeWriter<'a> for &'static LogQueue {
    type Writer = QueueWriter<'a>;

    fn make_writer(&'a self) -> Self::Writer {
        QueueWriter(self, LINE_WAIT)
    }

    fn make_writer_for(&'a self, event: &Metadata<'_>) -> Self::Writer {
        match *event.level() {
            Level::ERROR => QueueWriter(self, ERROR_WAIT),
            _ => self.make_writer(),
        }
    }
}

impl Write for QueueWriter<'_> {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        let Self(queue, limit) = self;
        let mut backlog = queue.backlog.lock();
        let wait = backlog.push(line, *limit, Instant::now());
        queue.filled.notify_one();
        queue.wait(backlog, wait);
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::{io::Read, sync::Arc};

    #[test]
    fn errors_have_a_bounded_reserve_in_a_full_queue() {
        let mut backlog = Backlog::default();
        let dropped = [
            (MAX_QUEUED_BYTES, LINE_WAIT),
            (1, LINE_WAIT),
            (ERROR_RESERVE_BYTES, ERROR_WAIT),
            (1, ERROR_WAIT),
        ]
        .map(|(bytes, limit)| {
            backlog.push(&vec![0; bytes], limit, Instant::now());
            backlog.dropped
        });
        assert_eq!(dropped, [0, 1, 1, 2]);
    }

    #[test]
    fn one_error_a_minute_waits_behind_a_backlog_and_one_before_it_does_not_count() {
        let mut backlog = Backlog::default();
        let start = Instant::now();
        let waits = [0, 5, 6, 65, 66].map(|s| {
            backlog
                .push(b"error", ERROR_WAIT, start + Duration::from_secs(s))
                .as_secs()
        });
        assert_eq!(waits, [1, 1, 0, 0, 1]);
    }

    #[test]
    fn a_stalled_output_gets_the_oldest_lines_in_order_and_blocks_no_caller() {
        let queue = Arc::new(LogQueue::default());
        let lines: Vec<_> = (0..1_100).map(|n| format!("{n:1023}\n")).collect();
        for line in &lines {
            QueueWriter(&queue, LINE_WAIT)
                .write_all(line.as_bytes())
                .unwrap();
        }
        assert_eq!(queue.backlog.lock().dropped, 76);
        let (mut reader, writer) = io::pipe().unwrap();
        let shared = queue.clone();
        std::thread::spawn(move || shared.write_to(writer));
        let mut read = vec![0; MAX_QUEUED_BYTES];
        reader.read_exact(&mut read).unwrap();
        assert!(lines.concat().as_bytes().starts_with(&read));
        assert!((0..30).any(|_| queue.flush()));
    }
}
