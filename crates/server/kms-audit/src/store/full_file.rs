//! Audit files that are full: how they are stored, how long they stay, and which records go with
//! them.
//!
//! Each is known by the path that it got when it was full, also once it is compressed.

use kms_os::file::{AtomicFile, has_same_bytes};
use rustix::io::Errno;
use std::{
    fs::{self, File},
    io::{self, BufRead, BufReader, Read, Seek, Write},
    ops::Range,
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
};

use crate::store::{
    compressed::{Decompressor, compress},
    disk::has_room,
    listing::{files_of_records, if_there},
    record_tree::TREE,
    tree_file::TreePart,
};

/// No file has more: it is closed at 64 MiB, and one batch may still come.
pub const MOST_FILE_BYTES: u64 = 128 << 20;
/// What the name of an index ends with.
pub(crate) const INDEX: &str = "index";
/// What the name of a file of records ends with.
pub(crate) const PLAIN: &str = "jsonl";
/// The same once it is compressed.
pub(crate) const COMPRESSED: &str = "jsonl.zst";
/// The extension of a copy until it is complete.
pub(crate) const PART: &str = "part";
/// The extension of a compressed file that an earlier release did not finish.
const UNFINISHED: &str = "jsonl.zst-new";
/// All that lies on the disk for the sake of one file. The records last: without them nobody would
/// find the rest again.
const ENDINGS: [&str; 5] = [INDEX, TREE, UNFINISHED, PLAIN, COMPRESSED];
/// A file of a log whose records never change any more.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct FullFile {
    pub(crate) path: PathBuf,
    /// Free space that nothing takes which is made of it.
    pub(crate) reserve_bytes: u64,
}

/// The lines of a file, however they are stored.
pub trait Lines: Read + Seek + Send {}
impl<T: Read + Seek + Send> Lines for T {}

/// Oldest first: their names have the time of their first record.
pub(crate) fn full_files(directory: &Path, stem: &str) -> io::Result<Vec<PathBuf>> {
    let start = format!("{stem}-");
    let mut found = files_of_records(directory)?;
    found.retain(|path| name_of(path).starts_with(&start));
    Ok(found)
}

/// What the names of a file of records have in common; none for any other file.
pub(crate) fn stem_of(name: &str) -> Option<&str> {
    let stem = [PLAIN, COMPRESSED]
        .iter()
        .find_map(|ending| name.strip_suffix(ending)?.strip_suffix('.'));
    stem.filter(|stem| stem.starts_with("audit-"))
}

fn name_of(path: &Path) -> &str {
    let name = path.file_name().and_then(|name| name.to_str());
    name.unwrap_or_default()
}

/// True if the file is there, compressed or not.
pub(crate) fn exists(path: &Path) -> bool {
    path.exists() || path.with_extension(COMPRESSED).exists()
}

/// The form that is read.
pub(crate) fn stored_path(path: &Path) -> PathBuf {
    let compressed = path.with_extension(COMPRESSED);
    match open_compressed(&compressed).is_ok() || !path.exists() {
        true => compressed,
        false => path.to_owned(),
    }
}

/// Which records of the log a full file had when it was closed.
pub(crate) fn records_of(path: &Path) -> Option<Range<u64>> {
    TreePart::read_range(&path.with_extension(TREE)).ok()
}

/// When it was last written, moved or put in another one's place, in either form.
pub(crate) fn changed_at(path: &Path) -> Option<(i64, i64)> {
    let forms = [PLAIN, COMPRESSED].map(|ending| inode_changed_at(&path.with_extension(ending)));
    forms.into_iter().max()?
}

/// Seconds and nanoseconds; a copy does not keep it.
pub(crate) fn inode_changed_at(path: &Path) -> Option<(i64, i64)> {
    let file = fs::metadata(path).ok()?;
    Some((file.ctime(), file.ctime_nsec()))
}

/// Opens a file of records, compressed or not.
pub(crate) fn open(path: &Path) -> io::Result<Box<dyn Lines>> {
    // In this order: the plain file goes only when the other one is there.
    let plain = File::open(path);
    // Where there are both, somebody may be unpacking it.
    match (open_compressed(&path.with_extension(COMPRESSED)), plain) {
        (Ok(compressed), _) => Ok(Box::new(compressed)),
        (Err(error), Err(absent)) if absent.kind() == io::ErrorKind::NotFound => Err(error),
        (Err(_), plain) => Ok(Box::new(plain?)),
    }
}

/// Each line of a file of records, without its end.
pub(crate) fn each_line(
    path: &Path,
) -> io::Result<impl Iterator<Item = io::Result<Vec<u8>>> + use<>> {
    Ok(buffered(open(path)?).split(b'\n'))
}

/// Returns `true` if the file is stored compressed and all its checksums match.
pub(crate) fn has_valid_checksums(path: &Path) -> bool {
    let opened = open_compressed(&path.with_extension(COMPRESSED));
    opened.and_then(|mut file| file.is_whole()).unwrap_or(false)
}

pub(crate) fn buffered(lines: impl Read) -> impl BufRead {
    BufReader::with_capacity(1 << 16, lines)
}

fn open_compressed(path: &Path) -> io::Result<Decompressor> {
    Decompressor::open(File::open(path)?).map_err(|error| match error.kind() {
        io::ErrorKind::InvalidData => io::Error::other(format!(
            "`{}` is damaged at its end, or was not compressed by a node. Replace it with the copy \
             in another node's `audit-copies` directory. If there is none, save its `zstdcat` \
             output next to it as `.jsonl`, then move the damaged file away",
            path.display()
        )),
        _ => error,
    })
}

impl FullFile {
    /// Oldest first.
    pub(crate) fn all(directory: &Path, stem: &str, reserve_bytes: u64) -> io::Result<Vec<Self>> {
        let paths = full_files(directory, stem)?.into_iter();
        Ok(paths
            .map(|path| Self {
                path,
                reserve_bytes,
            })
            .collect())
    }

    /// What it was called when it was full. Records of its deletion say so.
    pub fn name(&self) -> &str {
        name_of(&self.path)
    }

    /// What it, or a copy of it, may be called.
    pub fn names(&self) -> [String; 2] {
        [PLAIN, COMPRESSED].map(|ending| name_of(&self.path.with_extension(ending)).to_owned())
    }

    /// What it is called now, and the file as it is stored: for copies.
    pub fn stored(&self) -> io::Result<(String, File)> {
        let path = stored_path(&self.path);
        Ok((name_of(&path).to_owned(), File::open(&path)?))
    }

    /// Opens its lines, whether or not it is compressed.
    pub fn open(&self) -> io::Result<Box<dyn Lines>> {
        open(&self.path)
    }

    /// Where it lies once it is compressed.
    pub fn compressed_path(&self) -> PathBuf {
        self.path.with_extension(COMPRESSED)
    }

    /// When it was last written, moved or put in another one's place; none if it is gone.
    pub(crate) fn changed_at(&self) -> Option<(i64, i64)> {
        changed_at(&self.path)
    }

    /// Reads all of it, in a twentieth of a second: true if that or a checksum fails. A plain
    /// file has no checksums.
    pub(crate) fn is_damaged(&self) -> bool {
        // Plain, deleted meanwhile, or the process has too many files open.
        let says_nothing = |error: &io::Error| {
            let number = Errno::from_io_error(error);
            matches!(number, Some(Errno::NOENT | Errno::MFILE | Errno::NFILE))
        };
        let opened = match File::open(self.compressed_path()) {
            Err(error) if says_nothing(&error) => return false,
            file => file.and_then(Decompressor::open),
        };
        !opened
            .and_then(|mut file| file.is_whole())
            .unwrap_or_default()
    }

    /// Deletes its index, so that the next query reads the file again and reports its damage.
    pub(crate) fn discard_index(&self) {
        if let Err(error) = if_there(fs::remove_file(self.path.with_extension(INDEX))) {
            tracing::warn!(%error, file = self.name(), "cannot delete the index of a damaged file");
        }
    }

    /// Which records of the log it has, from 0; none for a file of a release without a tree.
    pub fn records(&self) -> Option<Range<u64>> {
        records_of(&self.path)
    }

    /// Compresses it, unless that is done; takes a tenth of a second. Releases below feature level
    /// 4 no longer find its records then. `StorageFull` without room for both forms.
    pub fn compress(&self) -> io::Result<()> {
        // Without hashes beside it, no node has closed it: somebody may still be copying it here.
        match self.path.exists() && self.path.with_extension(TREE).exists() {
            true => self.replace_plain(),
            false => Ok(()),
        }
    }

    /// The plain file goes once the other is durable and has been read back.
    pub(crate) fn replace_plain(&self) -> io::Result<()> {
        let directory = self.path.parent().unwrap_or(Path::new("."));
        let compressed = self.compressed_path();
        // After a crash, or of somebody who has unpacked it: never written over.
        if compressed.exists() {
            check_same(&self.path, &compressed)?;
            kms_os::file::sync(&compressed)?;
            kms_os::file::sync(directory)?;
        } else {
            let content = compress(buffered(File::open(&self.path)?))?;
            if !has_room(directory, content.len() as u64, self.reserve_bytes)? {
                return Err(io::ErrorKind::StorageFull.into());
            }
            self.write_checked(&content, &compressed)?;
        }
        fs::remove_file(&self.path)
    }

    fn write_checked(&self, content: &[u8], to: &Path) -> io::Result<()> {
        if_there(fs::remove_file(self.path.with_extension(UNFINISHED)))?;
        let compressed = AtomicFile::new(to)?;
        compressed.file().write_all(content)?;
        check_same(&self.path, compressed.temporary_path())?;
        compressed.replace()
    }

    /// Deletes it with what lies beside it.
    pub fn remove(&self) -> io::Result<()> {
        let remove = |ending| match fs::remove_file(self.path.with_extension(ending)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            removed => removed,
        };
        ENDINGS.into_iter().try_for_each(remove)
    }

    /// With what lies beside it, which may be more than its compressed records.
    pub(crate) fn stored_bytes(&self) -> u64 {
        let found = ENDINGS.map(|ending| fs::metadata(self.path.with_extension(ending)));
        found.iter().flatten().map(fs::Metadata::len).sum()
    }
}

/// An error for a file that is there in both forms, with different records: a person might read the
/// one, and a check the other.
pub(crate) fn check_unambiguous(path: &Path) -> io::Result<()> {
    match check_same(path, &path.with_extension(COMPRESSED)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        checked => checked,
    }
}

fn check_same(plain: &Path, compressed: &Path) -> io::Result<()> {
    match has_same_bytes(File::open(plain)?, open_compressed(compressed)?)? {
        true => Ok(()),
        false => Err(io::Error::other(format!(
            "`{}` and `{}` contain different records: move the incorrect file out of the directory",
            compressed.display(),
            name_of(plain)
        ))),
    }
}

#[cfg(test)]
mod tests;
