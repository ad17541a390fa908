//! The file operations of a node's storage, behind traits: tests fail each of them, the simulation
//! delays them and forgets what no fsync covered.
//!
//! Deliberately absent: what the files mean.

use crate::preallocated::Preallocated;
use kms_os::write_monitor::WriteFault;
use std::any::Any;
use std::error::Error;
use std::fs::{DirBuilder, File, OpenOptions, TryLockError};
use std::io::{self, Read, Write};
use std::os::unix::fs::{DirBuilderExt, FileExt, OpenOptionsExt};
use std::path::Path;
use std::sync::Arc;

/// Kept while a directory is in use; dropping the last clone frees it.
pub type DirLock = Arc<dyn Any + Send + Sync>;

/// Where a node keeps its files.
pub trait Disk: Send + Sync {
    /// Creates a directory and its parents, where they are missing.
    fn create_dir(&self, dir: &Path) -> io::Result<()>;
    /// The names in a directory, in any order.
    fn list(&self, dir: &Path) -> io::Result<Vec<String>>;
    /// Creates an empty file, replacing any.
    fn create(&self, path: &Path) -> io::Result<Box<dyn DiskFile>>;
    /// Opens a file for appending.
    fn open(&self, path: &Path) -> io::Result<Box<dyn DiskFile>>;
    /// The same for a file with many small barriers. Until it is cut, zeros may follow its end.
    fn open_preallocated(&self, path: &Path) -> io::Result<Box<dyn DiskFile>> {
        self.open(path)
    }
    /// Opens a file for reading.
    fn read(&self, path: &Path) -> io::Result<Box<dyn DiskRead>>;
    /// Renames within one directory.
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()>;
    /// Removes a file.
    fn remove(&self, path: &Path) -> io::Result<()>;
    /// Makes creations, renames and removals durable.
    fn sync_dir(&self, dir: &Path) -> io::Result<()>;
    /// Locks a directory by the file `path` in it; `None` when somebody else has it.
    fn lock(&self, path: &Path) -> io::Result<Option<DirLock>>;
    /// How much can still be written into a directory.
    fn free_bytes(&self, dir: &Path) -> io::Result<u64>;
}

/// A file that only grows, except where it is cut.
pub trait DiskFile: Send {
    /// Writes all bytes at the end.
    fn append(&mut self, bytes: &[u8]) -> io::Result<()>;
    /// Returns once everything written is on the medium.
    fn sync(&mut self) -> io::Result<()>;
    /// Cuts the file, durably.
    fn cut(&mut self, len_bytes: u64) -> io::Result<()>;
    /// Checks that a restart would find this file. Only files that stay open need to.
    fn check_linked(&self) -> Option<WriteFault> {
        None
    }
}

/// A file to read.
pub trait DiskRead: Send {
    /// Its length.
    fn len_bytes(&self) -> io::Result<u64>;
    /// Reads some bytes from an offset; zero at the end.
    fn read_at(&self, bytes: &mut [u8], offset_bytes: u64) -> io::Result<usize>;
}

/// True when a write was refused for want of room, and would succeed once there is some.
pub fn is_full(error: &io::Error) -> bool {
    use io::ErrorKind::{FileTooLarge, QuotaExceeded, StorageFull};
    matches!(error.kind(), StorageFull | QuotaExceeded | FileTooLarge)
}

/// The same for an error with causes.
pub fn lacks_room(error: &(dyn Error + 'static)) -> bool {
    let mut cause = Some(error);
    while let Some(error) = cause {
        if error.downcast_ref::<io::Error>().is_some_and(is_full) {
            return true;
        }
        cause = error.source();
    }
    false
}

/// Reads the first kilobyte of a text file; returns `None` if the file does not exist.
pub(crate) fn read_small(disk: &dyn Disk, path: &Path) -> io::Result<Option<String>> {
    let file = match Reader::open(disk, path) {
        Ok(file) => file,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(error),
    };
    let mut text = String::new();
    file.take(1024).read_to_string(&mut text)?;
    Ok(Some(text))
}

/// Replaces a small file atomically and durably.
pub(crate) fn replace_file(disk: &dyn Disk, dir: &Path, name: &str, text: &str) -> io::Result<()> {
    let temporary = dir.join(format!("{name}.part"));
    let mut file = disk.create(&temporary)?;
    file.append(text.as_bytes())?;
    file.sync()?;
    disk.rename(&temporary, &dir.join(name))?;
    disk.sync_dir(dir)
}

/// Reads a file from its start.
pub(crate) struct Reader {
    file: Box<dyn DiskRead>,
    offset_bytes: u64,
}

impl Reader {
    pub(crate) fn open(disk: &dyn Disk, path: &Path) -> io::Result<Self> {
        Ok(Self {
            file: disk.read(path)?,
            offset_bytes: 0,
        })
    }

    pub(crate) fn len_bytes(&self) -> io::Result<u64> {
        self.file.len_bytes()
    }
}

impl Read for Reader {
    fn read(&mut self, bytes: &mut [u8]) -> io::Result<usize> {
        let read = self.file.read_at(bytes, self.offset_bytes)?;
        self.offset_bytes += read as u64;
        Ok(read)
    }
}

/// Writes to the end of a file.
pub(crate) struct Appender<'a>(pub(crate) &'a mut dyn DiskFile);

impl Write for Appender<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.append(bytes)?;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Reads exactly as many bytes as fit.
pub(crate) fn read_exact_at(
    file: &dyn DiskRead,
    mut bytes: &mut [u8],
    mut offset_bytes: u64,
) -> io::Result<()> {
    while !bytes.is_empty() {
        let read = file.read_at(bytes, offset_bytes)?;
        offset_bytes += read as u64;
        bytes = bytes
            .get_mut(read..)
            .filter(|_| read > 0)
            .ok_or(io::ErrorKind::UnexpectedEof)?;
    }
    Ok(())
}

/// The real thing.
pub(crate) struct RealDisk;

impl Disk for RealDisk {
    fn create_dir(&self, dir: &Path) -> io::Result<()> {
        DirBuilder::new().recursive(true).mode(0o700).create(dir)
    }

    fn list(&self, dir: &Path) -> io::Result<Vec<String>> {
        // A name that is not text is none of ours.
        let names = std::fs::read_dir(dir)?.map(|entry| Ok(entry?.file_name().into_string().ok()));
        names.filter_map(Result::transpose).collect()
    }

    fn create(&self, path: &Path) -> io::Result<Box<dyn DiskFile>> {
        // Opened again for appending: after `cut` the next write has to go to the new end.
        private().truncate(true).open(path)?;
        self.open(path)
    }

    fn open(&self, path: &Path) -> io::Result<Box<dyn DiskFile>> {
        Ok(Box::new(File::options().append(true).open(path)?))
    }

    fn open_preallocated(&self, path: &Path) -> io::Result<Box<dyn DiskFile>> {
        Ok(Box::new(Preallocated::open(path)?))
    }

    fn read(&self, path: &Path) -> io::Result<Box<dyn DiskRead>> {
        Ok(Box::new(File::open(path)?))
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        std::fs::rename(from, to)
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        std::fs::remove_file(path)
    }

    fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        File::open(dir)?.sync_all()
    }

    fn lock(&self, path: &Path) -> io::Result<Option<DirLock>> {
        let file = private().truncate(false).open(path)?;
        match file.try_lock() {
            // The operating system frees the lock with the file, also when the process is killed.
            Ok(()) => Ok(Some(Arc::new(file))),
            Err(TryLockError::WouldBlock) => Ok(None),
            Err(TryLockError::Error(error)) => Err(error),
        }
    }

    fn free_bytes(&self, dir: &Path) -> io::Result<u64> {
        let found = rustix::fs::statvfs(dir)?;
        // What is kept for root is not for us.
        Ok(found.f_bavail.saturating_mul(found.f_frsize))
    }
}

/// A new file that only its owner may read: entries name keys, callers and policies.
fn private() -> OpenOptions {
    let mut options = File::options();
    options.create(true).write(true).mode(0o600);
    options
}

impl DiskFile for File {
    fn append(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.write_all(bytes)
    }

    fn sync(&mut self) -> io::Result<()> {
        // fdatasync: it covers the new length, and leaves out the times of the file, which nobody
        // needs.
        self.sync_data()
    }

    fn cut(&mut self, len_bytes: u64) -> io::Result<()> {
        self.set_len(len_bytes)?;
        self.sync_all()
    }
}

impl DiskRead for File {
    fn len_bytes(&self) -> io::Result<u64> {
        Ok(self.metadata()?.len())
    }

    fn read_at(&self, bytes: &mut [u8], offset_bytes: u64) -> io::Result<usize> {
        FileExt::read_at(self, bytes, offset_bytes)
    }
}
