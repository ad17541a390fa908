//! Reads files of records as streams. A file's content decides how it is read, not its name, and
//! every file that cannot be read is reported.

use kms_os::error::explain;
use std::{
    cell::Cell,
    collections::BTreeSet,
    fs::File,
    io::{self, BufReader, Read},
    path::{Path, PathBuf},
};
use walkdir::WalkDir;

use super::{csv_export::Layout, json_export, sink::Sink, tally::Tally, text_export};
use crate::{Error, encoding};

/// CloudTrail's own limit is 1 MB.
const MOST_RECORD_BYTES: usize = 4 << 20;

/// Counts the records of these files, and of all files below these folders.
pub(crate) fn read(paths: &[PathBuf], tally: &mut Tally<'_>) -> Result<(), Error> {
    let mut seen = BTreeSet::new();
    let mut first_skipped = None;
    for root in paths {
        root.metadata().map_err(Error::file(root))?;
        for entry in WalkDir::new(root).follow_links(true).sort_by_file_name() {
            let (path, file) = match entry {
                Ok(entry) if entry.file_type().is_dir() || !seen.insert(identity(entry.path())) => {
                    continue;
                }
                // A pipe may block for ever, so it is read only if it is named.
                Ok(entry) if entry.depth() > 0 && !entry.file_type().is_file() => (
                    entry.into_path(),
                    Err(io::Error::other("it is not a regular file")),
                ),
                Ok(entry) => (entry.path().to_owned(), File::open(entry.path())),
                Err(error) => (error.path().unwrap_or(root).to_owned(), Err(error.into())),
            };
            tally.traffic.sources.total += 1;
            match file.and_then(|file| read_stream(file, tally)) {
                Ok(counted) => counted?,
                Err(source) => {
                    tally
                        .traffic
                        .sources
                        .skip(path.display().to_string(), explain(&source));
                    first_skipped.get_or_insert(Error::NoRecords { path, source });
                }
            }
        }
    }
    first_skipped
        .filter(|_| tally.is_empty())
        .map_or(Ok(()), Err)
}

/// Equal for two paths to one file, so that it counts once.
fn identity(path: &Path) -> PathBuf {
    path.canonicalize().unwrap_or_else(|_| path.to_owned())
}

/// The outer error is the stream's, the inner one the tally's.
pub(super) fn read_stream(
    stream: impl Read,
    tally: &mut Tally<'_>,
) -> io::Result<Result<(), Error>> {
    let inner = encoding::decode(stream)?;
    let format = match inner.head() {
        [] => return Err(io::Error::other("it is empty")),
        head if json_export::is_json(head) => Format::Json,
        head if text_export::is_text_output(head) => Format::Text,
        head => Format::Table(Layout::detect(head)?),
    };
    let record_bytes = &Cell::new(0);
    let text = BufReader::with_capacity(
        1 << 16,
        Bounded {
            inner,
            record_bytes,
        },
    );
    let mut sink = Sink::new(tally, record_bytes);
    let parsed = match format {
        Format::Table(layout) => layout.read(text, &mut sink),
        Format::Text => text_export::read(text, &mut sink),
        Format::Json => json_export::read(text, &mut sink),
    };
    sink.finish(parsed)
}

enum Format {
    Json,
    Text,
    Table(Layout),
}

/// Fails once too much was read for one record: a small file may unpack to any size.
struct Bounded<'a, R> {
    inner: R,
    record_bytes: &'a Cell<usize>,
}

impl<R: Read> Read for Bounded<'_, R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.record_bytes.get() > MOST_RECORD_BYTES {
            return Err(io::Error::other("a record is longer than 4 MiB"));
        }
        let length = self.inner.read(buffer)?;
        self.record_bytes.update(|bytes| bytes + length);
        Ok(length)
    }
}
