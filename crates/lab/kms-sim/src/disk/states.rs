//! The applied state on a disk, in place of sled: an ordered map.

use super::medium::{apply_batch, not_found};
use super::{SimDisk, StoredState};
use kms_raft::{StateBatch, StateEngine, StateRecord, StateScan, StateTree};
use std::io;
use std::path::{Path, PathBuf};

impl StateEngine for SimDisk {
    fn open(
        &self,
        dir: &Path,
        found: &mut dyn FnMut(StateRecord),
    ) -> io::Result<Box<dyn StateTree>> {
        let mut medium = self.medium();
        medium.operate()?;
        let state = medium.states.entry(dir.to_owned()).or_default();
        state.current.clone().into_iter().for_each(found);
        Ok(Box::new(SimTree {
            disk: self.clone(),
            dir: dir.to_owned(),
        }))
    }

    fn set_aside(&self, dir: &Path) -> io::Result<PathBuf> {
        let mut medium = self.medium();
        medium.operate()?;
        medium.states.remove(dir);
        Ok(dir.with_extension("broken"))
    }
}

struct SimTree {
    disk: SimDisk,
    dir: PathBuf,
}

impl SimTree {
    fn with<T>(&self, work: impl FnOnce(&mut StoredState) -> T) -> io::Result<T> {
        self.disk
            .medium()
            .states
            .get_mut(&self.dir)
            .map(work)
            .ok_or_else(not_found)
    }
}

impl StateTree for SimTree {
    fn scan(&self) -> StateScan {
        match self.with(|state| state.current.clone()) {
            Ok(records) => Box::new(records.into_iter().map(Ok)),
            Err(error) => Box::new([Err(error)].into_iter()),
        }
    }

    fn apply(&self, batch: StateBatch) -> io::Result<()> {
        self.disk.medium().operate()?;
        self.with(|state| {
            let replaced = apply_batch(&mut state.current, batch);
            state.replaced.push(replaced);
        })
    }

    fn sync(&self) -> io::Result<()> {
        self.disk.medium().operate()?;
        self.with(|state| state.replaced.clear())
    }
}
