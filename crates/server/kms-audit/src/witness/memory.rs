//! What a node remembers of the logs of other Regions' nodes: a hash for each record, and the last
//! signed checkpoint. Whoever rewrites a log and its tree together is found out by what lies here.
//!
//! ```text
//! <log>/<number of the first record>.tree    hashes, some millions to a file
//! <log>/checkpoint                           signed by the log and by those who remember it
//! ```

use kms_tlog::{Checkpoint, Frontier, Note};
use parking_lot::Mutex;
use std::{
    collections::BTreeMap,
    fs::{self, OpenOptions},
    io::{self, Write},
    path::{Path, PathBuf},
};

use crate::store::{disk::has_room, record_tree::Growth, tree_file::TreePart};

const TREE: &str = "tree";
pub(crate) const CHECKPOINT: &str = "checkpoint";
/// 32 MiB of hashes.
const RECORDS_PER_FILE: usize = 1 << 20;
/// Of one node. It begins another log when it has lost its disk, which is rare; whoever has its
/// keys could begin as many as it likes.
pub(crate) const MOST_LOGS: usize = 16;

/// The remembered logs, in one directory.
#[derive(Debug)]
pub struct Memory {
    directory: PathBuf,
    /// How many files are kept of each log; the oldest go first.
    most_files: usize,
    /// Free space that others' logs never take.
    reserve_bytes: u64,
    /// One growth at a time: a node that had no answer in time asks again, beside the first.
    taking: Mutex<()>,
    known: Mutex<BTreeMap<String, Known>>,
}

/// The end of a remembered log.
#[derive(Debug, Clone)]
struct Known {
    tree: Frontier,
    file: PathBuf,
    records_in_file: usize,
}

/// Why nothing more is remembered of a log for now.
#[derive(Debug, thiserror::Error)]
pub enum MemoryError {
    /// More is remembered already.
    #[error("hashes of {size} records are already stored")]
    Behind {
        /// How many; to be continued from there.
        size: u64,
    },
    /// The records up to here are others than those that are remembered.
    #[error("the first {size} records do not match their stored hashes")]
    Rewritten {
        /// How many are remembered.
        size: u64,
    },
    /// The signed checkpoint is not that of the records.
    #[error("the checkpoint does not match the records")]
    OtherCheckpoint,
    /// A node has begun more logs than it may.
    #[error(
        "hashes are stored for too many logs of this node: delete those of logs that it has lost"
    )]
    TooManyLogs,
    /// The disk is for other things.
    #[error("not enough disk space for hashes of other Regions' audit records")]
    NoRoom,
    /// The disk failed.
    #[error("cannot access the stored audit record hashes")]
    Io(#[from] io::Error),
}

impl Memory {
    /// Opens or creates the directory. Keeps `most_files` of a million records each for each log.
    /// Leaves `reserve_bytes` of the disk free.
    pub fn open(directory: &Path, most_files: usize, reserve_bytes: u64) -> io::Result<Self> {
        fs::create_dir_all(directory)?;
        Ok(Self {
            directory: directory.to_owned(),
            most_files: most_files.max(1),
            reserve_bytes,
            taking: Mutex::default(),
            known: Mutex::default(),
        })
    }

    /// How many records of a log are remembered.
    pub fn size(&self, log: &str) -> io::Result<u64> {
        let known = self.known(log)?;
        Ok(known.map_or(0, |known| known.tree.size()))
    }

    /// Remembers the next records of a log, durably. `signed` is the log's checkpoint after them,
    /// whose signature the caller has verified.
    pub fn remember(&self, log: &str, growth: &Growth, signed: &Note) -> Result<(), MemoryError> {
        let _one = self.taking.lock();
        let known = self.known(log)?;
        if known.is_none() && self.logs_of_node(log)? >= MOST_LOGS {
            return Err(MemoryError::TooManyLogs);
        }
        let bytes = growth.leaves.len() as u64 * 32;
        if !has_room(&self.directory, bytes, self.reserve_bytes)? {
            return Err(MemoryError::NoRoom);
        }
        let size = known.as_ref().map_or(0, |known| known.tree.size());
        if growth.before.size() < size {
            return Err(MemoryError::Behind { size });
        }
        let continued = known.filter(|known| known.tree.size() == growth.before.size());
        if continued
            .as_ref()
            .is_some_and(|known| known.tree != growth.before)
        {
            return Err(MemoryError::Rewritten { size });
        }
        let mut tree = growth.before.clone();
        tree.extend(growth.leaves.iter().copied());
        let is_signed = Checkpoint::read(signed)
            .is_ok_and(|signed| (signed.size, signed.root) == (tree.size(), tree.root()));
        if !is_signed {
            return Err(MemoryError::OtherCheckpoint);
        }
        let known = match continued.filter(|known| known.records_in_file < RECORDS_PER_FILE) {
            Some(known) => append(known, growth, tree)?,
            // The first of this log, or the first after some that were deleted before anybody
            // remembered them.
            None => self.begin(log, growth, tree)?,
        };
        // After the hashes: it never speaks of more than is here.
        self.replace_checkpoint(log, signed)?;
        self.lock().insert(log.to_owned(), known);
        Ok(())
    }

    /// The last checkpoint, with every signature that is known.
    pub fn checkpoint(&self, log: &str) -> io::Result<Option<Note>> {
        match fs::read_to_string(self.of(log).join(CHECKPOINT)) {
            Ok(text) => Ok(text.parse().ok()),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(error),
        }
    }

    fn replace_checkpoint(&self, log: &str, signed: &Note) -> io::Result<()> {
        let path = self.of(log).join(CHECKPOINT);
        kms_os::file::replace(&path, signed.to_string().as_bytes())
    }

    fn begin(&self, log: &str, growth: &Growth, tree: Frontier) -> io::Result<Known> {
        let directory = self.of(log);
        super::create_dirs(&self.directory, &directory)?;
        let file = directory.join(format!("{:020}.{TREE}", growth.before.size()));
        let part = TreePart {
            before: growth.before.clone(),
            leaves: growth.leaves.clone(),
        };
        part.write(&file)?;
        let files = files(&directory)?;
        let too_many = files.len().saturating_sub(self.most_files);
        files.iter().take(too_many).try_for_each(fs::remove_file)?;
        Ok(Known {
            tree,
            file,
            records_in_file: growth.leaves.len(),
        })
    }

    fn known(&self, log: &str) -> io::Result<Option<Known>> {
        if let Some(known) = self.lock().get(log) {
            return Ok(Some(known.clone()));
        }
        let Some(file) = files(&self.of(log))?.pop() else {
            return Ok(None);
        };
        let part = TreePart::read(&file)?;
        // Without what a crash left of the last hash.
        part.write(&file)?;
        Ok(Some(Known {
            tree: part.after(),
            file,
            records_in_file: part.leaves.len(),
        }))
    }

    /// How many logs there are of the node that this one is of: its name ends with its own part.
    fn logs_of_node(&self, log: &str) -> io::Result<usize> {
        let node = log.rsplit_once('-').map_or(log, |(node, _)| node);
        let mut logs = 0;
        for entry in fs::read_dir(&self.directory)? {
            let name = entry?.file_name();
            let of = name.to_str().and_then(|name| name.rsplit_once('-'));
            logs += usize::from(of.is_some_and(|(of, _)| of == node));
        }
        Ok(logs)
    }

    fn of(&self, log: &str) -> PathBuf {
        self.directory.join(log)
    }

    fn lock(&self) -> parking_lot::MutexGuard<'_, BTreeMap<String, Known>> {
        self.known.lock()
    }
}

fn append(known: Known, growth: &Growth, tree: Frontier) -> io::Result<Known> {
    let bytes: Vec<u8> = growth.leaves.iter().flatten().copied().collect();
    let mut file = OpenOptions::new().append(true).open(&known.file)?;
    file.write_all(&bytes)?;
    file.sync_data()?;
    Ok(Known {
        tree,
        records_in_file: known.records_in_file + growth.leaves.len(),
        ..known
    })
}

/// Oldest first.
pub(crate) fn files(directory: &Path) -> io::Result<Vec<PathBuf>> {
    let entries = match fs::read_dir(directory) {
        Ok(entries) => entries,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        Err(error) => return Err(error),
    };
    let mut files = Vec::new();
    for entry in entries {
        let path = entry?.path();
        if path.extension().is_some_and(|found| found == TREE) {
            files.push(path);
        }
    }
    files.sort();
    Ok(files)
}

#[cfg(test)]
mod tests {
    use super::*;
    use kms_tlog::leaf;

    const LOG: &str = "us-east-1-1-ab";

    fn frontier(text: &str) -> Frontier {
        let mut tree = Frontier::default();
        tree.extend(text.bytes().map(|byte| leaf(&[byte])));
        tree
    }

    /// The records after `before`, which are bytes, and the checkpoint behind them.
    fn growth(before: &str, next: &str) -> (Growth, Note) {
        let growth = Growth {
            before: frontier(before),
            leaves: next.bytes().map(|byte| leaf(&[byte])).collect(),
        };
        let tree = frontier(&format!("{before}{next}"));
        let mut note = Checkpoint::of(LOG, &tree).note();
        let seed = zeroize::Zeroizing::new([1; 32]);
        note.sign(LOG, &kms_crypto::SigningKey::from_seed(seed));
        (growth, note)
    }

    fn remember(memory: &Memory, before: &str, next: &str) -> Result<(), MemoryError> {
        let (growth, note) = growth(before, next);
        memory.remember(LOG, &growth, &note)
    }

    #[test]
    fn a_log_is_remembered_as_it_grows_and_after_a_restart() {
        let directory = tempfile::tempdir().unwrap();
        let memory = Memory::open(directory.path(), 4, 0).unwrap();
        assert_eq!(memory.size(LOG).unwrap(), 0);
        remember(&memory, "", "abc").unwrap();
        remember(&memory, "abc", "de").unwrap();
        let memory = Memory::open(directory.path(), 4, 0).unwrap();
        assert_eq!(memory.size(LOG).unwrap(), 5);
        remember(&memory, "abcde", "f").unwrap();
        let last = memory.checkpoint(LOG).unwrap().unwrap();
        assert_eq!(
            Checkpoint::read(&last).unwrap().root,
            frontier("abcdef").root()
        );
        let parts = files(&directory.path().join(LOG)).unwrap();
        let part = TreePart::read(&parts[0]).unwrap();
        assert_eq!((parts.len(), part.after()), (1, frontier("abcdef")));
    }

    #[test]
    fn k_what_is_remembered_cannot_be_taken_back() {
        let directory = tempfile::tempdir().unwrap();
        let memory = Memory::open(directory.path(), 4, 0).unwrap();
        remember(&memory, "", "abcd").unwrap();
        let behind = remember(&memory, "ab", "x").unwrap_err();
        assert!(matches!(behind, MemoryError::Behind { size: 4 }));
        let rewritten = remember(&memory, "abxd", "e").unwrap_err();
        assert!(matches!(rewritten, MemoryError::Rewritten { size: 4 }));
        let (growth, _) = growth("abcd", "e");
        let (_, other) = self::growth("abcd", "f");
        let refused = memory.remember(LOG, &growth, &other).unwrap_err();
        assert!(matches!(refused, MemoryError::OtherCheckpoint));
        remember(&memory, "abcd", "e").unwrap();
    }

    /// A node that had no answer in time asks again, beside the first.
    #[test]
    fn the_same_growth_at_the_same_time_is_remembered_once() {
        for _ in 0..20 {
            let directory = tempfile::tempdir().unwrap();
            let memory = Memory::open(directory.path(), 4, 0).unwrap();
            remember(&memory, "", "ab").unwrap();
            std::thread::scope(|scope| {
                for _ in 0..4 {
                    scope.spawn(|| remember(&memory, "ab", "cd"));
                }
            });
            let files = files(&directory.path().join(LOG)).unwrap();
            assert_eq!(TreePart::read(&files[0]).unwrap().leaves.len(), 4);
        }
    }

    #[test]
    fn nobody_fills_the_disk_of_another_region() {
        let directory = tempfile::tempdir().unwrap();
        let full = Memory::open(directory.path(), 4, u64::MAX).unwrap();
        let refused = remember(&full, "", "a");
        assert!(matches!(refused, Err(MemoryError::NoRoom)));
        let memory = Memory::open(directory.path(), 4, 0).unwrap();
        let (growth, note) = growth("", "a");
        let begin = |log: String| memory.remember(&log, &growth, &note);
        for number in 0..MOST_LOGS {
            begin(format!("us-east-1-1-{number:016x}")).unwrap();
        }
        let one_more = begin(format!("us-east-1-1-{:016x}", 99));
        assert!(matches!(one_more, Err(MemoryError::TooManyLogs)));
        begin(format!("us-east-1-2-{:016x}", 99)).unwrap();
    }

    /// What was deleted by retention before anybody heard of it leaves a gap that shows.
    #[test]
    fn a_gap_begins_another_file_and_the_oldest_are_dropped() {
        let directory = tempfile::tempdir().unwrap();
        let memory = Memory::open(directory.path(), 2, 0).unwrap();
        remember(&memory, "", "a").unwrap();
        remember(&memory, "abc", "d").unwrap();
        remember(&memory, "abcde", "f").unwrap();
        let names = files(&directory.path().join(LOG)).unwrap();
        let names: Vec<_> = names
            .iter()
            .map(|path| path.file_stem().unwrap().to_str().unwrap())
            .collect();
        assert_eq!(names, [format!("{:020}", 3), format!("{:020}", 5)]);
    }
}
