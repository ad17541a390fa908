//! A part of a transparency log on disk: what the tree was before it, and a hash for each of its
//! records. Lies beside each full audit file, and where nodes of other Regions remember them.
//!
//! ```text
//!   "meridian tree 1\n"  size:8  peaks:32 each, as many as `size` has ones  leaves:32 each
//! ```
//!
//! Says nothing that has to be believed: whoever reads it holds it against a signed root.

use kms_tlog::{Frontier, Hash};
use std::{
    fs::File,
    io::{self, Read, Seek},
    ops::Range,
    path::Path,
};

const MAGIC: &[u8; 16] = b"meridian tree 1\n";
const HEAD_BYTES: u64 = MAGIC.len() as u64 + 8;

/// Some records that follow each other.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct TreePart {
    /// Before the first of them.
    pub(crate) before: Frontier,
    /// One for each record.
    pub(crate) leaves: Vec<Hash>,
}

impl TreePart {
    /// After the last of them.
    pub(crate) fn after(&self) -> Frontier {
        let mut after = self.before.clone();
        after.extend(self.leaves.iter().copied());
        after
    }

    /// Writes all of it to a new file, durably, in place of one of this name.
    pub(crate) fn write(&self, path: &Path) -> io::Result<()> {
        let head = self.before.size().to_be_bytes();
        let hashes = self.before.peaks().iter().chain(&self.leaves).flatten();
        let bytes: Vec<u8> = MAGIC.iter().chain(&head).chain(hashes).copied().collect();
        kms_os::file::replace(path, &bytes)
    }

    /// What is there in whole hashes; a torn one at the end was never answered for.
    pub(crate) fn read(path: &Path) -> io::Result<Self> {
        Self::read_file(&File::open(path)?)
    }

    pub(crate) fn read_file(mut file: &File) -> io::Result<Self> {
        file.rewind()?;
        let size = read_size(&mut file)?;
        let bytes = file.metadata()?.len().saturating_sub(HEAD_BYTES);
        let mut leaves = vec![Hash::default(); bytes as usize / size_of::<Hash>()];
        file.read_exact(leaves.as_flattened_mut())?;
        let peaks = leaves.drain(..leaves.len().min(size.count_ones() as usize));
        let before = Frontier::new(size, peaks.collect());
        Ok(Self {
            before: before.ok_or(io::ErrorKind::InvalidData)?,
            leaves,
        })
    }

    /// Which records of the log a file has hashes of, from 0, without reading these.
    pub(crate) fn read_range(path: &Path) -> io::Result<Range<u64>> {
        let mut file = File::open(path)?;
        let size = read_size(&mut file)?;
        let hashes = file.metadata()?.len().saturating_sub(HEAD_BYTES) / size_of::<Hash>() as u64;
        let leaves = hashes.checked_sub(size.count_ones().into());
        let end = leaves.and_then(|leaves| size.checked_add(leaves));
        Ok(size..end.ok_or(io::ErrorKind::InvalidData)?)
    }
}

fn read_size(file: &mut impl Read) -> io::Result<u64> {
    let mut head = [0; HEAD_BYTES as usize];
    file.read_exact(&mut head)?;
    let size = head.strip_prefix(MAGIC).and_then(<[u8]>::first_chunk);
    Ok(u64::from_be_bytes(*size.ok_or(io::ErrorKind::InvalidData)?))
}

#[cfg(test)]
mod tests {
    use super::*;
    use kms_tlog::leaf;
    use std::fs;

    fn part(before: u8, records: u8) -> TreePart {
        let leaves = |numbers: Range<u8>| numbers.map(|n| leaf(&[n])).collect();
        let start = TreePart {
            before: Frontier::default(),
            leaves: leaves(0..before),
        };
        TreePart {
            before: start.after(),
            leaves: leaves(before..before + records),
        }
    }

    #[test]
    fn parts_are_read_as_they_were_written() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("x.tree");
        for (before, records) in [(0, 0), (0, 3), (7, 1), (8, 20), (100, 100)] {
            let part = part(before, records);
            part.write(&path).unwrap();
            assert_eq!(TreePart::read(&path).unwrap(), part);
            assert_eq!(part.after(), self::part(0, before + records).after());
        }
        assert_eq!(fs::read_dir(directory.path()).unwrap().count(), 1);
    }

    #[test]
    fn a_torn_end_costs_the_last_record_and_a_torn_head_the_file() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("x.tree");
        let whole = part(3, 4);
        whole.write(&path).unwrap();
        let bytes = fs::read(&path).unwrap();
        for cut in 0..bytes.len() {
            fs::write(&path, &bytes[..cut]).unwrap();
            let head = MAGIC.len() + 8 + 2 * 32;
            match TreePart::read(&path) {
                Ok(read) => {
                    assert_eq!(read.before, whole.before);
                    assert_eq!(read.leaves, whole.leaves[..(cut - head) / 32]);
                    assert_eq!(TreePart::read_range(&path).unwrap(), 3..read.after().size());
                }
                Err(_) => assert!(cut < head && TreePart::read_range(&path).is_err(), "{cut}"),
            }
        }
    }
}
