//! Writes files atomically and durably: after a crash or a power cut, a path has its earlier
//! content or all of the new content.

use kms_types::Entropy;
use rustix::{
    fs::{CWD, RenameFlags, renameat_with},
    io::Errno,
};
use std::{
    fs::{self, File, TryLockError},
    io::{self, Write},
    os::unix::fs::{MetadataExt, OpenOptionsExt, fchown},
    path::{Path, PathBuf},
};

use crate::system::OsEntropy;

const PRIVATE_MODE: u32 = 0o600;
/// Leaves room for the suffix of a temporary name within the 255 bytes of a file name.
const MAX_STEM_BYTES: usize = 200;

/// A file that gets its name only when it is complete and on the disk.
///
/// It is written under a hidden name beside its path, and is removed if it is dropped before
/// [`AtomicFile::replace`] or [`AtomicFile::create`].
#[derive(Debug)]
pub struct AtomicFile {
    file: File,
    temporary: PathBuf,
    path: PathBuf,
}

impl AtomicFile {
    /// Begins a file that only its owner can read.
    pub fn new(path: &Path) -> io::Result<Self> {
        Self::with_mode(path, PRIVATE_MODE)
    }

    fn with_mode(path: &Path, mode: u32) -> io::Result<Self> {
        let name = path
            .file_name()
            .ok_or(io::ErrorKind::InvalidInput)?
            .to_string_lossy();
        let stem = name
            .get(..name.floor_char_boundary(MAX_STEM_BYTES))
            .unwrap_or_default();
        remove_abandoned(parent(path), stem)?;
        let entropy: &mut dyn Entropy = &mut OsEntropy;
        let suffix = u64::from_le_bytes(entropy.array());
        let temporary = parent(path).join(format!(".{stem}.partial-{suffix}"));
        let file = File::options()
            .write(true)
            .create_new(true)
            .mode(mode)
            .open(&temporary)?;
        // Without locks, a concurrent writer of this path may remove the file. Then this write
        // fails, and nothing is lost.
        let _ = file.try_lock();
        Ok(Self {
            file,
            temporary,
            path: path.to_owned(),
        })
    }

    /// Returns the file to write to.
    pub fn file(&self) -> &File {
        &self.file
    }

    /// Returns the hidden name, under which the content can be checked before it is published.
    pub fn temporary_path(&self) -> &Path {
        &self.temporary
    }

    /// Returns the name that a temporary file would have got, or `None` for any other file name.
    pub fn final_name(temporary: &str) -> Option<&str> {
        let (stem, suffix) = temporary.strip_prefix('.')?.rsplit_once(".partial-")?;
        suffix.parse::<u64>().is_ok().then_some(stem)
    }

    /// Publishes the file in place of whatever has its name.
    pub fn replace(self) -> io::Result<()> {
        self.file.sync_all()?;
        rename(&self.temporary, &self.path)
    }

    /// Publishes the file. Fails with [`io::ErrorKind::AlreadyExists`] if its name is taken.
    pub fn create(self) -> io::Result<()> {
        self.file.sync_all()?;
        rename_new(&self.temporary, &self.path)
    }

    fn with_content(self, bytes: &[u8]) -> io::Result<Self> {
        (&self.file).write_all(bytes).map(|()| self)
    }
}

impl Drop for AtomicFile {
    fn drop(&mut self) {
        // After a rename there is nothing to remove. The next writer removes a file that stays.
        let _ = fs::remove_file(&self.temporary);
    }
}

/// Creates a private file. Fails with [`io::ErrorKind::AlreadyExists`] instead of overwriting one.
pub fn create(path: &Path, bytes: &[u8]) -> io::Result<()> {
    AtomicFile::new(path)?.with_content(bytes)?.create()
}

/// Creates a private file, or replaces whatever has its name.
pub fn replace(path: &Path, bytes: &[u8]) -> io::Result<()> {
    AtomicFile::new(path)?.with_content(bytes)?.replace()
}

/// Replaces the content of an existing file. A symbolic link is followed, and the file keeps its
/// owner and mode, so that an administrator can update a file that belongs to a service.
pub fn update(path: &Path, bytes: &[u8]) -> io::Result<()> {
    let path = fs::canonicalize(path)?;
    let before = fs::metadata(&path)?;
    let new = AtomicFile::new(&path)?.with_content(bytes)?;
    match fchown(new.file(), Some(before.uid()), Some(before.gid())) {
        Ok(()) => new.file().set_permissions(before.permissions())?,
        // The owner is not in the file's group. The mode stays private, because the group differs.
        Err(_) if new.file().metadata()?.uid() == before.uid() => {}
        Err(error) => return Err(error),
    }
    new.replace()
}

/// Writes content that is no secret to a path that a user has named. A new file gets the default
/// mode, an existing one is updated, and a pipe or a device is written to directly.
pub fn write_output(path: &Path, bytes: &[u8]) -> io::Result<()> {
    match fs::metadata(path) {
        Ok(_) if is_stream(path) => fs::write(path, bytes),
        Ok(_) => update(path, bytes),
        Err(_) => AtomicFile::with_mode(path, 0o666)?
            .with_content(bytes)?
            .replace(),
    }
}

/// Returns whether a rename must not replace `path`: it is not a regular file, or it stands for a
/// file descriptor, like `/dev/stdout`.
pub fn is_stream(path: &Path) -> bool {
    let is_descriptor = ["/dev", "/dev/fd", "/proc/self/fd"]
        .map(Path::new)
        .contains(&parent(path));
    fs::metadata(path).is_ok_and(|target| !target.is_file() || is_descriptor && path.is_symlink())
}

/// Renames a file whose content is on the disk, and makes the new name durable.
pub fn rename(from: &Path, to: &Path) -> io::Result<()> {
    fs::rename(from, to)?;
    sync_parent(to)
}

/// Like [`rename`], but fails with [`io::ErrorKind::AlreadyExists`] if `to` is taken.
pub fn rename_new(from: &Path, to: &Path) -> io::Result<()> {
    match renameat_with(CWD, from, CWD, to, RenameFlags::NOREPLACE) {
        // Network file systems lack the flag, and a hard link never overwrites either.
        Err(Errno::INVAL | Errno::NOSYS | Errno::NOTSUP) => match fs::hard_link(from, to) {
            Ok(()) => fs::remove_file(from)?,
            Err(_) if to.symlink_metadata().is_ok() => {
                return Err(io::ErrorKind::AlreadyExists.into());
            }
            // Without hard links, the check and the rename are two steps.
            Err(_) => fs::rename(from, to)?,
        },
        renamed => renamed?,
    }
    sync_parent(to)
}

/// Removes a file durably. A missing file is not an error.
pub fn remove(path: &Path) -> io::Result<()> {
    match fs::remove_file(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed.and_then(|()| sync_parent(path)),
    }
}

/// Syncs the directory that contains `path`, which makes a new or removed name durable.
pub fn sync_parent(path: &Path) -> io::Result<()> {
    sync(parent(path))
}

/// Syncs a file or a directory.
pub fn sync(path: &Path) -> io::Result<()> {
    File::open(path)?.sync_all()
}

pub(super) fn parent(path: &Path) -> &Path {
    let parent = path.parent().filter(|it| !it.as_os_str().is_empty());
    parent.unwrap_or(Path::new("."))
}

/// Removes the temporary files that killed processes have left, because they may hold keys. A
/// writer that is still running holds a lock on its file.
fn remove_abandoned(directory: &Path, stem: &str) -> io::Result<()> {
    let is_unlocked = |file: File| !matches!(file.try_lock_shared(), Err(TryLockError::WouldBlock));
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        if entry.file_name().to_str().and_then(AtomicFile::final_name) == Some(stem)
            && entry.file_type().is_ok_and(|kind| kind.is_file())
            && File::open(entry.path()).is_ok_and(is_unlocked)
        {
            remove(&entry.path())?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::symlink;

    #[test]
    fn create_never_overwrites_and_leaves_no_temporary_file() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("key");
        fs::write(dir.path().join(format!(".key.partial-{}", i32::MAX)), "old").unwrap();
        create(&path, b"first").unwrap();
        let refused = create(&path, b"second").unwrap_err();
        assert_eq!(refused.kind(), io::ErrorKind::AlreadyExists);
        assert_eq!(fs::read(&path).unwrap(), b"first");
        assert_eq!(fs::metadata(&path).unwrap().mode() & 0o777, 0o600);
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 1);
    }

    #[test]
    fn update_writes_through_a_link() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("key");
        let link = dir.path().join("link");
        create(&path, b"first").unwrap();
        symlink(&path, &link).unwrap();
        update(&link, b"second").unwrap();
        assert!(link.is_symlink());
        assert_eq!(fs::read(&path).unwrap(), b"second");
    }

    #[test]
    fn two_writers_of_one_path_do_not_disturb_each_other() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("n".repeat(255));
        let slow = AtomicFile::new(&path)
            .unwrap()
            .with_content(b"slow")
            .unwrap();
        let dropped = AtomicFile::new(&path).unwrap();
        replace(&path, b"fast").unwrap();
        slow.replace().unwrap();
        drop(dropped);
        assert_eq!(fs::read(&path).unwrap(), b"slow");
        assert_eq!(fs::read_dir(&dir).unwrap().count(), 1);
    }
}
