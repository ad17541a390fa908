//! What a power cut leaves on a disk.

use super::{FileContent, FileNumber, Medium, NameChange, StoredState};
use kms_raft::StateBatch;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};

/// What a disk writes whole or not at all.
const SECTOR_BYTES: usize = 512;
/// In how many of a thousand power cuts with unflushed batches the stored state loses a record
/// silently.
const SILENT_LOSS_PERMILLE: u64 = 150;

fn power_lost() -> io::Error {
    io::Error::other("the power is gone")
}

pub(super) fn disk_full() -> io::Error {
    io::Error::from(io::ErrorKind::StorageFull)
}

pub(super) fn not_found() -> io::Error {
    io::Error::from(io::ErrorKind::NotFound)
}

impl Medium {
    /// One operation begins; fails once the power is gone.
    pub(super) fn operate(&mut self) -> io::Result<()> {
        if self.off {
            return Err(power_lost());
        }
        match self.cut_after {
            Some(0) => {
                self.off = true;
                Err(power_lost())
            }
            Some(left) => {
                self.cut_after = Some(left - 1);
                Ok(())
            }
            None => Ok(()),
        }
    }

    pub(super) fn number(&self, path: &Path) -> io::Result<FileNumber> {
        self.names.get(path).copied().ok_or_else(not_found)
    }

    pub(super) fn file(&mut self, number: FileNumber) -> io::Result<&mut FileContent> {
        self.files.get_mut(&number).ok_or_else(not_found)
    }

    pub(super) fn change(&mut self, change: NameChange) {
        apply_name(&mut self.names, &change);
        self.journal.push(change);
    }

    pub(super) fn cut_power(&mut self) {
        self.off = false;
        self.cut_after = None;
        // A journal is written from its beginning.
        let kept = usize::try_from(self.draw.below(self.journal.len() as u64 + 1)).unwrap_or(0);
        for change in self.journal.drain(..).take(kept) {
            apply_name(&mut self.durable_names, &change);
        }
        self.names = self.durable_names.clone();
        let named: BTreeSet<FileNumber> = self.names.values().copied().collect();
        // A file without a name cannot be opened again.
        self.files.retain(|number, _| named.contains(number));
        let mut files = std::mem::take(&mut self.files);
        files.values_mut().for_each(|file| self.tear(file));
        self.files = files;
        let mut states = std::mem::take(&mut self.states);
        states.values_mut().for_each(|state| self.lose(state));
        self.states = states;
    }

    /// Of the sectors that no fsync covered, any subset was written.
    fn tear(&mut self, file: &mut FileContent) {
        let unsynced = file.bytes.len() - file.synced;
        if unsynced > 0 {
            self.torn_writes += 1;
            let mut end = file.synced;
            let synced = file.synced;
            let tail = file.bytes.split_at_mut(synced).1;
            for (i, sector) in tail.chunks_mut(SECTOR_BYTES).enumerate() {
                match self.draw.chance(500) {
                    true => end = synced + i * SECTOR_BYTES + sector.len(),
                    false => {
                        self.lost_bytes += sector.len() as u64;
                        sector.fill(0);
                    }
                }
            }
            // The new length may have been written, or only as far as there are sectors.
            if self.draw.chance(700) {
                file.bytes.truncate(end);
            }
        }
        file.synced = file.bytes.len();
    }

    /// Of the unflushed batches, the first ones were written.
    fn lose(&mut self, state: &mut StoredState) {
        let replaced = std::mem::take(&mut state.replaced);
        let any = !replaced.is_empty();
        let kept = usize::try_from(self.draw.below(replaced.len() as u64 + 1)).unwrap_or(0);
        // The newest first: each gives back what it had replaced.
        for batch in replaced.into_iter().skip(kept).rev() {
            apply_batch(&mut state.current, batch);
        }
        if any && self.draw.chance(SILENT_LOSS_PERMILLE) {
            let keys: Vec<Vec<u8>> = state.current.keys().cloned().collect();
            if let Some(key) = self.draw.pick(&keys) {
                state.current.remove(key);
            }
        }
    }
}

fn apply_name(names: &mut BTreeMap<PathBuf, FileNumber>, change: &NameChange) {
    match change {
        NameChange::Set(path, number) => drop(names.insert(path.clone(), *number)),
        NameChange::Remove(path) => drop(names.remove(path)),
        NameChange::Rename(from, to) => {
            if let Some(number) = names.remove(from) {
                names.insert(to.clone(), number);
            }
        }
    }
}

/// Returns the batch that brings back what was there before.
pub(super) fn apply_batch(
    records: &mut BTreeMap<Vec<u8>, Vec<u8>>,
    batch: StateBatch,
) -> StateBatch {
    let mut replaced = StateBatch::new();
    for (key, value) in batch {
        let before = match value {
            Some(value) => records.insert(key.clone(), value),
            None => records.remove(&key),
        };
        replaced.insert(key, before);
    }
    replaced
}
