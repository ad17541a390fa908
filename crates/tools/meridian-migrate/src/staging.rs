//! The directory in which a result is built, so that its final path is either absent or complete.
//!
//! ```text
//! <target>.migrating/migration.lock   held while a migration runs; marks the directory as ours
//! <target>.migrating/result           renamed to <target> as the last step
//! <target>.migrating/scratch/         copies that are opened for reading
//! <target>.migrating/markers/         see `Staging::guard_against_abort`
//! ```

use std::{
    fs::{self, File, TryLockError},
    io,
    path::{Path, PathBuf},
};

use crate::{
    error::{Error, io_error},
    files,
};

const LOCK: &str = "migration.lock";

/// The working directory of one migration. It is removed when this value is dropped.
#[derive(Debug)]
pub struct Staging {
    target: PathBuf,
    dir: PathBuf,
    _lock: File,
}

impl Staging {
    /// Creates the directory beside `target`, or clears what an interrupted run has left in it.
    /// Refuses a `target` that overlaps one of the `inputs`.
    pub fn open(target: &Path, inputs: &[&Path]) -> Result<Self, Error> {
        let target = resolve(target)?;
        let dir = target.with_added_extension("migrating");
        for input in inputs {
            let input = fs::canonicalize(input).map_err(io_error("find", input))?;
            let overlaps = |path: &&PathBuf| path.starts_with(&input) || input.starts_with(path);
            if let Some(output) = [&target, &dir].into_iter().find(overlaps) {
                let output = output.clone();
                return Err(Error::Overlap { output, input });
            }
        }
        let lock_path = dir.join(LOCK);
        if dir.exists() && !lock_path.exists() && !files::list(&dir)?.is_empty() {
            return Err(Error::Occupied {
                path: dir,
                expected: "left from an interrupted migration",
            });
        }
        files::create_dir(&dir)?;
        let lock = File::create(&lock_path).map_err(io_error("create", &lock_path))?;
        lock.try_lock().map_err(|error| match error {
            TryLockError::WouldBlock => Error::Concurrent(target.clone()),
            TryLockError::Error(error) => io_error("lock", &lock_path)(error),
        })?;
        let staging = Self {
            target,
            dir,
            _lock: lock,
        };
        files::remove(&staging.result())?;
        files::remove(&staging.dir.join("scratch"))?;
        Ok(staging)
    }

    /// The final path, absolute.
    pub fn target(&self) -> &Path {
        &self.target
    }

    /// Where to build the file or directory that [`Self::publish`] renames.
    pub fn result(&self) -> PathBuf {
        self.dir.join("result")
    }

    /// Returns `true` unless the target is absent or an empty directory.
    pub fn is_target_occupied(&self) -> Result<bool, Error> {
        match self.target.is_dir() {
            true => Ok(!files::list(&self.target)?.is_empty()),
            false => Ok(self.target.exists()),
        }
    }

    /// Makes the result durable and gives it its final name.
    pub fn publish(&self) -> Result<(), Error> {
        files::sync_tree(&self.result())?;
        fs::rename(self.result(), &self.target).map_err(io_error("create", &self.target))?;
        self.sync_target_name()
    }

    /// Makes the target's name durable. An interrupted run may have ended just before this.
    pub fn sync_target_name(&self) -> Result<(), Error> {
        self.target.parent().map_or(Ok(()), files::sync)
    }

    pub(crate) fn scratch(&self, name: &str) -> PathBuf {
        self.dir.join("scratch").join(name)
    }

    /// Runs `work`, unless an earlier run ended while it was inside this call with the same `name`.
    /// sled can panic on what a power cut left, and a panic aborts the release build.
    pub(crate) fn guard_against_abort<T>(
        &self,
        name: &str,
        work: impl FnOnce() -> T,
    ) -> Result<Option<T>, Error> {
        let marker = self.dir.join("markers").join(name);
        if marker.exists() {
            return Ok(None);
        }
        files::write_file(&marker, &[])?;
        let result = std::panic::catch_unwind(std::panic::AssertUnwindSafe(work));
        files::remove(&marker)?;
        Ok(result.ok())
    }
}

impl Drop for Staging {
    /// The lock file goes last: as long as anything is left, the next run recognises it as ours.
    fn drop(&mut self) {
        let mut names = ["result", "scratch", "markers", LOCK].into_iter();
        let cleared = names.try_for_each(|name| files::remove(&self.dir.join(name)));
        if cleared.is_ok() {
            // Fails only if somebody else has put files here, and those are not ours to remove.
            let _ = fs::remove_dir(&self.dir);
        }
    }
}

/// Makes a path absolute and free of symbolic links. Its parent must exist.
fn resolve(path: &Path) -> Result<PathBuf, Error> {
    match (fs::canonicalize(path), path.parent(), path.file_name()) {
        (Err(error), Some(parent), Some(name)) if error.kind() == io::ErrorKind::NotFound => {
            let parent = Path::new(".").join(parent);
            let found = fs::canonicalize(&parent).map_err(io_error("find", &parent))?;
            Ok(found.join(name))
        }
        (resolved, ..) => resolved.map_err(io_error("find", path)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::assert_matches;

    #[test]
    fn a_target_that_overlaps_an_input_is_refused_even_through_a_link() {
        let root = tempfile::tempdir().unwrap();
        let path = |name| root.path().join(name);
        let input = path("old.migrating/data");
        files::create_dir(&input).unwrap();
        std::os::unix::fs::symlink(&input, path("link")).unwrap();
        for target in ["old.migrating/data/new", "link", "link/new", ".", "old"] {
            let opened = Staging::open(&path(target), &[&input]);
            assert_matches!(opened, Err(Error::Overlap { .. }), "{target}");
        }
        Staging::open(&path("old.migrating/data2"), &[&input]).unwrap();
    }

    #[test]
    fn a_foreign_directory_and_a_concurrent_run_keep_their_files() {
        let root = tempfile::tempdir().unwrap();
        let path = |name| root.path().join(name);
        files::write_file(&path("foreign.migrating/result"), b"").unwrap();
        let foreign = Staging::open(&path("foreign"), &[]);
        assert_matches!(foreign, Err(Error::Occupied { .. }));
        assert!(path("foreign.migrating/result").exists());

        let first = Staging::open(&path("new"), &[]).unwrap();
        files::write_file(&first.result(), b"").unwrap();
        assert_matches!(Staging::open(&path("new"), &[]), Err(Error::Concurrent(_)));
        first.publish().unwrap();
        drop(first);
        assert!(path("new").exists() && !path("new.migrating").exists());
    }

    #[test]
    fn the_run_after_an_abort_starts_empty_and_skips_only_the_work_that_aborted() {
        let root = tempfile::tempdir().unwrap();
        let first = Staging::open(&root.path().join("first"), &[]).unwrap();
        files::write_file(&first.result(), b"").unwrap();
        files::write_file(&first.scratch("copy"), b"").unwrap();
        assert_matches!(first.guard_against_abort("sound", || 1), Ok(Some(1)));
        assert_matches!(first.guard_against_abort("unwinds", || panic!()), Ok(None));
        // The copy is what an abort at this moment would leave.
        let abort = || files::copy_tree(&first.dir, &root.path().join("next.migrating")).unwrap();
        first.guard_against_abort("damaged", abort).unwrap();

        let next = Staging::open(&root.path().join("next"), &[]).unwrap();
        assert!(!next.result().exists() && !next.scratch("copy").exists());
        assert_matches!(next.guard_against_abort("damaged", || 1), Ok(None));
        assert_matches!(next.guard_against_abort("sound", || 1), Ok(Some(1)));
    }
}
