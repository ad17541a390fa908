//! Copies of the audit files of a Region's other nodes, so that a lost machine does not take
//! its records with it.
//!
//! ```text
//! <node>/audit-<node>-<first time>.jsonl        whole, never touched again
//! <node>/audit-<node>-<first time>.part         as far as it has come; also the active file
//! <node>/audit-<node>-<first time>.jsonl.zst    the same two, of a file that came compressed
//! <node>/audit-<node>-<first time>.jsonl.part
//! <node>/audit-<node>.id                        which log of that node they are of
//! <node>-<id>/                                  the same, once the node has begun another log
//! ```

use kms_types::{NodeId, Timestamp};
use parking_lot::Mutex;
use std::{
    collections::BTreeSet,
    fs::{self, File},
    io::{self, SeekFrom, Write},
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
};

use crate::{
    Answer, CopiedLog, LogEnd, Question, Retention, Search,
    log::active_file::log_id,
    store::{
        compressed::Decompressor,
        disk::{has_room, private},
        full_file::{self, COMPRESSED, FullFile, INDEX, MOST_FILE_BYTES, PART, PLAIN, stem_of},
        listing::{if_there, snapshot},
    },
    witness::memory::MOST_LOGS,
};

/// The copies, in one directory.
#[derive(Debug)]
pub struct Copies {
    directory: PathBuf,
    retention: Retention,
    /// Free space that copies never take.
    pub(crate) reserve_bytes: u64,
    /// One part at a time.
    taking: Mutex<()>,
}

/// A piece of a full file.
#[derive(Debug, Clone, Copy)]
pub struct Part<'a> {
    /// Of the log; earlier releases name none.
    pub log_id: Option<u64>,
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
    #[error("`{0}` is not a file of that node's audit log")]
    NotItsFile(String),
    /// The disk is for other things.
    #[error("not enough disk space for audit log copies")]
    NoRoom,
    /// No more logs of one node are kept.
    #[error("reached the limit of {MOST_LOGS} copied audit logs for that node")]
    TooManyLogs,
    /// The disk failed.
    #[error("cannot access a copy of an audit file")]
    Io(#[from] io::Error),
}

/// The copies of one log.
#[derive(Debug)]
struct Folder {
    node: NodeId,
    path: PathBuf,
}

impl Folder {
    fn id_path(&self) -> PathBuf {
        self.path.join(stem(self.node)).with_extension("id")
    }

    fn log(&self) -> CopiedLog {
        CopiedLog {
            node: self.node,
            id: fs::read_to_string(self.id_path()).ok(),
        }
    }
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
        let not_its_file = || CopyError::NotItsFile(part.file.to_owned());
        let stem = stem_of_full_file(node, part.file);
        let stem = stem.filter(|_| part.length_bytes <= MOST_FILE_BYTES);
        let folder = self.present(node);
        let plain = folder
            .path
            .join(stem.ok_or_else(not_its_file)?)
            .with_extension(PLAIN);
        let _one = self.taking.lock();
        if let Some(id) = part.log_id {
            self.make_present(node, id)?;
        }
        // In either form: whoever has taken the machine over must not put one before the other.
        if full_file::exists(&plain) {
            return Ok(part.length_bytes);
        }
        let whole = folder.path.join(part.file);
        let here = self.append(&whole.with_extension(PART), part)?;
        // Also without a piece: a crash may have come before the name.
        if here == part.length_bytes && here > 0 {
            if !finish(&whole, &plain)? {
                return Err(not_its_file());
            }
            // It lists the folder. What is too old can wait for `delete_outdated`.
            if self.retention.most_bytes.is_some() {
                self.delete_outdated_of(&folder, now)?;
            }
        }
        Ok(here)
    }

    /// Takes a piece of a compressed file of a lost log, in place of a shorter copy. Returns the
    /// length of the records that the complete copy has then.
    pub fn import(&self, node: NodeId, part: Part<'_>) -> Result<u64, CopyError> {
        let not_its_file = || CopyError::NotItsFile(part.file.to_owned());
        let stem =
            stem_of_full_file(node, part.file).filter(|_| part.length_bytes <= MOST_FILE_BYTES);
        let (stem, id) = stem.zip(part.log_id).ok_or_else(not_its_file)?;
        let path = self.directory.join(format!("{node}-{id:016x}"));
        let plain = path.join(stem).with_extension(PLAIN);
        let whole = plain.with_extension(COMPRESSED);
        let _one = self.taking.lock();
        // What a removed node has sent itself is the start of the same log.
        let present = self.present(node);
        if present.log().id == Some(format!("{id:016x}")) && !path.exists() {
            kms_os::file::rename(&present.path, &path)?;
        }
        if !part.data.is_empty() {
            super::create_dirs(&self.directory, &path)?;
            log_id(&Folder { node, path }.id_path(), id.to_be_bytes())?;
            let unfinished = whole.with_extension(PART);
            if part.offset_bytes == 0 {
                if_there(fs::remove_file(&unfinished))?;
            }
            if self.append(&unfinished, part)? == part.length_bytes {
                if_there(fs::remove_file(plain.with_extension(INDEX)))?;
                finish(&whole, &plain)?
                    .then_some(())
                    .ok_or_else(not_its_file)?;
            }
        }
        // A damaged copy is imported again.
        let length_bytes =
            full_file::open(&plain).and_then(|mut lines| lines.seek(SeekFrom::End(0)));
        Ok(length_bytes.unwrap_or_default())
    }

    /// Sets the files of another log of this node aside: its node no longer answers for them.
    fn make_present(&self, node: NodeId, id: u64) -> Result<(), CopyError> {
        let present = self.present(node);
        let aside = |id: &str| self.directory.join(format!("{node}-{id}"));
        let name = format!("{id:016x}");
        // A disk may come back.
        let is_back = aside(&name).exists();
        match present.log().id {
            Some(known) if known == name => return Ok(()),
            Some(known) => {
                let folders = self.folders()?.into_iter();
                if !is_back && folders.filter(|folder| folder.node == node).count() >= MOST_LOGS {
                    return Err(CopyError::TooManyLogs);
                }
                fs::rename(&present.path, aside(&known))?;
            }
            None => {}
        }
        if is_back && !present.path.exists() {
            fs::rename(aside(&name), &present.path)?;
        }
        super::create_dirs(&self.directory, &present.path)?;
        log_id(&present.id_path(), id.to_be_bytes())?;
        kms_os::file::sync(&present.path)?;
        Ok(kms_os::file::sync(&self.directory)?)
    }

    /// How much is there afterwards.
    fn append(&self, unfinished: &Path, part: Part<'_>) -> Result<u64, CopyError> {
        let here = fs::metadata(unfinished).map_or(0, |found| found.len());
        let data_bytes = part.data.len() as u64;
        let end = part.offset_bytes.saturating_add(data_bytes);
        if part.data.is_empty() || part.offset_bytes != here || end > part.length_bytes {
            return Ok(here);
        }
        let directory = unfinished.parent().unwrap_or(&self.directory);
        super::create_dirs(&self.directory, directory)?;
        // A node refuses calls on a full disk, and copies are no reason for that.
        if !has_room(directory, data_bytes, self.reserve_bytes)? {
            return Err(CopyError::NoRoom);
        }
        let mut file = private().create(true).append(true).open(unfinished)?;
        file.write_all(part.data)?;
        // After a power cut the sender goes on behind what is there.
        file.sync_data()?;
        Ok(end)
    }

    /// The logs that there are copies of.
    pub fn logs(&self) -> io::Result<Vec<CopiedLog>> {
        Ok(self.folders()?.iter().map(Folder::log).collect())
    }

    /// The log of a node that the last piece was of.
    pub fn present_log(&self, node: NodeId) -> CopiedLog {
        self.present(node).log()
    }

    /// What the copies of a log say; none for a log that is not known here.
    pub fn answer(&self, log: &CopiedLog, question: &Question) -> io::Result<Option<Answer>> {
        let Some(directory) = self.directory_of(log)? else {
            return Ok(None);
        };
        let search = Search::new(directory).with_reserve(self.reserve_bytes);
        search.of_copies().answer(question).map(Some)
    }

    pub(crate) fn directory_of(&self, log: &CopiedLog) -> io::Result<Option<PathBuf>> {
        let mut folders = self.folders()?.into_iter();
        let folder = folders.find(|folder| folder.log() == *log);
        Ok(folder.map(|folder| folder.path))
    }

    /// The whole copies of all nodes' files.
    pub fn files(&self) -> io::Result<Vec<FullFile>> {
        let mut files = Vec::new();
        for folder in self.folders()? {
            files.extend(self.files_of(&folder)?);
        }
        Ok(files)
    }

    /// Returns the files, with their lengths, of the logs that no member has added to for an hour.
    pub fn orphaned_files(
        &self,
        members: &BTreeSet<NodeId>,
        now: Timestamp,
    ) -> io::Result<Vec<(PathBuf, u64)>> {
        let mut orphans = Vec::new();
        for Folder { node, path } in self.folders()? {
            let mut is_written = false;
            let mut files = Vec::new();
            for file in snapshot(&path)? {
                let path = full_file::stored_path(&file.path);
                let about = fs::metadata(&path)?;
                is_written |= about.mtime() + 3_600 > now.as_secs().cast_signed();
                files.push((path, about.len()));
            }
            if !(is_written && members.contains(&node) && path == self.present(node).path) {
                orphans.extend(files);
            }
        }
        Ok(orphans)
    }

    /// Returns the last record that [`Self::delete_outdated`] takes from each log that has ended.
    pub fn outdated_former_logs(&self, now: Timestamp) -> io::Result<Vec<LogEnd>> {
        let mut ends = Vec::new();
        for folder in self.folders()? {
            let CopiedLog { node, id } = folder.log();
            let Some(log_id) = id.filter(|_| folder.path != self.present(node).path) else {
                continue;
            };
            if let Some(file) = self.retention.outdated(self.files_of(&folder)?, now).last() {
                let last = full_file::each_line(&file.path)?.last().transpose()?;
                ends.extend(last.map(|line| LogEnd::at(node, log_id, &line)));
            }
        }
        Ok(ends)
    }

    /// Deletes what need not stay at this time, also of nodes that send nothing any more.
    pub fn delete_outdated(&self, now: Timestamp) -> io::Result<()> {
        let mut deleted = Ok(());
        for folder in self.folders()? {
            let of_log = self.delete_outdated_of(&folder, now);
            deleted = deleted.and(of_log).and(self.delete_leftovers(&folder, now));
        }
        deleted
    }

    fn delete_outdated_of(&self, folder: &Folder, now: Timestamp) -> io::Result<()> {
        let outdated = self.retention.outdated(self.files_of(folder)?, now);
        outdated.iter().try_for_each(|file| {
            tracing::info!(file = file.name(), "deleting an old copy of an audit file");
            file.remove()
        })
    }

    /// Old parts, and a folder that has nothing but its id.
    fn delete_leftovers(&self, folder: &Folder, now: Timestamp) -> io::Result<()> {
        let oldest_s = self.retention.oldest_s(now).unwrap_or_default();
        // Not between the length of a part and its next piece.
        let _one = self.taking.lock();
        let mut is_empty = true;
        for entry in fs::read_dir(&folder.path)? {
            let path = entry?.path();
            // Its records are older than its last piece. A sender that has them begins anew.
            if path.extension().is_some_and(|ending| ending == PART)
                && fs::metadata(&path)?.mtime() < oldest_s.cast_signed()
            {
                // Queries index partial copies too.
                if_there(fs::remove_file(path.with_extension(INDEX)))?;
                fs::remove_file(path)?;
            } else if path != folder.id_path() {
                is_empty = false;
            }
        }
        match is_empty {
            true => fs::remove_dir_all(&folder.path),
            false => Ok(()),
        }
    }

    fn folders(&self) -> io::Result<Vec<Folder>> {
        let entries = match fs::read_dir(&self.directory) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
            entries => entries?.collect::<io::Result<Vec<_>>>()?,
        };
        let folder = |entry: &fs::DirEntry| {
            let node = entry
                .file_name()
                .to_str()?
                .split('-')
                .next()?
                .parse()
                .ok()?;
            let path = entry.path();
            path.is_dir().then_some(Folder { node, path })
        };
        Ok(entries.iter().filter_map(folder).collect())
    }

    fn files_of(&self, folder: &Folder) -> io::Result<Vec<FullFile>> {
        FullFile::all(&folder.path, &stem(folder.node), self.reserve_bytes)
    }

    /// Where the pieces of a node go.
    fn present(&self, node: NodeId) -> Folder {
        let path = self.directory.join(node.to_string());
        Folder { node, path }
    }
}

/// Gives a copy that has all come its name. False for a compressed one that cannot be opened, which
/// would stand in the way of every question.
fn finish(whole: &Path, plain: &Path) -> io::Result<bool> {
    let unfinished = whole.with_extension(PART);
    let file = File::open(&unfinished)?;
    file.sync_all()?;
    if whole != plain && Decompressor::open(file).is_err() {
        return fs::remove_file(&unfinished).map(|()| false);
    }
    kms_os::file::rename(&unfinished, whole)?;
    // What had come of its other form.
    for ending in [PLAIN, COMPRESSED] {
        let _ = fs::remove_file(plain.with_extension(ending).with_extension(PART));
    }
    kms_os::file::sync(whole.parent().unwrap_or(Path::new(".")))?;
    Ok(true)
}

fn stem(node: NodeId) -> String {
    format!("audit-{node}")
}

/// The name becomes a path.
fn stem_of_full_file(node: NodeId, name: &str) -> Option<&str> {
    let found = stem_of(name)?;
    let time = found.strip_prefix(&format!("{}-", stem(node)))?;
    let is_harmless = time.bytes().all(|b| b.is_ascii_alphanumeric() || b == b'-');
    (is_harmless && !time.is_empty()).then_some(found)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Filter, Page};
    use std::time::{Duration, UNIX_EPOCH};

    const FILE: &str = "audit-2-20261224T120000Z.jsonl";
    const NOW: Timestamp = Timestamp::from_millis(1_766_000_000_000);

    fn part(offset_bytes: u64, data: &[u8]) -> Part<'_> {
        Part {
            log_id: None,
            file: FILE,
            length_bytes: 10,
            offset_bytes,
            data,
        }
    }

    /// A whole file with a record of [`NOW`].
    fn one_record() -> Part<'static> {
        let record = b"{\"eventTime\":\"2025-12-17T19:33:20Z\",\"eventID\":\"1\"}\n";
        Part {
            length_bytes: record.len() as u64,
            ..part(0, record)
        }
    }

    #[test]
    fn a_copy_does_not_recreate_a_data_directory() {
        let directory = tempfile::tempdir().unwrap();
        let data = directory.path().join("data");
        let copies = Copies::new(data.join("copies"), Retention::default(), 0);
        let parts = [None, Some(7)].map(|log_id| Part {
            log_id,
            ..one_record()
        });
        for part in parts {
            assert!(copies.take(2, part, NOW).is_err());
            assert!(!data.exists());
        }
        fs::create_dir(&data).unwrap();
        for part in parts {
            assert_eq!(copies.take(2, part, NOW).unwrap(), part.length_bytes);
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
    fn a_copy_that_had_all_come_before_a_crash_gets_its_name() {
        let directory = tempfile::tempdir().unwrap();
        let whole = directory.path().join("2").join(FILE);
        fs::create_dir(directory.path().join("2")).unwrap();
        fs::write(whole.with_extension(PART), b"0123456789").unwrap();
        let copies = Copies::new(directory.path().into(), Retention::default(), 0);
        assert_eq!(copies.take(2, part(0, b""), NOW).unwrap(), 10);
        assert_eq!(fs::read(&whole).unwrap(), b"0123456789");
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
    fn a_compressed_copy_is_checked_and_hides_no_other() {
        let name = format!("{FILE}.zst");
        let compressed = crate::store::compressed::compress(&b"other\n"[..]).unwrap();
        let whole = |data| Part {
            file: &name,
            length_bytes: <[u8]>::len(data) as u64,
            ..part(0, data)
        };
        for (before, kept) in [(&b"01234"[..], name.as_str()), (b"0123456789", FILE)] {
            let directory = tempfile::tempdir().unwrap();
            let copies = Copies::new(directory.path().into(), Retention::default(), 0);
            let refused = copies.take(2, whole(&compressed[1..]), NOW);
            assert!(matches!(refused, Err(CopyError::NotItsFile(_))));
            copies.take(2, part(0, before), NOW).unwrap();
            copies.take(2, whole(&compressed), NOW).unwrap();
            copies.take(2, part(0, b"xxxxxxxxxx"), NOW).unwrap();
            let found = fs::read_dir(directory.path().join("2")).unwrap();
            let found: Vec<_> = found.map(|entry| entry.unwrap().file_name()).collect();
            assert_eq!(found, [kept]);
        }
    }

    #[test]
    fn what_a_node_has_left_goes_by_its_age_although_nothing_comes_after_it() {
        let directory = tempfile::tempdir().unwrap();
        let retention = Retention {
            most_bytes: None,
            days: Some(7),
        };
        let copies = Copies::new(directory.path().join("copies"), retention, 0);
        copies.delete_outdated(NOW).unwrap();
        copies.take(2, one_record(), NOW).unwrap();
        let half = Part {
            file: "audit-2-b.jsonl",
            ..part(0, b"01234")
        };
        copies.take(2, half, NOW).unwrap();
        let half = File::open(copies.present(2).path.join("audit-2-b.part")).unwrap();
        let then = UNIX_EPOCH + Duration::from_millis(NOW.as_millis());
        half.set_modified(then).unwrap();

        copies.delete_outdated(NOW.plus_days(7)).unwrap();
        assert_eq!(copies.files().unwrap().len(), 1);
        assert!(copies.present(2).path.join("audit-2-b.part").exists());
        copies.delete_outdated(NOW.plus_days(8)).unwrap();
        assert_eq!(copies.logs().unwrap(), []);
    }

    #[test]
    fn each_log_of_a_node_has_its_own_copies() {
        let directory = tempfile::tempdir().unwrap();
        let copies = Copies::new(directory.path().into(), Retention::default(), 0);
        let take = |log_id, part| copies.take(2, Part { log_id, ..part }, NOW);
        let asking = Part {
            data: b"",
            ..one_record()
        };
        let whole = take(None, one_record()).unwrap();
        assert_eq!(take(Some(0), asking).unwrap(), whole, "after an upgrade");
        assert_eq!(take(Some(1), asking).unwrap(), 0, "after a lost disk");
        let first = CopiedLog {
            node: 2,
            id: Some("0".repeat(16)),
        };
        let question = Question::Uses(Filter::default());
        let answer = copies.answer(&first, &question).unwrap().unwrap();
        assert_eq!(answer.coverage().records, 1);
        assert_eq!(take(Some(0), asking).unwrap(), whole, "the disk is back");
        assert_eq!(copies.logs().unwrap().len(), 2);
        let taken = (2..100).take_while(|id| take(Some(*id), one_record()).is_ok());
        assert_eq!(taken.count(), MOST_LOGS - 2);
        assert_eq!(take(Some(0), asking).unwrap(), whole, "it needs no folder");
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
        assert_eq!(
            copies.answer(&copies.present_log(2), &question).unwrap(),
            None
        );
        copies.take(2, one_record(), NOW).unwrap();
        let cut_short = copies.present(2).path.join("audit-2-b.jsonl.zst");
        fs::write(cut_short, [0; 100]).unwrap();
        let Some(Answer::Events(found)) = copies.answer(&copies.present_log(2), &question).unwrap()
        else {
            panic!("no events");
        };
        assert_eq!((found.events.len(), found.coverage.damaged_lines), (1, 1));
        assert_eq!(found.coverage.until_s, Some(1_766_000_000));
    }
}
