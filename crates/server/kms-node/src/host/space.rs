//! Room on the node's disk (docs/adr/0002-storage.md).
//!
//! ```text
//! free space    │ all of it ──────── reserve ──── half of it ──── an eighth ──── nothing
//! calls         │ are served         are refused, and served again once there is room
//! audit records │ are written                     are refused
//! starts        │ begin                                           wait for room
//! log, state    │ are written                                                    the process ends
//! ```
//!
//! Every call writes, if only its audit record, and the nodes of a Region fill alike. So the last
//! room belongs to the log: without it a node can neither vote nor follow.

use kms_engine::rounds::next_round;
use std::{
    fs::{self, File},
    io::{self, Write},
    path::{Path, PathBuf},
    sync::atomic::{AtomicBool, AtomicU64, Ordering},
    time::Duration,
};
use tokio::time::{Instant, sleep};

use crate::{
    host::data_dir::private_file,
    telemetry::metrics::{Page, whole},
};

/// The reserve of a large disk.
const MOST_RESERVE_BYTES: u64 = 256 << 20;
/// A small disk keeps this part of itself.
const RESERVED_PART: u64 = 8;
/// Between two looks at the disk.
const PAUSE: Duration = Duration::from_millis(200);
/// No disk takes so much in the longer pause.
const PLENTY_BYTES: u64 = 16 << 30;
const PAUSE_WITH_PLENTY: Duration = Duration::from_secs(1);
/// How often a node that waits says so.
const REMIND_EVERY: Duration = Duration::from_secs(60);
/// A file system may say that there is room and refuse to give it: a quota, a limit of the process.
const PROBE_BYTES: usize = 64 << 10;

/// What is known of the disk that the data directory is on.
#[derive(Debug)]
pub(crate) struct Space {
    dir: PathBuf,
    reserve_bytes: u64,
    free_bytes: AtomicU64,
    is_low: AtomicBool,
}

/// Size and free space of a disk.
fn measure(dir: &Path) -> io::Result<(u64, u64)> {
    let disk = rustix::fs::statvfs(dir)?;
    let bytes = |blocks: u64| blocks.saturating_mul(disk.f_frsize);
    Ok((bytes(disk.f_blocks), bytes(disk.f_bavail)))
}

fn reserve_of(size_bytes: u64) -> u64 {
    (size_bytes / RESERVED_PART).min(MOST_RESERVE_BYTES)
}

impl Space {
    pub(crate) fn of(dir: &Path) -> io::Result<Self> {
        let (size_bytes, free_bytes) = measure(dir)?;
        let space = Self {
            dir: dir.to_owned(),
            reserve_bytes: reserve_of(size_bytes),
            free_bytes: AtomicU64::new(free_bytes),
            is_low: AtomicBool::new(false),
        };
        space.note(free_bytes);
        Ok(space)
    }

    /// Follows the disk until it is dropped.
    pub(crate) async fn run(&self) {
        loop {
            let has_plenty = self.free_bytes() > PLENTY_BYTES;
            next_round(if has_plenty { PAUSE_WITH_PLENTY } else { PAUSE }).await;
            // A disk that cannot be asked will say more when it is written to.
            if let Ok((_, free_bytes)) = measure(&self.dir) {
                self.note(free_bytes);
            }
        }
    }

    fn note(&self, free_bytes: u64) {
        self.free_bytes.store(free_bytes, Ordering::Relaxed);
        let was_low = self.is_low.load(Ordering::Relaxed);
        // A little more than where it began, or the first call would end it again.
        let enough = match was_low {
            true => self.reserve_bytes + self.reserve_bytes / 8,
            false => self.reserve_bytes,
        };
        let is_low = free_bytes < enough;
        self.is_low.store(is_low, Ordering::Relaxed);
        let free_mib = free_bytes >> 20;
        let reserve_mib = self.reserve_bytes >> 20;
        match (was_low, is_low) {
            (false, true) => tracing::error!(dir = %self.dir.display(), free_mib, reserve_mib,
                "the disk is nearly full: requests are rejected until space is freed"),
            (true, false) => {
                tracing::info!(free_mib, "disk space freed: serving requests")
            }
            _ => {}
        }
    }

    /// True while calls are refused, because what is left belongs to the log.
    pub(crate) fn is_low(&self) -> bool {
        self.is_low.load(Ordering::Relaxed)
    }

    pub(crate) fn free_bytes(&self) -> u64 {
        self.free_bytes.load(Ordering::Relaxed)
    }

    /// Below this, calls are refused.
    pub(crate) fn reserve_bytes(&self) -> u64 {
        self.reserve_bytes
    }

    /// Below this, no audit record is written: those of calls under way still fit above it.
    pub(crate) fn audit_reserve_bytes(&self) -> u64 {
        self.reserve_bytes / 2
    }

    pub(crate) fn write_metrics(&self, page: &mut Page) {
        page.gauge(
            "meridian_disk_free_bytes",
            "Free space on the disk of the data directory.",
            whole(self.free_bytes()),
        );
        page.gauge(
            "meridian_disk_reserve_bytes",
            "Disk space reserved for the Raft log. Requests are rejected when less is free.",
            whole(self.reserve_bytes()),
        );
    }

    /// What an operator should know, from twice the reserve on.
    pub(crate) fn alarm(&self) -> Option<String> {
        let free_bytes = self.free_bytes();
        let consequence = match self.is_low() {
            true => "requests are rejected until space is freed",
            false if free_bytes < self.reserve_bytes * 2 => {
                "requests will be rejected when it runs out"
            }
            false => return None,
        };
        let left_mib = free_bytes.saturating_sub(self.reserve_bytes) >> 20;
        Some(format!(
            "the disk of `{}` has {left_mib} MiB left beyond the space reserved for the Raft log: \
             {consequence}",
            self.dir.display()
        ))
    }
}

/// Completes when a node can start in this directory. On a full disk half-opened storage would look
/// damaged, and a service manager would start the process again and again.
pub(crate) async fn until_room(dir: &Path) -> io::Result<()> {
    let mut said: Option<Instant> = None;
    loop {
        let (size_bytes, free_bytes) = measure(dir)?;
        let needed_bytes = reserve_of(size_bytes) / 8;
        let refused = match free_bytes >= needed_bytes {
            true => probe(dir)?,
            false => Some(io::ErrorKind::StorageFull.into()),
        };
        let Some(error) = refused else {
            if said.is_some() {
                tracing::info!("disk space is available again: starting the node");
            }
            return Ok(());
        };
        if said.is_none_or(|at| at.elapsed() >= REMIND_EVERY) {
            said = Some(Instant::now());
            tracing::error!(
                dir = %dir.display(),
                free_kib = free_bytes >> 10,
                needed_kib = needed_bytes >> 10,
                %error,
                "the disk is full: the node will start when space is freed. You can delete audit \
                 files that were copied elsewhere, and `state.broken-*` if the other nodes are \
                 serving");
        }
        sleep(PAUSE).await;
    }
}

/// Writes and removes a small file; the refusal if there is no room for it.
fn probe(dir: &Path) -> io::Result<Option<io::Error>> {
    let path = dir.join("room.probe");
    let written = private_file(&path).and_then(|mut file: File| {
        file.write_all(&[0; PROBE_BYTES])?;
        file.sync_data()
    });
    let removed = fs::remove_file(&path);
    match written {
        Ok(()) => removed.map(|()| None),
        Err(error) if kms_raft::is_full(&error) => Ok(Some(error)),
        Err(error) => Err(error),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn space(reserve_bytes: u64, free_bytes: u64) -> Space {
        let space = Space {
            dir: PathBuf::from("/data"),
            reserve_bytes,
            free_bytes: AtomicU64::new(0),
            is_low: AtomicBool::new(false),
        };
        space.note(free_bytes);
        space
    }

    #[test]
    fn calls_are_refused_below_the_reserve_and_served_again_above_it() {
        let space = space(80 << 20, 80 << 20);
        assert!(!space.is_low());
        space.note((80 << 20) - 1);
        assert!(space.is_low());
        space.note(85 << 20);
        assert!(space.is_low(), "the first call would refuse the next");
        space.note(90 << 20);
        assert!(!space.is_low());
    }

    #[test]
    fn the_alarm_comes_before_calls_are_refused() {
        assert_eq!(space(80 << 20, 160 << 20).alarm(), None);
        let soon = space(80 << 20, 100 << 20).alarm().unwrap();
        assert!(
            soon.contains("20 MiB left") && soon.contains("when it runs out"),
            "{soon}"
        );
        let now = space(80 << 20, 70 << 20).alarm().unwrap();
        assert!(
            now.contains("0 MiB left") && now.contains("until space is freed"),
            "{now}"
        );
    }

    #[test]
    fn a_small_disk_keeps_a_part_and_a_large_one_no_more_than_it_needs() {
        assert_eq!(reserve_of(64 << 20), 8 << 20);
        assert_eq!(reserve_of(1 << 40), 256 << 20);
    }

    #[tokio::test]
    async fn a_directory_with_room_lets_a_node_start_and_keeps_nothing_of_the_probe() {
        let dir = tempfile::tempdir().unwrap();
        until_room(dir.path()).await.unwrap();
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 0);
    }
}
