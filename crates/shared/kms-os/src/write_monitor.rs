//! Observes a log's durable writes, so that other threads can see a slow, hung or lost disk.

use parking_lot::Mutex;
use std::{
    io,
    path::Path,
    sync::atomic::{AtomicU64, Ordering::Relaxed},
    thread,
    time::Duration,
};
use tokio::time::Instant;

/// A disk that takes longer for one write cannot commit a change within its deadline.
const STALL_THRESHOLD: Duration = Duration::from_secs(2);

/// How often a delayed write checks whether its fault has been healed.
const HEAL_CHECK_INTERVAL: Duration = Duration::from_millis(20);

/// For the whole process, like the disk that it stands for.
static INJECTED_DELAY_MS: AtomicU64 = AtomicU64::new(0);

/// Delays every log write of this process. Only the nodes of a local cluster call this.
pub fn inject_delay(delay_ms: u64) {
    INJECTED_DELAY_MS.store(delay_ms, Relaxed);
}

/// Why a log cannot be relied on. Each message continues a sentence that names the log.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum WriteFault {
    /// The current write, or else the last one, has taken this long.
    #[error("is stalled: a write has taken {} s; check the disk", .0.as_secs())]
    Stalled(Duration),
    /// The open file is no longer at its path, so a restart would not find it.
    #[error("was deleted or moved while in use: move it back, or replace the node")]
    Missing,
    /// There is no disk space for it.
    #[error("has no disk space: free some")]
    Full,
    /// A write has failed, and no other is attempted.
    #[error("cannot be written: check the disk, and restart the node")]
    Failed,
}

/// What is known about a log's writes at one moment.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct WriteState {
    /// The duration of the last write, or of the current one if that is longer already.
    pub latency: Duration,
    /// How long the current write has taken, if there is one.
    pub busy_for: Option<Duration>,
    /// The time since the last write ended. Zero during a write.
    pub idle_for: Duration,
    /// Why the log cannot be relied on.
    pub fault: Option<WriteFault>,
}

/// Shared by a log's only writer and its observers.
#[derive(Debug, Default)]
pub struct WriteMonitor(Mutex<Writes>);

#[derive(Debug, Default)]
struct Writes {
    began: Option<Instant>,
    ended: Option<Instant>,
    latency: Duration,
    fault: Option<WriteFault>,
}

impl WriteMonitor {
    /// Marks the start of a write, and blocks for the delay of [`inject_delay`].
    pub fn begin(&self) {
        let began = Instant::now();
        self.0.lock().began = Some(began);
        loop {
            let delay = Duration::from_millis(INJECTED_DELAY_MS.load(Relaxed));
            match delay.saturating_sub(began.elapsed()) {
                Duration::ZERO => break,
                left => thread::sleep(left.min(HEAL_CHECK_INTERVAL)),
            }
        }
    }

    /// Marks its end. Must precede the acknowledgement, whose receiver checks for a fault.
    pub fn end(&self, fault: Option<WriteFault>) {
        let mut writes = self.0.lock();
        writes.latency = writes
            .began
            .take()
            .map_or(Duration::ZERO, |at| at.elapsed());
        writes.ended = Some(Instant::now());
        writes.fault = fault;
    }

    /// Never waits for the disk.
    pub fn state(&self) -> WriteState {
        let writes = self.0.lock();
        let busy_for = writes.began.map(|at| at.elapsed());
        let latency = writes.latency.max(busy_for.unwrap_or_default());
        let stall = (latency > STALL_THRESHOLD).then_some(WriteFault::Stalled(latency));
        WriteState {
            latency,
            busy_for,
            idle_for: match busy_for {
                Some(_) => Duration::ZERO,
                None => writes.ended.map_or(Duration::MAX, |at| at.elapsed()),
            },
            fault: writes.fault.or(stall),
        }
    }
}

/// Checks that `path` still names the open file with this inode.
pub fn check_linked(path: &Path, inode: u64) -> Option<WriteFault> {
    match crate::platform::inode_at(path) {
        Ok(found) => (found != inode).then_some(WriteFault::Missing),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Some(WriteFault::Missing),
        Err(_) => Some(WriteFault::Failed),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::{fs, os::unix::fs::MetadataExt};

    #[tokio::test(start_paused = true)]
    async fn a_stall_shows_during_the_write_and_until_a_fast_one() {
        let monitor = WriteMonitor::default();
        let long = STALL_THRESHOLD * 2;
        monitor.begin();
        assert_eq!(monitor.state().fault, None);
        tokio::time::advance(long).await;
        assert_eq!(monitor.state().fault, Some(WriteFault::Stalled(long)));
        monitor.end(None);
        monitor.begin();
        assert_eq!(monitor.state().fault, Some(WriteFault::Stalled(long)));
        monitor.end(None);
        assert_eq!(monitor.state(), WriteState::default());
    }

    #[test]
    fn another_file_at_the_same_path_is_not_the_open_one() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let inode = file.as_file().metadata().unwrap().ino();
        assert_eq!(check_linked(file.path(), inode), None);
        fs::remove_file(&file).unwrap();
        assert_eq!(check_linked(file.path(), inode), Some(WriteFault::Missing));
        fs::write(&file, "").unwrap();
        assert_eq!(check_linked(file.path(), inode), Some(WriteFault::Missing));
    }
}
