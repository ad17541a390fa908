//! The data directory of a restore that has begun and not finished.
//!
//! A marker file is created before anything else and removed after everything else. A node refuses
//! a directory with the marker, and a repeated restore may replace what is in it.

use kms_node::host::data_dir::{self, RESTORE_MARKER};
use kms_os::file::AtomicFile;
use std::{
    ffi::OsStr,
    fs::{self, File, OpenOptions, TryLockError},
    io::{self, Read, Write},
    os::unix::{ffi::OsStrExt, fs::OpenOptionsExt},
    path::{Path, PathBuf},
};

use super::{RestoreError, io_error};

/// What a restore writes. Any other entry, such as the audit log of a node that has run, is data
/// that may still be needed.
const WRITTEN_BY_RESTORE: [&str; 5] = ["level", "level.part", "lock", "node.json", "snapshots"];

/// The exclusive right to restore into a data directory. Dropping it leaves the marker in place.
#[derive(Debug)]
pub struct UnfinishedRestore {
    dir: PathBuf,
    /// Locked. It lists the key files that this and earlier attempts have created, one per line.
    marker: File,
}

impl UnfinishedRestore {
    /// Marks `dir`, which must be missing, empty or left by an unfinished restore.
    pub fn begin(dir: &Path) -> Result<Self, RestoreError> {
        check_available(dir)?;
        let is_missing = |dir: &&Path| !dir.as_os_str().is_empty() && !dir.exists();
        let created: Vec<&Path> = dir.ancestors().take_while(is_missing).collect();
        data_dir::private_dir(dir)?;
        let path = dir.join(RESTORE_MARKER);
        let mut options = OpenOptions::new();
        let options = options.read(true).append(true).create(true).mode(0o600);
        let marker = options.open(&path).map_err(io_error(&path))?;
        marker.try_lock().map_err(|error| match error {
            TryLockError::WouldBlock => RestoreError::InProgress(dir.to_owned()),
            TryLockError::Error(source) => io_error(&path)(source),
        })?;
        sync_parent(&path)?;
        created.into_iter().try_for_each(sync_parent)?;
        Ok(Self {
            dir: dir.to_owned(),
            marker,
        })
    }

    /// Creates a key file with `write` unless it exists. `write` must create it atomically.
    pub(crate) fn create_key_if_missing(
        &mut self,
        path: &Path,
        write: impl FnOnce() -> Result<(), RestoreError>,
    ) -> Result<(), RestoreError> {
        match fs::symlink_metadata(path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            found => return found.map(drop).map_err(io_error(path)),
        }
        // A repeated restore finds the key, and must still say that the other nodes need it.
        let line = [path.as_os_str().as_bytes(), b"\n"].concat();
        let noted = self.marker.write_all(&line);
        let noted = noted.and_then(|()| self.marker.sync_all());
        noted.map_err(io_error(&self.dir))?;
        write()
    }

    /// Removes what an interrupted restore has written.
    pub(super) fn remove_earlier_attempt(&self) -> Result<(), RestoreError> {
        let mut names = WRITTEN_BY_RESTORE.iter();
        names.try_for_each(|name| remove(&self.dir.join(name)))
    }

    /// Removes the marker. Returns the key files that were created.
    pub(super) fn finish(self) -> Result<Vec<PathBuf>, RestoreError> {
        let path = self.dir.join(RESTORE_MARKER);
        let mut lines = Vec::new();
        let read = File::open(&path).and_then(|mut file| file.read_to_end(&mut lines));
        read.map_err(io_error(&path))?;
        let mut made = Vec::new();
        for line in lines.split(|byte| *byte == b'\n') {
            let key = PathBuf::from(OsStr::from_bytes(line));
            if !line.is_empty() && !made.contains(&key) {
                made.push(key);
            }
        }
        // Everything else in the directory must be durable before the marker is gone.
        sync_parent(&path)?;
        remove(&path)?;
        sync_parent(&path)?;
        Ok(made)
    }
}

/// Checks that `dir` is missing, empty or left by an unfinished restore.
pub(super) fn check_available(dir: &Path) -> Result<(), RestoreError> {
    let entries = match fs::read_dir(dir) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        entries => entries.map_err(io_error(dir))?,
    };
    let names = entries.map(|entry| Ok(entry?.file_name()));
    let names: Vec<_> = names.collect::<io::Result<_>>().map_err(io_error(dir))?;
    let is_marked = names.iter().any(|name| name == RESTORE_MARKER);
    let is_expected = |name: &str| {
        // A file system of its own begins with `lost+found`.
        ["lost+found", RESTORE_MARKER].contains(&name)
            || is_marked
                && WRITTEN_BY_RESTORE.contains(&AtomicFile::final_name(name).unwrap_or(name))
    };
    let mut names = names.iter();
    match names.all(|name| name.to_str().is_some_and(is_expected)) {
        true => Ok(()),
        false => Err(RestoreError::NotEmpty(dir.to_owned())),
    }
}

/// Removes a file or a directory tree, if it exists.
fn remove(path: &Path) -> Result<(), RestoreError> {
    let removed = match fs::symlink_metadata(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        Err(error) => Err(error),
        Ok(found) if found.is_dir() => fs::remove_dir_all(path),
        Ok(_) => fs::remove_file(path),
    };
    removed.map_err(io_error(path))
}

fn sync_parent(path: &Path) -> Result<(), RestoreError> {
    kms_os::file::sync_parent(path).map_err(io_error(path))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_files_of_an_unfinished_restore_are_replaced() {
        let dir = tempfile::tempdir().unwrap();
        let dir = dir.path();
        let first = UnfinishedRestore::begin(dir).unwrap();
        let second = UnfinishedRestore::begin(dir);
        assert!(matches!(second, Err(RestoreError::InProgress(_))));
        fs::create_dir(dir.join("snapshots")).unwrap();
        let _interrupted = AtomicFile::new(&dir.join("node.json")).unwrap();
        check_available(dir).unwrap();
        // A release that does not know the marker has run a node here.
        fs::create_dir(dir.join("audit")).unwrap();
        assert!(matches!(
            check_available(dir),
            Err(RestoreError::NotEmpty(_))
        ));
        fs::remove_dir(dir.join("audit")).unwrap();
        first.finish().unwrap();
        assert!(matches!(
            check_available(dir),
            Err(RestoreError::NotEmpty(_))
        ));
    }
}
