//! Reads a log and what is remembered of it from their directories, to hold one against the other
//! wherever they were copied to.

use kms_tlog::{Checkpoint, Frontier, Hash, Note, Proof, Tree, leaf};
use kms_types::NodeId;
use std::{
    collections::{BTreeMap, HashMap},
    fs, io,
    path::{Path, PathBuf},
};

use crate::{
    record::{
        deletion::deletion,
        import::{LostLogChange, lost_log_change},
    },
    store::{
        full_file::{check_unambiguous, stored_path},
        listing::{Listed, files_of_records, if_there, snapshot},
        tree_file::TreePart,
    },
    witness::memory::{CHECKPOINT, files},
};

/// Of a log whose node deletes files before it is their turn.
const MOST_READINGS: usize = 5;

/// The records of a log as they lie there now.
#[derive(Debug, Clone, Default)]
pub struct LogText {
    /// A hash for each line of each file, the oldest first.
    pub leaves: Vec<Hash>,
    /// The files, and which line of all is their first.
    files: Vec<(PathBuf, usize)>,
    /// The hash of each record of a deletion, and up to which record it goes.
    deletions: HashMap<Hash, u64>,
    /// The hash of each record about a lost log, and what it says.
    lost_log_changes: HashMap<Hash, LostLogChange>,
    /// What is wrong with files as a whole. The others are read all the same.
    pub unreadable: Vec<String>,
    /// One was gone when it was its turn.
    lacks_file: bool,
}

/// What somebody remembers of a log.
#[derive(Debug, Clone)]
pub struct RememberedLog {
    /// Which record is the first that is remembered, from 0.
    pub first: u64,
    /// The records from there on.
    pub leaves: Vec<Hash>,
    /// The tree before them.
    before: Frontier,
    /// How far the log had come, signed by it and by who remembers it.
    pub checkpoint: Note,
}

impl LogText {
    /// Reads all files of a node's log, also while the node runs.
    pub fn read(directory: &Path, node: NodeId) -> io::Result<Self> {
        for _ in 1..MOST_READINGS {
            let text = Self::read_once(directory, node)?;
            // The record of a deletion may be in a later file than those that were read.
            if !text.lacks_file {
                return Ok(text);
            }
        }
        Self::read_once(directory, node)
    }

    fn read_once(directory: &Path, node: NodeId) -> io::Result<Self> {
        let mut text = Self::default();
        for file in snapshot(directory)? {
            let path = file.path.clone();
            let Some(of) = node_of(&path) else {
                let path = stored_path(&path);
                let why = format!(
                    "`{}` does not belong to any node, but audit queries read it",
                    path.display()
                );
                text.unreadable.push(why);
                continue;
            };
            if of == node
                && let Err(error) = text.read_file(file).and(check_unambiguous(&path))
            {
                text.lacks_file |= error.kind() == io::ErrorKind::NotFound;
                text.unreadable.push(error.to_string());
            }
        }
        Ok(text)
    }

    fn read_file(&mut self, file: Listed) -> io::Result<()> {
        let path = stored_path(&file.path);
        let lines = file.lines()?;
        self.files.push((path, self.leaves.len()));
        for line in lines {
            let line = line?;
            let hash = leaf(&line);
            self.leaves.push(hash);
            self.deletions
                .extend(deletion(&line).map(|until| (hash, until)));
            self.lost_log_changes
                .extend(lost_log_change(&line).map(|change| (hash, change)));
        }
        Ok(())
    }

    /// Up to which record the log says that the node has deleted the oldest.
    pub fn said_deleted_until(&self) -> u64 {
        self.deletions.values().copied().max().unwrap_or_default()
    }

    /// How much of that counts: anybody can write such a line, and only one that is remembered
    /// excuses records that are.
    pub fn deleted_until(&self, remembered: &RememberedLog) -> u64 {
        let known = remembered
            .leaves
            .iter()
            .filter_map(|hash| self.deletions.get(hash));
        let forgotten = self.said_deleted_until().min(remembered.first);
        known.copied().fold(forgotten, u64::max)
    }

    /// Returns the changes of lost logs whose records are remembered. Anyone can write others.
    pub fn lost_log_changes(&self, remembered: &RememberedLog) -> Vec<LostLogChange> {
        let known = remembered
            .leaves
            .iter()
            .filter_map(|hash| self.lost_log_changes.get(hash));
        known.cloned().collect()
    }

    /// In which file a line stands, and which line of it that is, from 1.
    pub fn place(&self, found: usize) -> Option<(&Path, usize)> {
        let after = self.files.partition_point(|(_, first)| *first <= found);
        let (path, first) = self.files.get(after.checked_sub(1)?)?;
        Some((path, found - first + 1))
    }
}

impl RememberedLog {
    /// Reads one log of a directory of remembered ones. What a gap separates from the newest is
    /// left out. Refuses what is not what was signed.
    pub fn read(directory: &Path) -> io::Result<Self> {
        let invalid = |why: &str| io::Error::new(io::ErrorKind::InvalidData, why.to_owned());
        let note = fs::read_to_string(directory.join(CHECKPOINT))?;
        let checkpoint: Note = note.parse().map_err(io::Error::other)?;
        let mut parts = Vec::new();
        for path in files(directory)?.iter().rev() {
            let part = TreePart::read(path)?;
            let follows = |next: &TreePart| part.after() == next.before;
            if !parts.last().is_none_or(follows) {
                break;
            }
            parts.push(part);
        }
        let newest = parts
            .first()
            .ok_or_else(|| invalid("no record hashes are stored"))?;
        let mut tree = newest.before.clone();
        let oldest = parts.last();
        let first = oldest.map_or(0, |part| part.before.size());
        let signed = Checkpoint::read(&checkpoint).map_err(io::Error::other)?;
        let covered =
            usize::try_from(signed.size.saturating_sub(tree.size())).unwrap_or(usize::MAX);
        // A crash may have come between the hashes and the checkpoint.
        tree.extend(newest.leaves.iter().take(covered).copied());
        if (tree.size(), tree.root()) != (signed.size, signed.root) {
            return Err(invalid(
                "the stored record hashes do not match the signed checkpoint",
            ));
        }
        let before = oldest.map_or_else(Frontier::default, |part| part.before.clone());
        let leaves = parts.into_iter().rev().flat_map(|part| part.leaves);
        let most = usize::try_from(signed.size - first).unwrap_or(usize::MAX);
        Ok(Self {
            first,
            before,
            leaves: leaves.take(most).collect(),
            checkpoint,
        })
    }

    /// That a record is among those that are remembered; none if it is not.
    pub fn prove(&self, record: &[u8]) -> Option<Proof> {
        let hash = leaf(record);
        let place = self.leaves.iter().position(|known| *known == hash)?;
        let index = self.first + u64::try_from(place).ok()?;
        let tree = Tree::new(self.before.clone(), self.leaves.clone());
        Some(Proof {
            index,
            path: tree.path(index, tree.size())?,
            checkpoint: self.checkpoint.clone(),
        })
    }
}

/// The nodes whose logs a directory has files of, each with the id of its log. Copies from
/// earlier releases have none.
pub fn logs_in(directory: &Path) -> io::Result<BTreeMap<NodeId, Option<String>>> {
    let mut logs = BTreeMap::new();
    for node in files_of_records(directory)?.iter().filter_map(node_of) {
        logs.insert(node, None);
    }
    // Also where all records were deleted.
    for entry in fs::read_dir(directory)? {
        let path = entry?.path();
        if let Some(node) = node_of(&path)
            && path.extension().is_some_and(|ending| ending == "id")
        {
            logs.insert(node, Some(fs::read_to_string(path)?.trim().to_owned()));
        }
    }
    Ok(logs)
}

/// Of a name as nodes give them: `audit-<node>.<ending>` or `audit-<node>-<time>.<ending>`.
fn node_of(path: impl AsRef<Path>) -> Option<NodeId> {
    let stem = path.as_ref().file_stem()?.to_str()?;
    let number = stem.strip_prefix("audit-")?.split('-').next()?;
    let node: NodeId = number.parse().ok()?;
    (node.to_string() == number).then_some(node)
}

/// The line of the record with this event id, as it stands there.
pub fn find_record(directory: &Path, node: NodeId, event_id: &str) -> io::Result<Option<Vec<u8>>> {
    let wanted = format!("\"eventID\":\"{event_id}\"");
    let files = snapshot(directory)?.into_iter();
    for file in files.filter(|file| node_of(&file.path) == Some(node)) {
        for line in if_there(file.lines())?.into_iter().flatten() {
            let line = line?;
            if contains(&line, wanted.as_bytes()) {
                return Ok(Some(line));
            }
        }
    }
    Ok(None)
}

fn contains(line: &[u8], text: &[u8]) -> bool {
    memchr::memmem::find(line, text).is_some()
}
