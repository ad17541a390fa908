//! Finds records in the files of an audit log: who used a key, what was refused, single events.
//!
//! Beside each full file lies its index, made when the file is closed. The file that is written to
//! is indexed in memory, as far as it has grown, when somebody asks. So a call costs nothing more,
//! and ten million records answer in a fraction of a second (docs/reference/performance.md).
//!
//! ```text
//! audit-<node>-<first time>.jsonl   the records, perhaps compressed
//! audit-<node>-<first time>.index   what is found where; made anew if it is missing
//! ```

mod coverage;
mod facts;
mod holdings;
mod index;
mod query;
mod requests;
mod uses;

pub use coverage::Coverage;
pub(crate) use coverage::Extent;
pub(crate) use facts::Facts;
pub use holdings::{CopiedLog, Holdings, unanswered_logs};
pub(crate) use query::DISORDER_S;
pub use query::{Answer, Event, Events, Filter, Page, Position, Question, Term, TermKind};
pub use requests::Requests;
pub use uses::{Use, Uses};

use parking_lot::Mutex;
use rustix::fs::{AtFlags, CWD, Timespec, Timestamps, UTIME_NOW, utimensat};
use std::{
    collections::BTreeSet,
    fs::{self, File},
    io::{self, SeekFrom},
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
    sync::Arc,
};

use crate::store::{
    disk::has_room,
    full_file::{self, INDEX, Lines},
    listing::{Listed, if_there, snapshot},
};
use index::{Builder, Head, Index};

/// How many files that have changed since they were indexed one query reads again, the newest
/// first. After a data directory was copied that is all of them, and their indexes are still right.
const MAX_RECHECKED_FILES: usize = 8;

/// The audit files of one folder.
#[derive(Debug)]
pub struct Search {
    directory: PathBuf,
    /// Free space that indexes never take.
    reserve_bytes: u64,
    /// Nobody may have another to put in the place of one that cannot be opened.
    is_of_copies: bool,
    /// Of the files that still grow.
    growing: Mutex<Vec<Growing>>,
}

/// A file that is written to, as far as it was read.
#[derive(Debug)]
struct Growing {
    path: PathBuf,
    /// Another file has its name after a rotation.
    inode: u64,
    builder: Builder,
    /// The index of so many bytes of it, for questions that come before it has grown.
    newest: (u64, Arc<Vec<u8>>),
}

/// A file that grows, and its index.
type Opened = (File, Arc<Vec<u8>>);

/// One file of records. There may be thousands, so that full ones are opened when it is their turn.
struct Segment {
    path: PathBuf,
    reserve_bytes: u64,
    /// Its position in the listing, oldest first.
    order: usize,
    head: Head,
    /// Opened together: the name of the file may pass to another one at any time.
    growing: Option<Opened>,
}

impl Segment {
    /// None without records, or if retention has deleted it since the folder was read.
    fn open(&self) -> io::Result<Option<(Index, Box<dyn Lines>)>> {
        if self.head.records == 0 {
            return Ok(None);
        }
        if let Some((file, index)) = &self.growing {
            let index = Index::in_memory(index.clone());
            return Ok(Some((index, Box::new(file.try_clone()?))));
        }
        if_there(open_full(&self.path, self.reserve_bytes))
    }

    /// How many lines fewer it has than when it was closed.
    fn missing_lines(&self) -> u64 {
        let had = full_file::records_of(&self.path).map_or(0, |had| had.end - had.start);
        had.saturating_sub(self.lines())
    }

    fn lines(&self) -> u64 {
        self.head.records as u64 + u64::from(self.head.damaged)
    }

    fn is_of_log(&self, stem: &str) -> bool {
        let name = self.path.file_name().and_then(|name| name.to_str());
        let rest = name.and_then(|name| name.strip_prefix(stem));
        rest.is_some_and(|rest| rest.starts_with(['-', '.']))
    }
}

impl Search {
    /// Of the files in `directory`, from any number of nodes.
    pub fn new(directory: impl Into<PathBuf>) -> Self {
        Self {
            directory: directory.into(),
            reserve_bytes: 0,
            is_of_copies: false,
            growing: Mutex::default(),
        }
    }

    /// The same, which keeps no index that would leave less of the disk free than this.
    #[must_use]
    pub fn with_reserve(self, reserve_bytes: u64) -> Self {
        Self {
            reserve_bytes,
            ..self
        }
    }

    /// The same, which counts a file that cannot be opened as damage and goes on.
    pub(crate) fn of_copies(self) -> Self {
        Self {
            is_of_copies: true,
            ..self
        }
    }

    /// Answers a question.
    pub fn answer(&self, question: &Question) -> io::Result<Answer> {
        answer_from(&self.segments()?, question)
    }

    /// As [`Self::answer`]. Also reports the records of `extent` whose files are missing.
    pub(crate) fn answer_within(
        &self,
        question: &Question,
        extent: &Extent<'_>,
    ) -> io::Result<Answer> {
        let segments = self.segments()?;
        let mut answer = answer_from(&segments, question)?;
        let coverage = answer.coverage_mut();
        coverage.add_missing_files(&self.directory, &segments, extent)?;
        Ok(answer)
    }

    /// Returns those of `event_ids` that have a readable record from `from_s` on.
    pub fn existing_event_ids(
        &self,
        event_ids: &[String],
        from_s: u32,
    ) -> io::Result<BTreeSet<String>> {
        let mut segments = self.list_segments(true)?;
        segments.retain(|segment| segment.head.last_s >= from_s);
        let mut existing = BTreeSet::new();
        for segment in &segments {
            let Some((index, mut file)) = segment.open()? else {
                continue;
            };
            for id in event_ids {
                for number in index.with_term(TermKind::EventId, id)? {
                    let line = query::read_line(&mut file, index.place(number)?)?;
                    if facts::Facts::of(&line).is_some_and(|facts| facts.event_id == *id) {
                        existing.insert(id.clone());
                    }
                }
            }
        }
        Ok(existing)
    }

    /// The newest events that a filter lets through, newest first.
    pub fn events(&self, filter: &Filter, page: &Page) -> io::Result<Events> {
        query::events(&self.segments()?, filter, page)
    }

    /// Who used which keys, as far as a filter lets it through.
    pub fn uses(&self, filter: &Filter) -> io::Result<Uses> {
        query::uses(&self.segments()?, filter)
    }

    /// Newest first.
    fn segments(&self) -> io::Result<Vec<Segment>> {
        self.list_segments(self.is_of_copies)
    }

    /// With `skips_unreadable`, a file that cannot be opened counts as damage and is no error.
    fn list_segments(&self, skips_unreadable: bool) -> io::Result<Vec<Segment>> {
        let listed = snapshot(&self.directory)?;
        let full = listed.iter().rev().filter(|file| file.growing.is_none());
        let changed = full.filter(|file| has_changed_since_indexed(&file.path));
        for file in changed.take(MAX_RECHECKED_FILES) {
            recheck_index(&file.path);
        }
        let mut found = Vec::new();
        for (order, Listed { path, growing }) in listed.into_iter().enumerate() {
            let opened = match growing {
                None => open_full(&path, self.reserve_bytes).map(|(index, _)| (index.head(), None)),
                Some(file) => self.growing(&path, file),
            };
            let opened = opened.or_else(|error| match error.kind() {
                io::ErrorKind::Other if skips_unreadable => Ok((Head::of_damaged_file(), None)),
                _ => Err(error),
            });
            // Retention may have deleted it since the folder was read.
            found.extend(if_there(opened)?.map(|(head, growing)| Segment {
                path,
                reserve_bytes: self.reserve_bytes,
                order,
                head,
                growing,
            }));
        }
        found.sort_by_key(|segment| std::cmp::Reverse(segment.head.first_s));
        Ok(found)
    }

    fn growing(&self, path: &Path, file: File) -> io::Result<(Head, Option<Opened>)> {
        let inode = file.metadata()?.ino();
        let mut growing = self.growing.lock();
        growing.retain(|known| known.path != *path || known.inode == inode);
        if !growing.iter().any(|known| known.path == *path) {
            growing.push(Growing {
                path: path.to_owned(),
                inode,
                builder: Builder::default(),
                newest: (u64::MAX, Arc::default()),
            });
        }
        let known = growing.iter_mut().find(|known| known.path == *path);
        let known = known.ok_or(io::ErrorKind::NotFound)?;
        known.builder.read_on(&file)?;
        let indexed_bytes = known.builder.indexed_bytes();
        if known.newest.0 != indexed_bytes {
            known.newest = (indexed_bytes, Arc::new(known.builder.encode()));
        }
        let index = known.newest.1.clone();
        Ok((Index::in_memory(index.clone()).head(), Some((file, index))))
    }
}

fn answer_from(segments: &[Segment], question: &Question) -> io::Result<Answer> {
    Ok(match question {
        Question::Events(filter, page) => Answer::Events(query::events(segments, filter, page)?),
        Question::Uses(filter) => Answer::Uses(query::uses(segments, filter)?),
        Question::Requests(filter, tested) => {
            Answer::Requests(requests::grouped(segments, filter, tested)?)
        }
    })
}

fn has_changed_since_indexed(path: &Path) -> bool {
    let indexed_at = full_file::inode_changed_at(&path.with_extension(INDEX));
    indexed_at.is_some() && indexed_at < full_file::changed_at(path)
}

/// Keeps the index of a file that was only compressed or moved, and deletes any other.
fn recheck_index(path: &Path) {
    let beside = path.with_extension(INDEX);
    let has_no_damage = || {
        let length = full_file::open(path).and_then(|mut file| file.seek(SeekFrom::End(0)));
        let index = length.and_then(|length| Index::open(&beside, length));
        matches!(index, Ok(Some(index)) if index.head().damaged == 0)
    };
    let now = Timespec {
        tv_sec: 0,
        tv_nsec: UTIME_NOW,
    };
    let times = Timestamps {
        last_access: now,
        last_modification: now,
    };
    let done = match has_no_damage() && full_file::has_valid_checksums(path) {
        true => utimensat(CWD, &beside, &times, AtFlags::empty()).map_err(io::Error::from),
        false => fs::remove_file(&beside),
    };
    if let Err(error) = done {
        tracing::debug!(%error, path = %beside.display(), "cannot update an audit index");
    }
}

/// Indexes a file that is full, unless it is indexed.
pub(crate) fn index_full_file(path: &Path, reserve_bytes: u64) -> io::Result<()> {
    open_full(path, reserve_bytes).map(|_| ())
}

/// The time of the newest record of a full file, in seconds since 1970.
pub(crate) fn newest_s(path: &Path, reserve_bytes: u64) -> io::Result<u32> {
    open_full(path, reserve_bytes).map(|(index, _)| index.head().last_s)
}

fn open_full(path: &Path, reserve_bytes: u64) -> io::Result<(Index, Box<dyn Lines>)> {
    let mut lines = full_file::open(path)?;
    Ok((index_of(path, &mut lines, reserve_bytes)?, lines))
}

fn index_of(path: &Path, lines: &mut dyn Lines, reserve_bytes: u64) -> io::Result<Index> {
    let beside = path.with_extension(INDEX);
    let length = lines.seek(SeekFrom::End(0))?;
    if let Some(index) = kept_index(path, length) {
        return Ok(index);
    }
    // One at a time: who asks again after a time-out would otherwise index the same files beside
    // the earlier question, and make both slower.
    static INDEXING: Mutex<()> = Mutex::new(());
    let _alone = INDEXING.lock();
    if let Some(index) = kept_index(path, length) {
        return Ok(index);
    }
    let mut builder = Builder::default();
    builder.read_on(lines)?;
    let bytes = builder.encode();
    // Without room, or in a folder that is only read, it is made anew the next time.
    if let Err(error) = write_index(&beside, &bytes, reserve_bytes) {
        tracing::debug!(%error, path = %beside.display(), "cannot save an audit index");
    }
    // Retention may have deleted the records meanwhile.
    if !full_file::exists(path) {
        let _ = fs::remove_file(&beside);
    }
    Ok(Index::in_memory(Arc::new(bytes)))
}

/// Not one that has met damage in a file which may have been mended since.
fn kept_index(path: &Path, length_bytes: u64) -> Option<Index> {
    let beside = path.with_extension(INDEX);
    let index = Index::open(&beside, length_bytes).ok()??;
    let is_newer = || full_file::inode_changed_at(&beside) > full_file::changed_at(path);
    (index.head().damaged == 0 || is_newer()).then_some(index)
}

/// Under its name it is whole: it appears by renaming.
fn write_index(path: &Path, bytes: &[u8], reserve_bytes: u64) -> io::Result<()> {
    // That of a copy can be a thousand times what the other node has sent.
    let directory = path.parent().unwrap_or(Path::new("."));
    if !has_room(directory, bytes.len() as u64, reserve_bytes)? {
        return Err(io::ErrorKind::StorageFull.into());
    }
    kms_os::file::replace(path, bytes)
}

#[cfg(test)]
mod gap_tests;
#[cfg(test)]
mod tests;
