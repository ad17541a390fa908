//! Reads a log in the order in which it was written, continuing from a cursor.
//!
//! A search orders records by time, so it cannot tell a follower what is new: a record that is
//! recovered after a crash may be days old. A cursor names a file and an offset instead. Both stay
//! valid when the file is rotated, compressed or copied to another node.

mod messages;

pub use messages::{Cursor, FeedBatch, FeedEntry, FeedGap, FeedQuery, FeedRequest, TaggedKey};

use std::{
    collections::BTreeMap,
    io::{self, BufRead, Read, SeekFrom},
    path::{Path, PathBuf},
};

use crate::{
    ActiveTail, AuditLog, CopiedLog, Copies,
    search::{DISORDER_S, Facts, newest_s},
    store::{
        full_file::{self, Lines},
        listing::snapshot,
    },
};

/// A batch ends after the entry that takes it past this size.
const BATCH_BYTES: usize = 512 << 10;
/// A longer line counts as damaged, so that every batch fits into one response.
const MAX_LINE_BYTES: u64 = 1 << 20;

/// Returns the tags of the key with the given ARN.
pub type TagLookup<'a> = &'a dyn Fn(&str) -> BTreeMap<String, String>;

impl AuditLog {
    /// Reads the next durable records. May fail while the active file is being rotated.
    pub fn read_feed(&self, request: &FeedRequest, tags: TagLookup<'_>) -> io::Result<FeedBatch> {
        let first_record = self.records_in_full_files();
        let active = self.active_tail()?;
        if first_record != self.records_in_full_files() {
            return Err(io::ErrorKind::Interrupted.into());
        }
        let active = active.map(|tail| LogFile::Active { tail, first_record });
        let mut reader = FeedReader::new(self.id(), request, tags);
        reader.count_losses(self.loss_count()?);
        let mut files = Vec::new();
        // A follower that has caught up needs no listing, which may have thousands of files.
        if reader.find_cursor(active.as_slice())?.is_none() {
            let full = self.full_files()?.into_iter().map(|file| LogFile::Stored {
                path: file.path,
                reserve_bytes: file.reserve_bytes,
            });
            // The active file may have been rotated since it was opened.
            let active_name = active.as_ref().map(LogFile::name);
            files.extend(full.take_while(|file| Some(file.name()) != active_name));
        }
        files.extend(active);
        reader.read(&files)
    }
}

impl Copies {
    /// Reads the next records from the copy of another node's log.
    pub fn read_feed(
        &self,
        log: &CopiedLog,
        request: &FeedRequest,
        tags: TagLookup<'_>,
    ) -> io::Result<FeedBatch> {
        let listed = self.directory_of(log)?.map(|path| snapshot(&path));
        let listed = listed.transpose()?.into_iter().flatten();
        let mut files: Vec<_> = listed
            .map(|file| LogFile::Stored {
                path: file.path,
                reserve_bytes: self.reserve_bytes,
            })
            .collect();
        let reader = FeedReader::new(log.id.as_deref().unwrap_or_default(), request, tags);
        // A follower is usually ahead of the copy, which is written once a second.
        if let Some(cursor) = &reader.batch.cursor
            && let Some((index, file)) = find_file(&files, cursor)
            && file.open()?.1 < cursor.offset_bytes
        {
            files.drain(..=index);
            return reader.read_from(&files, None);
        }
        reader.read(&files)
    }
}

enum LogFile {
    Active { tail: ActiveTail, first_record: u64 },
    Stored { path: PathBuf, reserve_bytes: u64 },
}

impl LogFile {
    /// Returns the name without its extension, which is the same for every form of the file.
    fn name(&self) -> &str {
        let path = match self {
            Self::Active { tail, .. } => Path::new(&tail.name),
            Self::Stored { path, .. } => path,
        };
        let stem = path.file_stem().and_then(|stem| stem.to_str());
        stem.unwrap_or_default()
    }

    /// Returns the number of records that precede the file. Copies do not have that number.
    fn first_record(&self) -> Option<u64> {
        match self {
            Self::Active { first_record, .. } => Some(*first_record),
            Self::Stored { path, .. } => full_file::records_of(path).map(|range| range.start),
        }
    }

    fn ends_before(&self, time_s: u32) -> bool {
        match self {
            Self::Active { .. } => false,
            // After an error the file is read, which reports the error if it persists.
            Self::Stored {
                path,
                reserve_bytes,
            } => newest_s(path, *reserve_bytes).is_ok_and(|newest_s| newest_s < time_s),
        }
    }

    /// Returns the content and its durable length.
    fn open(&self) -> io::Result<(Box<dyn Lines>, u64)> {
        match self {
            Self::Active { tail, .. } => Ok((Box::new(tail.file.try_clone()?), tail.length_bytes)),
            Self::Stored { path, .. } => {
                let mut lines = full_file::open(path)?;
                let length_bytes = lines.seek(SeekFrom::End(0))?;
                Ok((lines, length_bytes))
            }
        }
    }

    fn lines_from(&self, offset_bytes: u64) -> io::Result<impl BufRead> {
        let (mut lines, length_bytes) = self.open()?;
        lines.seek(SeekFrom::Start(offset_bytes))?;
        let rest = lines.take(length_bytes.saturating_sub(offset_bytes));
        Ok(full_file::buffered(rest))
    }
}

fn find_file<'a>(files: &'a [LogFile], cursor: &Cursor) -> Option<(usize, &'a LogFile)> {
    let mut files = files.iter().enumerate();
    files.find(|(_, file)| file.name() == cursor.file)
}

/// Returns `None` at the end of the input, and for the incomplete last line of a copy. A line that
/// is too long is returned in pieces.
fn next_line(lines: &mut impl BufRead) -> io::Result<Option<Vec<u8>>> {
    let mut line = Vec::new();
    lines.take(MAX_LINE_BYTES).read_until(b'\n', &mut line)?;
    Ok((line.ends_with(b"\n") || line.len() as u64 == MAX_LINE_BYTES).then_some(line))
}

/// Builds one batch.
struct FeedReader<'a> {
    batch: FeedBatch,
    batch_bytes: usize,
    since_s: u32,
    /// Whether records are being skipped until the first one from `since_s` on.
    is_seeking: bool,
    losses: usize,
    tags: TagLookup<'a>,
}

impl<'a> FeedReader<'a> {
    fn new(log_id: &str, request: &FeedRequest, tags: TagLookup<'a>) -> Self {
        Self {
            batch: FeedBatch {
                log_id: log_id.to_owned(),
                cursor: request.after.clone().filter(|after| after.log_id == log_id),
                ..FeedBatch::default()
            },
            batch_bytes: 0,
            since_s: request.since_s,
            is_seeking: false,
            losses: 0,
            tags,
        }
    }

    fn count_losses(&mut self, losses: usize) {
        self.losses = losses;
        if let Some(cursor) = &mut self.batch.cursor {
            if cursor.losses < losses {
                self.batch.gaps.insert(FeedGap::MissingRecords);
            }
            cursor.losses = losses;
        }
    }

    /// Returns the index of the cursor's file, if that still has the line before the cursor.
    fn find_cursor(&self, files: &[LogFile]) -> io::Result<Option<usize>> {
        let Some(cursor) = &self.batch.cursor else {
            return Ok(None);
        };
        let Some((index, file)) = find_file(files, cursor) else {
            return Ok(None);
        };
        let start = cursor.offset_bytes.saturating_sub(cursor.line_bytes);
        let checksum = next_line(&mut file.lines_from(start)?)?.map(|line| crc32c::crc32c(&line));
        Ok((checksum == Some(cursor.line_crc32c)).then_some(index))
    }

    fn read(mut self, files: &[LogFile]) -> io::Result<FeedBatch> {
        if let Some(index) = self.find_cursor(files)? {
            let offset_bytes = self.batch.cursor.as_ref().map(|cursor| cursor.offset_bytes);
            return self.read_from(files.get(index..).unwrap_or_default(), offset_bytes);
        }
        if let Some(lost) = self.batch.cursor.take() {
            self.batch.gaps.insert(FeedGap::CursorLost);
            self.since_s = self.since_s.max(lost.time_s.saturating_sub(DISORDER_S));
        }
        self.is_seeking = true;
        let older = files
            .iter()
            .rposition(|file| file.ends_before(self.since_s));
        let first = older.map_or(0, |index| index + 1);
        self.read_from(files.get(first..).unwrap_or_default(), None)
    }

    /// Reads `files` in order, continuing the first one at `resume_at` if that is given.
    fn read_from(mut self, files: &[LogFile], mut resume_at: Option<u64>) -> io::Result<FeedBatch> {
        for file in files {
            let mut offset_bytes = resume_at.take().unwrap_or(0);
            let mut lines = file.lines_from(offset_bytes)?;
            while let Some(line) = next_line(&mut lines)? {
                if self.batch_bytes >= BATCH_BYTES {
                    self.batch.has_more = true;
                    return Ok(self.batch);
                }
                self.add_line(file, offset_bytes, &line)?;
                offset_bytes += line.len() as u64;
            }
        }
        Ok(self.batch)
    }

    fn add_line(&mut self, file: &LogFile, offset_bytes: u64, line: &[u8]) -> io::Result<()> {
        let previous = self.batch.cursor.take().unwrap_or_default();
        let number = match offset_bytes {
            0 => file.first_record(),
            _ => previous.next_record,
        };
        if previous.next_record.is_some() && number > previous.next_record {
            self.batch.gaps.insert(FeedGap::MissingRecords);
        }
        let facts = Facts::of(line);
        let time_s = facts.as_ref().and_then(Facts::time_s);
        let cursor = Cursor {
            log_id: self.batch.log_id.clone(),
            file: file.name().to_owned(),
            offset_bytes: offset_bytes + line.len() as u64,
            line_bytes: line.len() as u64,
            line_crc32c: crc32c::crc32c(line),
            next_record: number.map(|number| number.saturating_add(1)),
            time_s: time_s.unwrap_or(previous.time_s),
            losses: self.losses,
        };
        self.is_seeking &= cursor.time_s < self.since_s;
        match facts {
            // Damage that an older record follows is from before the requested time.
            Some(_) if self.is_seeking => self.batch.gaps.retain(|gap| *gap == FeedGap::CursorLost),
            Some(facts) => {
                let keys = facts.keys().into_iter().map(|arn| TaggedKey {
                    arn: arn.to_owned(),
                    tags: (self.tags)(arn),
                });
                let entry = FeedEntry {
                    record: String::from_utf8_lossy(line).trim_end().to_owned(),
                    caller: facts.caller().to_owned(),
                    keys: keys.collect(),
                    cursor: cursor.clone(),
                };
                self.batch_bytes += line.len() + serde_json::to_vec(&entry.keys)?.len();
                self.batch.entries.push(entry);
            }
            None => _ = self.batch.gaps.insert(FeedGap::DamagedRecords),
        }
        self.batch.cursor = Some(cursor);
        Ok(())
    }
}

#[cfg(test)]
mod tests;
