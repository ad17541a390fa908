//! Whether files have to be read again, by what their inodes say. To read and parse them on
//! another thread every second was among the largest costs of an idle node. And why what was read
//! is of no use.

use parking_lot::Mutex;
use std::{
    fmt::Display,
    fs,
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
};

/// Some files that are looked at again and again, a second apart or more.
#[derive(Debug)]
pub(crate) struct FileChanges {
    paths: Vec<PathBuf>,
    seen: Option<Vec<Stamp>>,
    /// The last look found what the one before had found.
    is_settled: bool,
}

/// Device, inode, length, and when content, owner or mode changed last.
type Stamp = (u64, u64, u64, i64, i64);

impl FileChanges {
    pub(crate) fn of(paths: impl IntoIterator<Item = PathBuf>) -> Self {
        Self {
            paths: paths.into_iter().collect(),
            seen: None,
            is_settled: false,
        }
    }

    /// False only if the files are as they were read after an earlier look. A change counts twice:
    /// the clock of a file system is coarse, and another may have followed under the same time.
    pub(crate) fn look(&mut self) -> bool {
        let now: Option<Vec<Stamp>> = self.paths.iter().map(stamp).collect();
        let is_same = now.is_some() && now == self.seen;
        self.seen = now;
        let was_settled = std::mem::replace(&mut self.is_settled, is_same);
        !(is_same && was_settled)
    }
}

/// What an operator is told of a file that a node would not start with.
pub(crate) fn before_restart(why: impl Display) -> String {
    format!("{why}. Fix that before this node restarts")
}

/// Why a node goes on with what its files held earlier.
#[derive(Debug, Default)]
pub(crate) struct UnusableFiles(Mutex<Option<String>>);

impl UnusableFiles {
    /// What the last reading has found wrong. Logged once for each reason; also while a file is
    /// being written.
    pub(crate) fn note(&self, why: Option<String>) {
        let before = std::mem::replace(&mut *self.0.lock(), why.clone());
        if let Some(why) = why.filter(|why| before.as_ref() != Some(why)) {
            tracing::warn!("{why}");
        }
    }

    /// True until they are read and usable.
    pub(crate) fn are_unusable(&self) -> bool {
        self.0.lock().is_some()
    }

    pub(crate) fn alarm(&self) -> Option<String> {
        self.0.lock().clone()
    }
}

fn stamp(path: impl AsRef<Path>) -> Option<Stamp> {
    let file = fs::metadata(path).ok()?;
    Some((
        file.dev(),
        file.ino(),
        file.len(),
        file.ctime(),
        file.ctime_nsec(),
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_change_is_read_twice_and_a_missing_file_each_time() {
        let dir = tempfile::tempdir().unwrap();
        let [one, other, aside] = ["one", "other", "aside"].map(|name| dir.path().join(name));
        fs::write(&one, "a").unwrap();
        let mut changes = FileChanges::of([one.clone(), other.clone()]);
        let mut looks = || [(); 4].map(|()| changes.look());
        assert_eq!(looks(), [true; 4]);
        fs::write(&other, "b").unwrap();
        assert_eq!(looks(), [true, true, false, false]);
        fs::write(&one, "in place").unwrap();
        assert_eq!(looks(), [true, true, false, false]);
        fs::write(&aside, "c").unwrap();
        fs::rename(aside, other).unwrap();
        assert_eq!(looks(), [true, true, false, false]);
    }
}
