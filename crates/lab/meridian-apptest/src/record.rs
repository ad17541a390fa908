//! The directory that outlives a test, with its keys, its outputs and the user's displaced files.

use kms_os::{
    error::{FileError, io_error},
    file::private_dir,
    system::now,
};
use meridian_runner::mirror::remove_tree;
use rustix::fs::{Access, access};
use std::{
    env,
    fs::{self, File},
    path::{Path, PathBuf},
};

use crate::{
    files::{backup::Backup, lock::user_directory},
    progress,
};

const KEPT_TESTS: usize = 20;
const PREFIX: &str = "test-";

pub(crate) struct TestRecord {
    pub(crate) path: PathBuf,
    /// Keeps other tests from pruning it.
    _lock: File,
}

/// Returns the directory with all records.
pub(crate) fn open_store() -> Result<PathBuf, FileError> {
    let state = env::var_os("XDG_STATE_HOME")
        .map(PathBuf::from)
        .filter(|it| it.is_absolute());
    let state = state.or_else(|| Some(env::home_dir()?.join(".local/state")));
    let is_usable = |it: &PathBuf| private_dir(it).is_ok() && access(it, Access::WRITE_OK).is_ok();
    // The user of a container often has no home.
    let store = state.map(|it| it.join("meridian/tests")).filter(is_usable);
    let store = store.map_or_else(|| user_directory("tests"), Ok)?;
    store.canonicalize().map_err(io_error("open", &store))
}

impl TestRecord {
    pub(crate) fn create(store: &Path) -> Result<Self, FileError> {
        let create = || {
            let turn = File::open(store)?;
            turn.lock()?;
            prune(store);
            let prefix = format!("{PREFIX}{}-", now().to_iso_basic());
            let path = tempfile::Builder::new()
                .prefix(&prefix)
                .rand_bytes(4)
                .tempdir_in(store)?
                .keep();
            let lock = File::open(&path)?;
            lock.lock()?;
            Ok(Self { path, _lock: lock })
        };
        create().map_err(io_error("write in", store))
    }

    pub(crate) fn outputs(&self) -> PathBuf {
        self.path.join("outputs")
    }

    /// Returns a new directory for a cluster.
    pub(crate) fn new_cluster_directory(&self, name: &str) -> Result<PathBuf, FileError> {
        let name = name.replace(|it: char| !it.is_ascii_alphanumeric(), "-");
        let mut path = self.path.join("keys").join(&name);
        for number in 2.. {
            if !path.exists() {
                break;
            }
            path.set_file_name(format!("{name}-{number}"));
        }
        private_dir(&path).map(|()| path)
    }
}

/// Removes the oldest records, except those with files of the user's.
fn prune(store: &Path) {
    let entries = fs::read_dir(store).into_iter().flatten().flatten();
    let records = entries.filter(|entry| entry.file_name().to_string_lossy().starts_with(PREFIX));
    let mut records: Vec<PathBuf> = records.map(|entry| entry.path()).collect();
    records.retain(|path| File::open(path).is_ok_and(|it| it.try_lock().is_ok()));
    records.sort();
    for (newer, path) in records.iter().rev().enumerate() {
        if Backup(path).is_unfinished() {
            progress(&format!(
                "An earlier test did not clean up. Your files from before it are in `{}`; delete \
                 that directory once you have checked them.",
                path.display()
            ));
        } else if newer + 1 >= KEPT_TESTS
            && Backup(path).is_empty()
            && let Err(error) = remove_tree(path)
        {
            progress(&format!("Warning: {}", kms_os::error::explain(&error)));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn old_records_are_pruned_unless_they_hold_files_of_the_user() {
        let store = tempfile::tempdir().unwrap();
        let old = |number| store.path().join(format!("test-19{number:02}"));
        (0..30).for_each(|number| fs::create_dir(old(number)).unwrap());
        fs::create_dir(old(3).join("displaced")).unwrap();
        TestRecord::create(store.path()).unwrap();
        let left: Vec<_> = (0..30).filter(|number| old(*number).exists()).collect();
        assert_eq!(left, [3].into_iter().chain(11..30).collect::<Vec<_>>());
    }
}
