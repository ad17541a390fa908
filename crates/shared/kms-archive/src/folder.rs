//! Backups in a folder: written aside, read back, and only then given their names.

use kms_os::file;
use rustix::fs::statvfs;
use std::{
    fs::{self, File, OpenOptions, TryLockError},
    hash::{BuildHasher, RandomState},
    io::{self, BufReader, Write},
    os::unix::fs::OpenOptionsExt,
    path::{Path, PathBuf},
};

use crate::{ArchiveError, Content, Stored, archive::IfExists};

/// Only its owner reads a backup: it says how many keys a Region has.
const FILE_MODE: u32 = 0o600;
/// What a large disk keeps free. A node refuses calls when its own has half of that left.
const MOST_RESERVE_BYTES: u64 = 512 << 20;
/// A small disk keeps this part of itself free.
const RESERVED_PART: u64 = 4;
/// Written between two looks at the disk.
const LOOK_EVERY_BYTES: u64 = 8 << 20;
const READ_AHEAD_BYTES: usize = 1 << 20;

#[derive(Debug, Clone)]
pub(crate) struct Folder {
    dir: PathBuf,
    /// Who writes. It cleans up after earlier processes of the same name.
    writer: String,
    /// See [`crate::Archive::subordinate`].
    pub(crate) is_subordinate: bool,
}

impl Folder {
    pub(crate) fn new(dir: &Path, writer: &str) -> Self {
        Self {
            dir: dir.to_owned(),
            writer: writer.to_owned(),
            is_subordinate: false,
        }
    }

    /// Returns the location that this one is subordinate to.
    fn parent(&self) -> Option<Self> {
        let dir = self.dir.parent().filter(|_| self.is_subordinate)?;
        Some(Self::new(dir, &self.writer))
    }

    pub(crate) fn list(&self, prefix: &str) -> Result<Vec<Stored>, ArchiveError> {
        let fail = || ArchiveError::file(&self.dir);
        let mut found = Vec::new();
        if self.parent().is_some_and(|parent| parent.dir.is_dir())
            && !self.dir.try_exists().map_err(fail())?
        {
            return Ok(found);
        }
        for entry in fs::read_dir(&self.dir).map_err(fail())? {
            let entry = entry.map_err(fail())?;
            let name = entry.file_name();
            let Some(name) = name.to_str().filter(|name| name.starts_with(prefix)) else {
                continue;
            };
            let about = match fs::metadata(entry.path()) {
                // It was removed after the folder was read.
                Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
                about => about.map_err(ArchiveError::file(entry.path()))?,
            };
            if about.is_file() {
                found.push(Stored {
                    name: name.to_owned(),
                    bytes: about.len(),
                });
            }
        }
        Ok(found)
    }

    pub(crate) fn keep(
        &self,
        name: &str,
        content: &mut impl Content,
        if_exists: IfExists,
    ) -> Result<u64, ArchiveError> {
        // Never with its parents, which may be a volume that is not mounted.
        if self.is_subordinate && fs::create_dir(&self.dir).is_ok() {
            file::sync_parent(&self.dir).map_err(ArchiveError::file(&self.dir))?;
        }
        self.remove_abandoned_parts()?;
        // Two commands, or two deployments that share a folder, have the same writer's name.
        let unique = RandomState::new().hash_one(());
        let part = format!(".{}.{name}.{unique:016x}.part", self.writer);
        let aside = self.dir.join(part);
        let mut options = OpenOptions::new();
        let opened = options.write(true).create_new(true).mode(FILE_MODE);
        let file = opened.open(&aside).map_err(ArchiveError::file(&aside))?;
        // Without locks, another writer may remove the file. Then this backup fails, and no other.
        let _ = file.try_lock();
        let kept = self.write(&aside, &file, content).and_then(|bytes| {
            let path = self.dir.join(name);
            let named = match if_exists {
                IfExists::Replace => file::rename(&aside, &path),
                IfExists::Fail => file::rename_new(&aside, &path),
            };
            named.map_err(|source| match source.kind() {
                io::ErrorKind::AlreadyExists => ArchiveError::AlreadyExists(name.to_owned()),
                _ => ArchiveError::File { path, source },
            })?;
            Ok(bytes)
        });
        // After a failure it is half a backup.
        let _ = fs::remove_file(&aside);
        kept
    }

    /// Removes the temporary files that killed processes with this writer's name have left.
    fn remove_abandoned_parts(&self) -> Result<(), ArchiveError> {
        for stored in self.list(&format!(".{}.", self.writer))? {
            let path = self.dir.join(&stored.name);
            let is_abandoned = |file: File| {
                let locked = file.try_lock_shared();
                !matches!(locked, Err(TryLockError::WouldBlock))
            };
            // An empty file may be so new that its writer has not locked it yet.
            let is_part = stored.name.ends_with(".part") && stored.bytes > 0;
            if is_part && File::open(&path).is_ok_and(is_abandoned) {
                // A file that stays only takes space.
                let _ = fs::remove_file(path);
            }
        }
        Ok(())
    }

    fn write(
        &self,
        aside: &Path,
        file: &File,
        content: &mut impl Content,
    ) -> Result<u64, ArchiveError> {
        let file = file.try_clone().map_err(ArchiveError::file(aside))?;
        let mut out = RoomLeft::new(&self.dir, file);
        if let Some(parent) = self.parent() {
            out.parent_bytes = Some(parent.list("")?.iter().map(|file| file.bytes).sum());
        }
        let written = content.write(&mut out);
        // The backup says that it was not written; this says why.
        if out.is_full {
            return Err(ArchiveError::NoRoom {
                path: self.dir.clone(),
                reserve_bytes: out.reserve_bytes,
            });
        }
        written.map_err(ArchiveError::Content)?;
        out.file.sync_all().map_err(ArchiveError::file(aside))?;
        let input = File::open(aside).map_err(ArchiveError::file(aside))?;
        content
            .check(&mut BufReader::with_capacity(READ_AHEAD_BYTES, input))
            .map_err(ArchiveError::Content)?;
        Ok(out.written_bytes)
    }

    pub(crate) fn read(&self, name: &str) -> Result<File, ArchiveError> {
        let path = self.dir.join(name);
        File::open(&path).map_err(ArchiveError::file(path))
    }

    pub(crate) fn remove(&self, name: &str) -> Result<(), ArchiveError> {
        let path = self.dir.join(name);
        match fs::remove_file(&path) {
            // Another leader was faster.
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            removed => removed.map_err(ArchiveError::file(path)),
        }
    }
}

/// A file that ends before its disk is full: the log of a node may be on it.
struct RoomLeft {
    dir: PathBuf,
    file: File,
    written_bytes: u64,
    next_look_bytes: u64,
    reserve_bytes: u64,
    /// The size of the files that come first, in a subordinate folder.
    parent_bytes: Option<u64>,
    /// Something was refused for want of room.
    is_full: bool,
}

impl RoomLeft {
    fn new(dir: &Path, file: File) -> Self {
        Self {
            dir: dir.to_owned(),
            file,
            written_bytes: 0,
            next_look_bytes: 0,
            reserve_bytes: 0,
            parent_bytes: None,
            is_full: false,
        }
    }

    fn look(&mut self) -> io::Result<()> {
        let disk = statvfs(&self.dir)?;
        let bytes = |blocks: u64| blocks.saturating_mul(disk.f_frsize);
        self.reserve_bytes = (bytes(disk.f_blocks) / RESERVED_PART).min(MOST_RESERVE_BYTES);
        // The parent's files can still double when this folder is full.
        if let Some(parent_bytes) = self.parent_bytes {
            self.reserve_bytes = 2 * self.reserve_bytes + parent_bytes;
        }
        if bytes(disk.f_bavail) < self.reserve_bytes + LOOK_EVERY_BYTES {
            return Err(io::ErrorKind::StorageFull.into());
        }
        self.next_look_bytes = self.written_bytes + LOOK_EVERY_BYTES;
        Ok(())
    }

    fn write_some(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.written_bytes >= self.next_look_bytes {
            self.look()?;
        }
        self.file.write(bytes)
    }
}

impl Write for RoomLeft {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let written = self.write_some(bytes).inspect_err(|error| {
            let full = [io::ErrorKind::StorageFull, io::ErrorKind::QuotaExceeded];
            self.is_full |= full.contains(&error.kind());
        })?;
        self.written_bytes += written as u64;
        Ok(written)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.file.flush()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::BoxError;
    use std::io::Read;

    /// Writes some bytes, and finds what it is told to when it reads them back.
    struct Bytes {
        bytes: &'static [u8],
        breaks_off: bool,
        is_whole: bool,
    }

    impl Content for Bytes {
        fn write(&mut self, out: &mut dyn Write) -> Result<(), BoxError> {
            out.write_all(self.bytes)?;
            match self.breaks_off {
                true => Err("it breaks off".into()),
                false => Ok(()),
            }
        }

        fn check(&mut self, input: &mut dyn Read) -> Result<(), BoxError> {
            let mut read = Vec::new();
            input.read_to_end(&mut read)?;
            assert_eq!(read, self.bytes);
            match self.is_whole {
                true => Ok(()),
                false => Err("it is damaged".into()),
            }
        }
    }

    fn bytes(breaks_off: bool, is_whole: bool) -> Bytes {
        Bytes {
            bytes: b"content",
            breaks_off,
            is_whole,
        }
    }

    #[test]
    fn a_name_is_given_only_to_what_was_read_back() {
        let dir = tempfile::tempdir().unwrap();
        let folder = Folder::new(dir.path(), "node-1");
        let names = || -> Vec<String> {
            let found = folder.list("").unwrap();
            found.into_iter().map(|found| found.name).collect()
        };
        // What a process has left that was killed while it wrote.
        fs::write(dir.path().join(".node-1.part"), "half").unwrap();
        for mut refused in [bytes(true, true), bytes(false, false)] {
            assert!(
                folder
                    .keep("a.backup", &mut refused, IfExists::Fail)
                    .is_err()
            );
            assert_eq!(names(), [""; 0], "nothing is left behind");
        }
        assert_eq!(
            folder
                .keep("a.backup", &mut bytes(false, true), IfExists::Fail)
                .unwrap(),
            7
        );
        assert_eq!(names(), ["a.backup"]);
        folder.remove("a.backup").unwrap();
        folder.remove("a.backup").unwrap();
        assert_eq!(names(), [""; 0]);
    }

    #[test]
    fn the_files_of_another_writer_with_the_same_name_are_not_touched() {
        let dir = tempfile::tempdir().unwrap();
        let folder = Folder::new(dir.path(), "node-1");
        let theirs = dir.path().join("a.backup");
        fs::write(&theirs, "theirs").unwrap();
        let mut in_progress = File::create(dir.path().join(".node-1.a.backup.part")).unwrap();
        in_progress.lock().unwrap();
        in_progress.write_all(b"half").unwrap();
        File::create(dir.path().join(".node-1.not-yet-locked.part")).unwrap();
        let refused = folder.keep("a.backup", &mut bytes(false, true), IfExists::Fail);
        assert!(matches!(refused, Err(ArchiveError::AlreadyExists(_))));
        assert_eq!(fs::read(theirs).unwrap(), b"theirs");
        assert_eq!(folder.list("").unwrap().len(), 3);
    }

    #[test]
    fn a_folder_that_is_not_there_is_not_made() {
        let dir = tempfile::tempdir().unwrap();
        let folder = Folder::new(&dir.path().join("not-mounted"), "node-1");
        assert!(
            folder
                .keep("a.backup", &mut bytes(false, true), IfExists::Fail)
                .is_err()
        );
        assert!(folder.list("").is_err());
    }
}
