//! Where the newest lines are durable until the file that they were appended to is
//! (docs/adr/0045-records-are-found-where-they-lie.md).
//!
//! A barrier behind an append also writes where the new blocks are and how long the file is. The
//! journal has its blocks and its length once and for all, and is written over from its start.
//!
//! ```text
//! journal = frame ‖ frame ‖ ... ‖ whatever was there before
//! frame   = crc (4) ‖ length (4) ‖ offset (8) ‖ log (4) ‖ lines          little endian
//! ```
//!
//! `offset` is where the lines stand in the file, `log` the CRC32C of the id of its log. `crc` is
//! the CRC32C of the rest of this frame and of all before it, so that none of an earlier round
//! passes for the next one.

use std::{
    fs::File,
    io::{self, Read},
    os::unix::fs::FileExt,
};

use super::is_full;

/// About a thousand records. The barrier of the file, after so many, has to write them all.
pub(super) const JOURNAL_BYTES: u64 = 1 << 20;
/// A larger write gets a larger page of the kernel's cache, which every barrier then walks through.
const ZEROS: [u8; 4096] = [0; 4096];

pub(super) struct Journal {
    file: File,
    log: [u8; 4],
    /// Less than [`JOURNAL_BYTES`] on a disk that had no room.
    length_bytes: u64,
    /// Where the next frame goes, and the sum of those before it.
    end_bytes: u64,
    crc: u32,
}

/// Lines that follow each other.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Journaled {
    /// Where the first of them belongs in the file, which was durable up to there.
    pub(super) offset: u64,
    pub(super) lines: Vec<u8>,
    /// They are of another log: somebody has mixed up the files of two nodes.
    pub(super) is_foreign: bool,
}

impl Journal {
    /// With what it holds, which the next frame is written over.
    pub(super) fn open(file: File, log_id: &str) -> io::Result<(Self, Option<Journaled>)> {
        let log = crc32c::crc32c(log_id.as_bytes()).to_le_bytes();
        let mut bytes = Vec::with_capacity(JOURNAL_BYTES as usize);
        (&file).take(JOURNAL_BYTES).read_to_end(&mut bytes)?;
        let journal = Self {
            file,
            log,
            length_bytes: bytes.len() as u64,
            end_bytes: 0,
            crc: 0,
        };
        Ok((journal, journaled(&bytes, log)))
    }

    /// Takes its blocks, as far as the disk has them.
    pub(super) fn allocate(&mut self) -> io::Result<()> {
        while self.length_bytes < JOURNAL_BYTES && self.write(&ZEROS, self.length_bytes)? {
            self.length_bytes = JOURNAL_BYTES.min(self.length_bytes + ZEROS.len() as u64);
        }
        self.file.sync_all()
    }

    /// True once the lines are durable here; false when there is no room for them.
    pub(super) fn append(&mut self, offset: u64, lines: &[u8]) -> io::Result<bool> {
        let Ok(length) = u32::try_from(lines.len()) else {
            return Ok(false);
        };
        let place = [&length.to_le_bytes()[..], &offset.to_le_bytes(), &self.log].concat();
        let crc = crc32c::crc32c_append(crc32c::crc32c_append(self.crc, &place), lines);
        let frame = [&crc.to_le_bytes(), place.as_slice(), lines].concat();
        let end_bytes = self.end_bytes + frame.len() as u64;
        if end_bytes > self.length_bytes || !self.write(&frame, self.end_bytes)? {
            return Ok(false);
        }
        self.file.sync_data()?;
        self.end_bytes = end_bytes;
        self.crc = crc;
        Ok(true)
    }

    /// Begins the next round. All its lines must be durable in the file.
    pub(super) fn rewind(&mut self) {
        self.end_bytes = 0;
        self.crc = 0;
    }

    /// The same, and no start finds the lines any more: the file may be another one by then.
    pub(super) fn clear(&mut self) -> io::Result<()> {
        self.rewind();
        let length = ZEROS.len().min(self.length_bytes as usize);
        let zeros = ZEROS.get(..length).unwrap_or_default();
        self.file.write_all_at(zeros, 0)?;
        self.file.sync_data()
    }

    /// False without room, which a file system that copies on write needs for old blocks, too.
    fn write(&self, bytes: &[u8], at_bytes: u64) -> io::Result<bool> {
        match self.file.write_all_at(bytes, at_bytes) {
            Ok(()) => Ok(true),
            Err(error) if is_full(&error) => Ok(false),
            Err(error) => Err(error),
        }
    }
}

/// The lines of the frames from the start, up to the first that is not whole.
fn journaled(mut bytes: &[u8], log: [u8; 4]) -> Option<Journaled> {
    let mut crc = 0;
    let mut all = next_frame(&mut bytes, &mut crc, log)?;
    while let Some(mut frame) = next_frame(&mut bytes, &mut crc, log) {
        all.lines.append(&mut frame.lines);
    }
    Some(all)
}

fn next_frame(bytes: &mut &[u8], crc: &mut u32, log: [u8; 4]) -> Option<Journaled> {
    let (stated, summed) = bytes.split_first_chunk()?;
    let (length, rest) = summed.split_first_chunk()?;
    let (offset, rest) = rest.split_first_chunk()?;
    let (written_by, rest) = rest.split_first_chunk()?;
    let (lines, rest) = rest.split_at_checked(u32::from_le_bytes(*length) as usize)?;
    *crc = crc32c::crc32c_append(*crc, summed.get(..summed.len() - rest.len())?);
    *bytes = rest;
    (*crc == u32::from_le_bytes(*stated) && !lines.is_empty()).then(|| Journaled {
        offset: u64::from_le_bytes(*offset),
        lines: lines.to_vec(),
        is_foreign: *written_by != log,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::Seek;

    fn empty() -> Journal {
        let (mut journal, found) = Journal::open(tempfile::tempfile().unwrap(), "").unwrap();
        assert_eq!(found, None);
        journal.allocate().unwrap();
        journal
    }

    fn found(journal: &Journal) -> Option<(u64, String)> {
        let mut file = journal.file.try_clone().unwrap();
        file.rewind().unwrap();
        let found = Journal::open(file, "").unwrap().1?;
        Some((found.offset, String::from_utf8(found.lines).unwrap()))
    }

    #[test]
    fn a_frame_of_an_earlier_round_does_not_follow_one_of_this() {
        let mut journal = empty();
        assert_eq!(found(&journal), None);
        assert!(journal.append(7, b"a\n").unwrap());
        assert!(journal.append(9, b"b\n").unwrap());
        assert_eq!(found(&journal), Some((7, "a\nb\n".into())));
        journal.rewind();
        assert!(journal.append(7, b"c\n").unwrap());
        assert_eq!(found(&journal), Some((7, "c\n".into())));
        journal.clear().unwrap();
        assert_eq!(found(&journal), None);
    }

    #[test]
    fn a_frame_with_any_byte_changed_ends_it() {
        let mut journal = empty();
        journal.append(0, b"a\n").unwrap();
        let second = journal.end_bytes;
        journal.append(2, b"b\n").unwrap();
        for at in second..journal.end_bytes {
            let mut byte = [0];
            journal.file.read_exact_at(&mut byte, at).unwrap();
            journal.file.write_all_at(&[!byte[0]], at).unwrap();
            assert_eq!(found(&journal), Some((0, "a\n".into())), "{at}");
            journal.file.write_all_at(&byte, at).unwrap();
        }
    }

    #[test]
    fn it_never_grows() {
        let mut journal = empty();
        let half = vec![b'a'; JOURNAL_BYTES as usize / 2];
        assert!(journal.append(0, &half).unwrap());
        assert!(!journal.append(half.len() as u64, &half).unwrap());
        assert_eq!(journal.file.metadata().unwrap().len(), JOURNAL_BYTES);
    }
}
