//! The feature level that a node's files need, in a file of its own that every release can read
//! (docs/adr/0040-upgrades.md). An earlier release would take what it does not know for damaged,
//! set it aside, and rebuild it from nothing: it reads this first, and touches no other file.
//!
//! ```text
//! <dir>/level      the number, in digits; absent for the first level
//! ```

use crate::disk::{Disk, read_small, replace_file};
use kms_state::Level;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

const FILE: &str = "level";

/// Files that a later release has written.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error(
    "the Region is at feature level {needs}, but this release supports levels up to {knows}: start \
     a release that supports the Region's level"
)]
pub struct TooOld {
    /// What they need.
    pub needs: Level,
    /// What this node knows.
    pub knows: Level,
}

/// The mark of one directory; clones share it.
#[derive(Clone)]
pub(crate) struct LevelMark {
    disk: Arc<dyn Disk>,
    dir: Arc<PathBuf>,
    knows: Level,
    written: Arc<AtomicU32>,
}

impl LevelMark {
    /// Reads the mark; a file that is no number is refused like one of a release to come.
    pub(crate) fn open(disk: &Arc<dyn Disk>, dir: &Path, knows: Level) -> io::Result<Self> {
        let written = read(&**disk, &dir.join(FILE))?;
        let mark = Self {
            disk: disk.clone(),
            dir: Arc::new(dir.to_owned()),
            knows,
            written: Arc::new(AtomicU32::new(written.number())),
        };
        mark.check(written)?;
        Ok(mark)
    }

    /// Returns once the mark is durable: to be called before anything of the level is written. An
    /// error if this node does not know it.
    pub(crate) fn cover(&self, level: Level) -> io::Result<()> {
        if level.number() > self.written.load(Ordering::Acquire) {
            replace_file(&*self.disk, &self.dir, FILE, &format!("{level}\n"))?;
            self.written.store(level.number(), Ordering::Release);
        }
        self.check(level)
    }

    fn check(&self, needs: Level) -> io::Result<()> {
        let knows = self.knows;
        match needs > knows {
            true => Err(io::Error::other(TooOld { needs, knows })),
            false => Ok(()),
        }
    }
}

fn read(disk: &dyn Disk, path: &Path) -> io::Result<Level> {
    let Some(text) = read_small(disk, path)? else {
        return Ok(Level::FIRST);
    };
    let number: u32 = text.trim().parse().map_err(io::Error::other)?;
    Ok(Level::from(number))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disk::RealDisk;

    #[test]
    fn an_earlier_release_is_told_before_it_reads_anything_else() {
        let dir = tempfile::tempdir().unwrap();
        let disk: Arc<dyn Disk> = Arc::new(RealDisk);
        let open = |knows: u32| LevelMark::open(&disk, dir.path(), Level::from(knows));
        let mark = open(3).unwrap();
        mark.cover(Level::FIRST).unwrap();
        assert!(!dir.path().join(FILE).exists(), "every release reads it");
        mark.cover(Level::from(3)).unwrap();
        mark.cover(Level::from(2)).unwrap();
        assert!(open(3).is_ok() && open(4).is_ok());
        let refused = open(2).err().unwrap();
        assert!(
            refused.to_string().contains("at feature level 3"),
            "{refused}"
        );
        // What a node does not know is marked all the same: its disk may have some of it by now.
        assert!(mark.cover(Level::from(5)).is_err());
        assert!(open(4).is_err());
    }
}
