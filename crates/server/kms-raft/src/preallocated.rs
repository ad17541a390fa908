//! A file whose blocks are written before they are needed, so that most barriers write nothing but
//! data (docs/adr/0002-storage.md).

use crate::disk::{DiskFile, is_full};
use kms_os::write_monitor::{WriteFault, check_linked};
use std::fs::File;
use std::io;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};

/// Written with zeros: blocks that are only reserved cost a barrier as much as new ones. One at a
/// time, since a larger write gets a larger page of the kernel's cache, which each barrier walks.
const ZEROS: [u8; 4096] = [0; 4096];
/// How far the zeros go beyond a write that has used them up.
const AHEAD_BYTES: u64 = 256 << 10;

pub(crate) struct Preallocated {
    file: File,
    path: PathBuf,
    inode: u64,
    /// Where the next write goes.
    end_bytes: u64,
    /// Where the zeros end.
    allocated_bytes: u64,
}

impl Preallocated {
    /// Goes on behind all that the file has.
    pub(crate) fn open(path: &Path) -> io::Result<Self> {
        let file = File::options().write(true).open(path)?;
        let metadata = file.metadata()?;
        let end_bytes = metadata.len();
        Ok(Self {
            file,
            path: path.to_owned(),
            inode: metadata.ino(),
            end_bytes,
            allocated_bytes: end_bytes,
        })
    }

    fn allocate(&mut self) -> io::Result<()> {
        self.allocated_bytes = self.end_bytes;
        while self.allocated_bytes < self.end_bytes + AHEAD_BYTES {
            self.file.write_all_at(&ZEROS, self.allocated_bytes)?;
            self.allocated_bytes += ZEROS.len() as u64;
        }
        Ok(())
    }
}

impl DiskFile for Preallocated {
    fn append(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.file.write_all_at(bytes, self.end_bytes)?;
        self.end_bytes += bytes.len() as u64;
        if self.end_bytes <= self.allocated_bytes {
            return Ok(());
        }
        match self.allocate() {
            // What was asked for is written.
            Err(error) if is_full(&error) => Ok(()),
            allocated => allocated,
        }
    }

    fn sync(&mut self) -> io::Result<()> {
        self.file.sync()
    }

    fn check_linked(&self) -> Option<WriteFault> {
        check_linked(&self.path, self.inode)
    }

    fn cut(&mut self, len_bytes: u64) -> io::Result<()> {
        self.end_bytes = len_bytes;
        self.allocated_bytes = len_bytes;
        self.file.cut(len_bytes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;

    #[test]
    fn the_length_changes_only_when_the_zeros_are_used_up() {
        let made = tempfile::NamedTempFile::new().unwrap();
        fs::write(&made, "a").unwrap();
        let length = || fs::metadata(&made).unwrap().len();
        let mut file = Preallocated::open(made.path()).unwrap();
        file.append(b"b").unwrap();
        assert_eq!(length(), 2 + AHEAD_BYTES);
        file.append(&vec![b'c'; AHEAD_BYTES as usize]).unwrap();
        assert_eq!(length(), 2 + AHEAD_BYTES);
        file.append(b"d").unwrap();
        assert_eq!(length(), 3 + 2 * AHEAD_BYTES);
        file.cut(3).unwrap();
        file.append(b"e").unwrap();
        let written = [b"abce".as_slice(), &vec![0; AHEAD_BYTES as usize]].concat();
        assert!(fs::read(&made).unwrap() == written);
    }
}
