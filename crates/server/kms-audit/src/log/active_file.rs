//! The file that records are appended to: its lock, its torn end after a crash, and its rotation by
//! size.
//!
//! ```text
//! audit-<node>.jsonl                     appended to
//! audit-<node>.journal                   its newest lines once more: see journal.rs
//! audit-<node>.start                     the tree before the active file: see record_tree.rs
//! audit-<node>.last                      the name of the newest full file: see full_name.rs
//! audit-<node>.watermark                 how many records there are: see watermark.rs
//! audit-<node>.lost                      records that a start did not find: see watermark.rs
//! audit-<node>-<first time>.jsonl        full, never changed again
//! audit-<node>-<first time>.jsonl.zst    the same, compressed: see full_file.rs
//! audit-<node>-<first time>.index        beside it: see search.rs
//! audit-<node>-<first time>.tree         beside it: see record_tree.rs
//! audit-<node>.jsonl.<offset>.torn       what a crash left behind the last whole record; was never acknowledged
//! audit-<node>.jsonl.<offset>.unplaced   acknowledged lines of the journal, where the file has others
//! ```

mod full_name;
mod journal;
pub(crate) mod scan;
mod tail;
#[cfg(test)]
pub(crate) mod tests;

pub use tail::ActiveTail;
pub(crate) use tail::SharedTail;

use kms_os::write_monitor::{WriteFault, check_linked};
use kms_tlog::Hash;
use kms_types::{NodeId, Timestamp};
use parking_lot::{Mutex, MutexGuard};
use std::{
    fs::{self, File, OpenOptions, TryLockError},
    io::{self, Read, Seek, SeekFrom, Write},
    os::unix::fs::{FileExt, MetadataExt},
    path::{Path, PathBuf},
    sync::Arc,
    thread,
};

use crate::{
    AuditError, AuditOptions,
    search::index_full_file,
    store::{
        disk::{has_room, private},
        full_file::full_files,
        record_tree::RecordTree,
        watermark::Watermark,
    },
};
use full_name::FullName;
use journal::{JOURNAL_BYTES, Journal, Journaled};
use scan::Scan;
use tail::Published;

const START: &str = "start";
const INDEXING_NICENESS: u8 = 10;
/// How many files of one name are tried before giving up.
const MOST_SIBLINGS: u32 = 10_000;

pub(crate) struct ActiveFile {
    /// See [`crate::AuditLog::id`].
    id: String,
    directory: PathBuf,
    stem: String,
    path: PathBuf,
    file: File,
    journal: Journal,
    journal_path: PathBuf,
    journal_inode: u64,
    length_bytes: u64,
    inode: u64,
    /// The name of the newest full file.
    last_name: FullName,
    tail: SharedTail,
    watermark: Watermark,
    tree: SharedTree,
    options: AuditOptions,
}

/// The writer's, and of those who ask how far the log has come.
pub(crate) type SharedTree = Arc<Mutex<RecordTree>>;

/// Why lines are not in the file.
#[derive(Debug)]
pub(crate) enum AppendError {
    /// There is no room. The file is as it was, and the next lines may fit.
    Full(io::Error),
    /// What is in the file is not known.
    Failed(io::Error),
}

impl From<io::Error> for AppendError {
    fn from(error: io::Error) -> Self {
        Self::Failed(error)
    }
}

impl ActiveFile {
    /// Opens or creates the file, gives it back what a power cut has taken, and cuts off what a
    /// crash left after the last whole record.
    pub(crate) fn open(
        directory: &Path,
        node: NodeId,
        options: AuditOptions,
    ) -> Result<Self, AuditError> {
        let stem = format!("audit-{node}");
        let path = directory.join(format!("{stem}.jsonl"));
        let mut file = open_regular(&path, &mut appending())?;
        // Before `recover`, which makes its name durable: the journal counts for this id alone.
        let id = log_id(&directory.join(format!("{stem}.id")), options.new_id);
        let id = id.map_err(open_error("name", &path))?;
        let journal_path = path.with_extension("journal");
        let journal = open_regular(&journal_path, private().read(true))?;
        let metadata = journal.metadata();
        let journal_inode = metadata.map_err(open_error("open", &journal_path))?.ino();
        let (mut journal, journaled) =
            Journal::open(journal, &id).map_err(open_error("read", &journal_path))?;
        if let Some(journaled) = &journaled {
            restore(&path, journaled).map_err(open_error("restore", &path))?;
        }
        let scan = recover(directory, &path, &mut file).map_err(open_error("recover", &path))?;
        // Only now is the file durable.
        if journaled.is_some() {
            journal
                .clear()
                .map_err(open_error("clear", &journal_path))?;
        }
        // Without its blocks every batch takes the barrier of the file.
        if has_room(directory, JOURNAL_BYTES, options.reserve_bytes).unwrap_or(true) {
            journal
                .allocate()
                .map_err(open_error("allocate", &journal_path))?;
        }
        let full = full_files(directory, &stem).map_err(open_error("list", &path))?;
        let tree = RecordTree::open(&full, &path.with_extension(START), scan.leaves);
        let tree = tree.map_err(open_error("continue the tree of", &path))?;
        let watermark = Watermark::open(&path, &id, tree.now().size());
        let watermark = watermark.map_err(open_error("check the length of", &path))?;
        let inode = file.metadata().map_err(open_error("open", &path))?.ino();
        let opened = Self {
            last_name: full_name::newest(&full, &path)
                .map_err(open_error("read the last name of", &path))?,
            id,
            directory: directory.to_owned(),
            stem,
            path,
            file,
            journal,
            journal_path,
            journal_inode,
            length_bytes: scan.whole_bytes,
            inode,
            tail: SharedTail::default(),
            watermark,
            tree: Arc::new(Mutex::new(tree)),
            options,
        };
        if let Some(first) = scan.first {
            opened.publish_tail(first);
        }
        // Those of an earlier release, and the last one before a crash.
        index_full_files(full, options.reserve_bytes);
        Ok(opened)
    }

    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    pub(crate) fn id(&self) -> &str {
        &self.id
    }

    pub(crate) fn directory(&self) -> &Path {
        &self.directory
    }

    pub(crate) fn stem(&self) -> &str {
        &self.stem
    }

    pub(crate) fn tree(&self) -> SharedTree {
        self.tree.clone()
    }

    pub(crate) fn tail(&self) -> SharedTail {
        self.tail.clone()
    }

    /// Publishes the durable length. `first` names the file if it has no name yet.
    fn publish_tail(&self, first: Timestamp) {
        let mut tail = self.tail.lock();
        let published = tail.get_or_insert_with(|| Published {
            name: self.last_name.next(first),
            inode: self.inode,
            length_bytes: 0,
        });
        published.length_bytes = self.length_bytes;
    }

    /// Saves the number of durable records for the next start.
    pub(crate) fn update_watermark(&self) {
        let records = self.lock_tree().now().size();
        // A watermark that stays behind is still a valid lower bound.
        if let Err(error) = self.watermark.write(records) {
            tracing::debug!(%error, "cannot update the watermark of the audit log");
        }
    }

    /// Tests the disk by saving the watermark durably.
    pub(crate) fn probe(&self) -> Result<(), AppendError> {
        self.check_room(0)?;
        let records = self.lock_tree().now().size();
        self.watermark
            .write_durably(records)
            .map_err(|error| match is_full(&error) {
                true => AppendError::Full(error),
                false => AppendError::Failed(error),
            })
    }

    /// The journal counts too, because only it has the newest lines after a power cut.
    pub(crate) fn check_linked(&self) -> Option<WriteFault> {
        check_linked(&self.path, self.inode)
            .or_else(|| check_linked(&self.journal_path, self.journal_inode))
    }

    fn lock_tree(&self) -> MutexGuard<'_, RecordTree> {
        self.tree.lock()
    }

    /// Appends whole lines, the first of which is of time `first`, and returns when they are
    /// durable. `leaves` has one for each.
    pub(crate) fn append_durably(
        &mut self,
        lines: &[u8],
        leaves: &[Hash],
        first: Timestamp,
    ) -> Result<(), AppendError> {
        self.check_room(lines.len() as u64)?;
        // An empty file has no first record to be named after.
        if self.length_bytes >= self.options.rotate_bytes && self.length_bytes > 0 {
            self.rotate()?;
        }
        if let Err(error) = self.file.write_all(lines) {
            // Half a line at most is there, and nobody was told of it. Without room the file can be
            // as it was; any other failure says that it cannot be trusted.
            return Err(match is_full(&error) && self.take_back().is_ok() {
                true => AppendError::Full(error),
                false => AppendError::Failed(error),
            });
        }
        if !self.journal.append(self.length_bytes, lines)? {
            // Also writes the new length of the file, without which the lines could not be read.
            self.file.sync_data()?;
            self.journal.rewind();
        }
        let time_s = u32::try_from(first.as_millis() / 1000).unwrap_or(u32::MAX);
        self.watermark.note_time(time_s, self.length_bytes == 0);
        self.length_bytes += lines.len() as u64;
        // Under one lock: whoever has read the new count must find these lines in the tail.
        let mut tree = self.lock_tree();
        leaves.iter().for_each(|leaf| tree.push(*leaf));
        self.publish_tail(first);
        Ok(())
    }

    /// Durably: after a power cut the journal's lines have to fit where these bytes were.
    fn take_back(&self) -> io::Result<()> {
        self.file.set_len(self.length_bytes)?;
        self.file.sync_data()
    }

    /// Makes the file durable by itself, for whoever moves it or reads it without the journal.
    /// Never after a failure: a second barrier would succeed over what the first has dropped.
    pub(crate) fn checkpoint(&mut self) -> io::Result<()> {
        self.file.sync_data()?;
        self.journal.clear()
    }

    /// What is reserved is for others: a node that cannot write its log ends, one that cannot write
    /// audit records refuses calls.
    fn check_room(&self, bytes: u64) -> Result<(), AppendError> {
        if self.options.reserve_bytes == 0 {
            return Ok(());
        }
        let disk = rustix::fs::fstatvfs(&self.file).map_err(io::Error::from)?;
        let free_bytes = disk.f_bavail.saturating_mul(disk.f_frsize);
        match free_bytes >= self.options.reserve_bytes.saturating_add(bytes) {
            true => Ok(()),
            false => Err(AppendError::Full(io::ErrorKind::StorageFull.into())),
        }
    }

    /// The full file, its renaming and the new name are durable before any new line.
    fn rotate(&mut self) -> io::Result<()> {
        self.checkpoint()?;
        let published = self.tail.lock().clone();
        let name = published.ok_or(io::ErrorKind::NotFound)?.name;
        let full = name.free_path(&self.directory, &self.stem)?;
        // Under one lock, so that a search sees the tree and the names change together.
        let mut tree = self.lock_tree();
        tree.close(&full)?;
        // A crash right after this leaves no active file, and the next start makes one.
        fs::rename(&self.path, &full)?;
        drop(tree);
        self.file = appending().create_new(true).open(&self.path)?;
        // A lock belongs to the open file and not to its name, so the new one needs its own.
        self.file.try_lock().map_err(io::Error::from)?;
        kms_os::file::sync(&self.directory)?;
        // Only after the rename is durable: before it, this would count the active file twice.
        let start = self.path.with_extension(START);
        if let Err(error) = self.lock_tree().save_start(&start) {
            tracing::warn!(%error, "cannot save the start position of the active audit file");
        }
        full_name::save(&full, &self.path);
        self.length_bytes = 0;
        self.inode = self.file.metadata()?.ino();
        self.last_name = FullName::of(&full).unwrap_or(name);
        *self.tail.lock() = None;
        tracing::info!(path = %full.display(), "rotated the audit log");
        index_full_files(vec![full], self.options.reserve_bytes);
        Ok(())
    }
}

/// The name that the log has, or gets now.
pub(crate) fn log_id(path: &Path, new: [u8; 8]) -> io::Result<String> {
    match fs::read_to_string(path) {
        Ok(known) if known.len() == 16 => Ok(known),
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => {
            let id = format!("{:016x}", u64::from_be_bytes(new));
            kms_os::file::replace(path, id.as_bytes())?;
            Ok(id)
        }
    }
}

/// In a thread of its own, behind everything else that the processor has to do: records are found
/// without an index, too, but slowly.
fn index_full_files(files: Vec<PathBuf>, reserve_bytes: u64) {
    if files.is_empty() {
        return;
    }
    let work = move || {
        let _ = kms_os::platform::lower_thread_priority(INDEXING_NICENESS);
        for path in files.iter().rev() {
            if let Err(error) = index_full_file(path, reserve_bytes) {
                tracing::debug!(%error, path = %path.display(), "cannot index an audit file");
            }
        }
    };
    let started = thread::Builder::new()
        .name("audit-index".to_owned())
        .spawn(work);
    if let Err(error) = started {
        tracing::debug!(%error, "cannot start the indexer; audit files are indexed on demand");
    }
}

fn is_full(error: &io::Error) -> bool {
    use io::ErrorKind::{FileTooLarge, QuotaExceeded, StorageFull};
    matches!(error.kind(), StorageFull | QuotaExceeded | FileTooLarge)
}

/// Opens the file for this process alone. A pipe or device in its place is refused before it can
/// block.
fn open_regular(path: &Path, how: &mut OpenOptions) -> Result<File, AuditError> {
    if fs::metadata(path).is_ok_and(|found| !found.is_file()) {
        return Err(AuditError::NotAFile {
            path: path.to_owned(),
        });
    }
    let file = how
        .create(true)
        .open(path)
        .map_err(open_error("open", path))?;
    // Locked before anything is read: recovery would cut off what another process is writing.
    file.try_lock().map_err(|error| match error {
        TryLockError::WouldBlock => AuditError::InUse {
            path: path.to_owned(),
        },
        TryLockError::Error(source) => open_error("lock", path)(source),
    })?;
    Ok(file)
}

fn appending() -> OpenOptions {
    let mut options = private();
    options.read(true).append(true);
    options
}

/// Writes the lines of the journal where they belong. A power cut shortens a file or leaves zeros
/// in it; one with other bytes there was replaced or changed, and stays as it is.
fn restore(path: &Path, journaled: &Journaled) -> io::Result<()> {
    let Journaled {
        offset,
        lines,
        is_foreign,
    } = journaled;
    let mut file = private().read(true).open(path)?;
    let length_bytes = file.metadata()?.len();
    file.seek(SeekFrom::Start(length_bytes.min(*offset)))?;
    let mut found = Vec::new();
    (&file).take(lines.len() as u64).read_to_end(&mut found)?;
    let is_same = |(found, journaled): (&u8, &u8)| found == journaled || *found == 0;
    if !is_foreign && length_bytes >= *offset && found.iter().zip(lines).all(is_same) {
        if found != *lines {
            tracing::warn!(path = %path.display(), "recovering records from the audit journal");
        }
        // Also where they are found: after a barrier that failed, the cache alone has them.
        return file.write_all_at(lines, *offset);
    }
    let side = write_beside(path, *offset, "unplaced", &mut lines.as_slice())?;
    tracing::warn!(
        path = %path.display(),
        side = %side.display(),
        "the audit journal belongs to another node, or the log was modified; saved its records to \
         a separate file"
    );
    Ok(())
}

/// Finds the end of the last whole record, sets the rest aside, and makes all of it durable: lines
/// that were written but not synced before the crash are part of the log from here on.
fn recover(directory: &Path, path: &Path, file: &mut File) -> io::Result<Scan> {
    let length_bytes = file.metadata()?.len();
    file.seek(SeekFrom::Start(0))?;
    let scan = Scan::of((&mut *file).take(length_bytes))?;
    if scan.whole_bytes < length_bytes {
        set_aside(path, file, scan.whole_bytes)?;
    }
    if scan.damaged_lines > 0 {
        tracing::warn!(
            path = %path.display(),
            lines = scan.damaged_lines,
            "audit log holds damaged lines before its last record"
        );
    }
    file.sync_all()?;
    kms_os::file::sync(directory)?;
    Ok(scan)
}

/// Copies everything from `offset` to a side file, durably, and only then cuts it off.
fn set_aside(path: &Path, file: &mut File, offset: u64) -> io::Result<()> {
    let bytes = file.metadata()?.len() - offset;
    file.seek(SeekFrom::Start(offset))?;
    let side = write_beside(path, offset, "torn", file)?;
    file.set_len(offset)?;
    tracing::warn!(
        path = %path.display(),
        side = %side.display(),
        bytes,
        "truncated an incomplete write at the end of the audit log"
    );
    Ok(())
}

/// A new file `<path>.<offset>.<kind>`, durable with its name.
fn write_beside(
    path: &Path,
    offset: u64,
    kind: &str,
    content: &mut impl Read,
) -> io::Result<PathBuf> {
    let name = |n| match n {
        1 => path.with_added_extension(format!("{offset}.{kind}")),
        n => path.with_added_extension(format!("{offset}-{n}.{kind}")),
    };
    let side = free_name(name, Path::exists)?;
    let mut copy = private().create_new(true).open(&side)?;
    io::copy(content, &mut copy)?;
    copy.sync_all()?;
    kms_os::file::sync(side.parent().unwrap_or(Path::new(".")))?;
    Ok(side)
}

/// The first name of a numbered series that does not exist; a rename would silently replace what
/// does.
fn free_name(name: impl Fn(u32) -> PathBuf, exists: fn(&Path) -> bool) -> io::Result<PathBuf> {
    (1..=MOST_SIBLINGS)
        .map(name)
        .find(|path| !path.is_symlink() && !exists(path))
        .ok_or_else(|| io::Error::from(io::ErrorKind::AlreadyExists))
}

fn open_error<'a>(action: &'static str, path: &'a Path) -> impl Fn(io::Error) -> AuditError + 'a {
    move |source| AuditError::Open {
        action,
        path: path.to_owned(),
        source: Arc::new(source),
    }
}
