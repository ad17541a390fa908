//! A node's disk in memory: what an fsync covered stays, what none covered may be lost, torn or out
//! of order after a power cut.
//!
//! ```text
//! file      bytes up to `synced` survive; of the sectors behind it any subset, each whole or zero
//! names     creations, renames and removals are a journal; fsync of the directory writes it, a cut
//!           keeps a prefix
//! state     batches of the applied state; a cut keeps those that were flushed and a prefix of the
//!           others, and rarely loses a record without a sign of it, as sled was seen to do
//! ```

mod files;
mod medium;
mod states;

use crate::draw::Draw;
use kms_raft::StateBatch;
use parking_lot::{Mutex, MutexGuard};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};
use std::time::Duration;

/// A disk; clones share it. It outlives the processes that use it.
#[derive(Clone)]
pub(crate) struct SimDisk(Arc<Mutex<Medium>>);

type FileNumber = u64;

#[derive(Debug, Clone, Default)]
struct FileContent {
    bytes: Vec<u8>,
    synced: usize,
}

#[derive(Debug, Clone)]
enum NameChange {
    Set(PathBuf, FileNumber),
    Remove(PathBuf),
    Rename(PathBuf, PathBuf),
}

/// Records, and how to go back to those that were flushed.
#[derive(Debug, Clone, Default)]
struct StoredState {
    current: BTreeMap<Vec<u8>, Vec<u8>>,
    /// What each unflushed batch has replaced, in the order of the batches.
    replaced: Vec<StateBatch>,
}

/// What is on a disk, to go back to.
#[derive(Debug, Clone, Default)]
pub(crate) struct DiskImage {
    files: BTreeMap<FileNumber, FileContent>,
    names: BTreeMap<PathBuf, FileNumber>,
    states: BTreeMap<PathBuf, StoredState>,
}

struct Medium {
    files: BTreeMap<FileNumber, FileContent>,
    names: BTreeMap<PathBuf, FileNumber>,
    durable_names: BTreeMap<PathBuf, FileNumber>,
    journal: Vec<NameChange>,
    states: BTreeMap<PathBuf, StoredState>,
    locks: BTreeMap<PathBuf, Weak<()>>,
    next_file: FileNumber,
    /// Nothing works any more until the next start.
    off: bool,
    full: bool,
    speed: DiskSpeed,
    /// The power goes after so many more operations.
    cut_after: Option<u64>,
    draw: Draw,
    /// What was lost in power cuts so far.
    lost_bytes: u64,
    torn_writes: u64,
}

/// How long a write of the log takes.
#[derive(Debug, Clone, Copy)]
pub(crate) enum DiskSpeed {
    BetweenMs(u64, u64),
    Hung,
}

impl DiskSpeed {
    pub(crate) const FAST: Self = Self::BetweenMs(0, 3);
}

impl SimDisk {
    pub(crate) fn new(draw: Draw) -> Self {
        Self(Arc::new(Mutex::new(Medium {
            files: BTreeMap::new(),
            names: BTreeMap::new(),
            durable_names: BTreeMap::new(),
            journal: Vec::new(),
            states: BTreeMap::new(),
            locks: BTreeMap::new(),
            next_file: 0,
            off: false,
            full: false,
            speed: DiskSpeed::FAST,
            cut_after: None,
            draw,
            lost_bytes: 0,
            torn_writes: 0,
        })))
    }

    fn medium(&self) -> MutexGuard<'_, Medium> {
        self.0.lock()
    }

    /// The process that used the disk is ending: what its remains still do has no effect.
    pub(crate) fn detach(&self) {
        self.medium().off = true;
    }

    /// After a kill: everything written is there.
    pub(crate) fn survive_kill(&self) {
        let mut medium = self.medium();
        medium.off = false;
        medium.cut_after = None;
    }

    /// After a power cut: what no fsync covered may be gone.
    pub(crate) fn survive_power_cut(&self) {
        self.medium().cut_power();
    }

    /// The power goes in the middle of what the disk does, so many operations from now.
    pub(crate) fn cut_after(&self, operations: u64) {
        self.medium().cut_after = Some(operations);
    }

    /// It does not go after all.
    pub(crate) fn disarm(&self) {
        self.medium().cut_after = None;
    }

    pub(crate) fn set_full(&self, full: bool) {
        self.medium().full = full;
    }

    /// True while it refuses what it is asked: a node that ends then has a reason.
    pub(crate) fn is_failing(&self) -> bool {
        let medium = self.medium();
        medium.off || medium.full
    }

    pub(crate) fn set_speed(&self, speed: DiskSpeed) {
        self.medium().speed = speed;
    }

    /// How long the next write of the log takes, or `None` while the disk hangs.
    pub(crate) fn delay(&self) -> Option<Duration> {
        let mut medium = self.medium();
        match medium.speed {
            DiskSpeed::BetweenMs(low, high) => {
                Some(Duration::from_millis(medium.draw.between(low, high)))
            }
            DiskSpeed::Hung => None,
        }
    }

    /// Flips a bit of what is stored in some log file; false when there is none.
    pub(crate) fn rot(&self) -> bool {
        let mut medium = self.medium();
        let logs: Vec<FileNumber> = {
            let log = |path: &Path| path.extension().is_some_and(|e| e == "seg");
            medium
                .names
                .iter()
                .filter(|(path, _)| log(path))
                .map(|(_, number)| *number)
                .collect()
        };
        let Some(number) = medium.draw.pick(&logs).copied() else {
            return false;
        };
        let len = medium.files.get(&number).map_or(0, |file| file.bytes.len());
        let at = usize::try_from(medium.draw.below(len as u64)).unwrap_or(0);
        let bit = medium.draw.below(8);
        let byte = medium
            .files
            .get_mut(&number)
            .and_then(|file| file.bytes.get_mut(at));
        byte.map(|byte| *byte ^= 1 << bit).is_some()
    }

    /// Everything as it is, when no process runs on it.
    pub(crate) fn image(&self) -> DiskImage {
        let medium = self.medium();
        let files = medium.files.clone();
        let names = medium.names.clone();
        let states = medium.states.clone();
        DiskImage {
            files,
            names,
            states,
        }
    }

    /// Back to an earlier image.
    pub(crate) fn restore(&self, image: DiskImage) {
        let mut medium = self.medium();
        medium.files = image.files;
        medium.states = image.states;
        // An image has no journal: all its names are on the disk.
        medium.durable_names = image.names.clone();
        medium.names = image.names;
        medium.journal.clear();
    }

    /// An empty disk in its place.
    pub(crate) fn wipe(&self) {
        self.restore(DiskImage::default());
    }

    /// Bytes and torn writes lost in power cuts so far.
    pub(crate) fn losses(&self) -> (u64, u64) {
        let medium = self.medium();
        (medium.lost_bytes, medium.torn_writes)
    }
}
