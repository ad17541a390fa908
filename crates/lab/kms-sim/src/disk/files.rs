//! The files of a disk, and their names.

use super::medium::disk_full;
use super::{FileContent, FileNumber, NameChange, SimDisk};
use kms_raft::{DirLock, Disk, DiskFile, DiskRead};
use std::io;
use std::path::Path;
use std::sync::Arc;

impl Disk for SimDisk {
    /// Directories are there; what is in them is what counts.
    fn create_dir(&self, _: &Path) -> io::Result<()> {
        self.medium().operate()
    }

    fn list(&self, dir: &Path) -> io::Result<Vec<String>> {
        let medium = self.medium();
        let inside = medium
            .names
            .keys()
            .filter(|path| path.parent() == Some(dir));
        Ok(inside
            .filter_map(|path| path.file_name()?.to_str().map(str::to_owned))
            .collect())
    }

    fn create(&self, path: &Path) -> io::Result<Box<dyn DiskFile>> {
        let mut medium = self.medium();
        medium.operate()?;
        if medium.full {
            return Err(disk_full());
        }
        medium.next_file += 1;
        let number = medium.next_file;
        medium.files.insert(number, FileContent::default());
        medium.change(NameChange::Set(path.to_owned(), number));
        Ok(Box::new(SimFile {
            disk: self.clone(),
            number,
        }))
    }

    fn open(&self, path: &Path) -> io::Result<Box<dyn DiskFile>> {
        let mut medium = self.medium();
        medium.operate()?;
        Ok(Box::new(SimFile {
            disk: self.clone(),
            number: medium.number(path)?,
        }))
    }

    fn read(&self, path: &Path) -> io::Result<Box<dyn DiskRead>> {
        let medium = self.medium();
        Ok(Box::new(SimFile {
            disk: self.clone(),
            number: medium.number(path)?,
        }))
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        let mut medium = self.medium();
        medium.operate()?;
        medium.number(from)?;
        medium.change(NameChange::Rename(from.to_owned(), to.to_owned()));
        Ok(())
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        let mut medium = self.medium();
        medium.operate()?;
        medium.number(path)?;
        medium.change(NameChange::Remove(path.to_owned()));
        Ok(())
    }

    /// The journal is one for the file system, so this writes all of it.
    fn sync_dir(&self, _: &Path) -> io::Result<()> {
        let mut medium = self.medium();
        medium.operate()?;
        medium.durable_names = medium.names.clone();
        medium.journal.clear();
        Ok(())
    }

    fn free_bytes(&self, _: &Path) -> io::Result<u64> {
        Ok(if self.medium().full { 0 } else { u64::MAX })
    }

    fn lock(&self, path: &Path) -> io::Result<Option<DirLock>> {
        let mut medium = self.medium();
        medium.operate()?;
        // A lock goes with its holder, so that a process that crashed holds none.
        if medium
            .locks
            .get(path)
            .is_some_and(|lock| lock.strong_count() > 0)
        {
            return Ok(None);
        }
        let lock = Arc::new(());
        medium.locks.insert(path.to_owned(), Arc::downgrade(&lock));
        Ok(Some(lock))
    }
}

struct SimFile {
    disk: SimDisk,
    number: FileNumber,
}

impl DiskFile for SimFile {
    fn append(&mut self, bytes: &[u8]) -> io::Result<()> {
        let mut medium = self.disk.medium();
        if medium.full {
            return Err(disk_full());
        }
        // A write that the power cut interrupts has begun.
        let begun = !medium.off;
        let outcome = medium.operate();
        if begun {
            medium.file(self.number)?.bytes.extend_from_slice(bytes);
        }
        outcome
    }

    fn sync(&mut self) -> io::Result<()> {
        let mut medium = self.disk.medium();
        medium.operate()?;
        let file = medium.file(self.number)?;
        file.synced = file.bytes.len();
        Ok(())
    }

    fn cut(&mut self, len_bytes: u64) -> io::Result<()> {
        let mut medium = self.disk.medium();
        medium.operate()?;
        let file = medium.file(self.number)?;
        file.bytes
            .truncate(usize::try_from(len_bytes).unwrap_or(usize::MAX));
        // A cut is durable when it returns.
        file.synced = file.bytes.len();
        Ok(())
    }
}

impl DiskRead for SimFile {
    fn len_bytes(&self) -> io::Result<u64> {
        Ok(self.disk.medium().file(self.number)?.bytes.len() as u64)
    }

    fn read_at(&self, bytes: &mut [u8], offset_bytes: u64) -> io::Result<usize> {
        let mut medium = self.disk.medium();
        let file = medium.file(self.number)?;
        let rest = usize::try_from(offset_bytes)
            .ok()
            .and_then(|at| file.bytes.get(at..))
            .unwrap_or_default();
        let count = rest.len().min(bytes.len());
        if let (Some(to), Some(from)) = (bytes.get_mut(..count), rest.get(..count)) {
            to.copy_from_slice(from);
        }
        Ok(count)
    }
}
