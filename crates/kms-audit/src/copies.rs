//! Copies of the full audit files of a Region's other nodes, so that a lost machine does not take
//! its records with it.
//!
//! ```text
//! <node>/audit-<node>-<first time>.jsonl        whole, never touched again
//! <node>/audit-<node>-<first time>.part         as far as it has come
//! ```

use kms_types::{NodeId, Timestamp};
use std::{
    fs::{self, File, OpenOptions},
    io::{self, Write},
    os::unix::fs::OpenOptionsExt,
    path::{Path, PathBuf},
    sync::{Mutex, PoisonError},
};

use crate::{
    Answer, Question, Retention, Search,
    active_file::{MODE, has_room, sync_directory},
    full_file::FullFile,
};

/// A file of another node is never larger: it is closed at 64 MiB, and one record may still come.
const MOST_BYTES: u64 = 128 << 20;

/// The copies, in one directory.
#[derive(Debug)]
pub struct Copies {
    directory: PathBuf,
    retention: Retention,
    /// Free space that copies never take.
    reserve_bytes: u64,
    /// One part at a time.
    taking: Mutex<()>,
}

/// A piece of a full file.
#[derive(Debug, Clone, Copy)]
pub struct Part<'a> {
    /// The file's name.
    pub file: &'a str,
    /// How long the file is.
    pub length_bytes: u64,
    /// Where the piece begins.
    pub offset_bytes: u64,
    /// Nothing to ask how far the copy has come.
    pub data: &'a [u8],
}

/// Why a piece is not taken.
#[derive(Debug, thiserror::Error)]
pub enum CopyError {
    /// Nobody's log has such a file.
    #[error("`{0}` is no file of that node's audit log")]
    NotItsFile(String),
    /// The disk is for other things.
    #[error("there is no room for copies")]
    NoRoom,
    /// The disk failed.
    #[error("a copy of an audit file")]
    Io(#[from] io::Error),
}

impl Copies {
    /// Those in `directory`, which is made when the first one comes. Of each node's log as much is
    /// kept as `retention` says.
    pub fn new(directory: PathBuf, retention: Retention, reserve_bytes: u64) -> Self {
        Self {
            directory,
            retention,
            reserve_bytes,
            taking: Mutex::default(),
        }
    }

    /// Takes a piece of a file of this node, if it is the next one. How much of the file is here
    /// then: all of it is durable.
    pub fn take(&self, node: NodeId, part: Part<'_>, now: Timestamp) -> Result<u64, CopyError> {
        if !is_full_file_of(node, part.file) || part.length_bytes > MOST_BYTES {
            return Err(CopyError::NotItsFile(part.file.to_owned()));
        }
        let _one = self.taking.lock().unwrap_or_else(PoisonError::into_inner);
        let directory = self.of(node);
        let whole = directory.join(part.file);
        if whole.exists() {
            return Ok(part.length_bytes);
        }
        let unfinished = whole.with_extension("part");
        let here = fs::metadata(&unfinished).map_or(0, |found| found.len());
        let data_bytes = part.data.len() as u64;
        let end = part.offset_bytes.saturating_add(data_bytes);
        if part.data.is_empty() || part.offset_bytes != here || end > part.length_bytes {
            return Ok(here);
        }
        fs::create_dir_all(&directory)?;
        // A node refuses calls on a full disk, and copies are no reason for that.
        if !has_room(&directory, data_bytes, self.reserve_bytes)? {
            return Err(CopyError::NoRoom);
        }
        let mut file = options().open(&unfinished)?;
        file.write_all(part.data)?;
        if end == part.length_bytes {
            file.sync_all()?;
            fs::rename(&unfinished, &whole)?;
            sync_directory(&directory)?;
            self.delete_outdated(node, now)?;
        }
        Ok(end)
    }

    /// What the copies of a node's files say; none when there are none.
    pub fn answer(&self, node: NodeId, question: &Question) -> io::Result<Option<Answer>> {
        let directory = self.of(node);
        if FullFile::all(&directory, &stem(node)).is_ok_and(|files| !files.is_empty()) {
            return Search::new(directory).answer(question).map(Some);
        }
        Ok(None)
    }

    fn delete_outdated(&self, node: NodeId, now: Timestamp) -> io::Result<()> {
        let files = FullFile::all(&self.of(node), &stem(node))?;
        let outdated = self.retention.outdated(files, now)?;
        outdated.iter().try_for_each(FullFile::remove)
    }

    fn of(&self, node: NodeId) -> PathBuf {
        self.directory.join(node.to_string())
    }
}

fn options() -> OpenOptions {
    let mut options = File::options();
    options.create(true).append(true).mode(MODE);
    options
}

fn stem(node: NodeId) -> String {
    format!("audit-{node}")
}

/// The name becomes a path.
fn is_full_file_of(node: NodeId, name: &str) -> bool {
    let time = name
        .strip_prefix(&format!("{}-", stem(node)))
        .and_then(|rest| rest.strip_suffix(".jsonl"));
    time.is_some_and(|time| {
        !time.is_empty() && time.bytes().all(|b| b.is_ascii_alphanumeric() || b == b'-')
    }) && Path::new(name).file_name() == Some(name.as_ref())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Filter, Page};

    const FILE: &str = "audit-2-20261224T120000Z.jsonl";
    const NOW: Timestamp = Timestamp::from_millis(1_766_000_000_000);

    fn part(offset_bytes: u64, data: &[u8]) -> Part<'_> {
        Part {
            file: FILE,
            length_bytes: 10,
            offset_bytes,
            data,
        }
    }

    #[test]
    fn a_copy_goes_on_where_it_has_stopped() {
        let directory = tempfile::tempdir().unwrap();
        let copies = Copies::new(directory.path().into(), Retention::default(), 0);
        let take = |part| copies.take(2, part, NOW).unwrap();
        assert_eq!(take(part(0, b"")), 0);
        assert_eq!(take(part(0, b"01234")), 5);
        assert_eq!(take(part(0, b"xxxxx")), 5, "a repeat changes nothing");
        assert_eq!(take(part(7, b"789")), 5, "nor does what comes too early");
        assert_eq!(take(part(5, b"5678901")), 5, "nor what is too long");
        assert_eq!(take(part(5, b"56789")), 10);
        let whole = directory.path().join("2").join(FILE);
        assert_eq!(fs::read(&whole).unwrap(), b"0123456789");
        assert_eq!(take(part(0, b"xxxxxxxxxx")), 10);
        assert_eq!(fs::read(&whole).unwrap(), b"0123456789");
        assert_eq!(fs::read_dir(directory.path().join("2")).unwrap().count(), 1);
    }

    #[test]
    fn a_node_has_its_own_files_copied_and_nothing_else() {
        let directory = tempfile::tempdir().unwrap();
        let copies = Copies::new(directory.path().into(), Retention::default(), 0);
        for file in [
            "audit-1-20261224T120000Z.jsonl",
            "audit-2.jsonl",
            "audit-2-.jsonl",
            "audit-2-../../x.jsonl",
            "audit-2-a/b.jsonl",
            "audit-20-1.jsonl",
            "x",
        ] {
            let part = Part {
                file,
                ..part(0, b"0")
            };
            let refused = copies.take(2, part, NOW);
            assert!(matches!(refused, Err(CopyError::NotItsFile(_))), "{file}");
        }
        let full = Copies::new(directory.path().into(), Retention::default(), u64::MAX);
        let refused = full.take(2, part(0, b"0"), NOW);
        assert!(matches!(refused, Err(CopyError::NoRoom)));
    }

    #[test]
    fn copies_answer_for_their_node() {
        let directory = tempfile::tempdir().unwrap();
        let copies = Copies::new(directory.path().into(), Retention::default(), 0);
        let page = Page {
            limit: 10,
            before: None,
        };
        let question = Question::Events(Filter::default(), page);
        assert_eq!(copies.answer(2, &question).unwrap(), None);
        let record = "{\"eventTime\":\"2025-12-17T19:33:20Z\",\"eventID\":\"1\"}\n";
        let whole = Part {
            file: FILE,
            length_bytes: record.len() as u64,
            offset_bytes: 0,
            data: record.as_bytes(),
        };
        copies.take(2, whole, NOW).unwrap();
        let Some(Answer::Events(found)) = copies.answer(2, &question).unwrap() else {
            panic!("no events");
        };
        assert_eq!(found.events.len(), 1);
        assert_eq!(found.coverage.until_s, Some(1_766_000_000));
    }
}
