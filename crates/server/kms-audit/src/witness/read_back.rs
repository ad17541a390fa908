//! Reads a log and what is remembered of it from their directories, to hold one against the other
//! wherever they were copied to.

use kms_tlog::{Checkpoint, Frontier, Hash, Note, Proof, Tree, leaf};
use kms_types::NodeId;
use std::{
    cell::Cell,
    collections::{BTreeMap, HashMap, HashSet},
    fs::{self, File},
    io,
    ops::Range,
    path::{Path, PathBuf},
};

use crate::{
    record::{
        deletion::deletion,
        import::{LostLogChange, lost_log_change},
    },
    store::{
        compare::{Comparison, START_WINDOW},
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
    /// How many lines all files have.
    pub lines: usize,
    /// The hash of the newest.
    pub last: Option<Hash>,
    /// The files, and which line of all is their first.
    files: Vec<(PathBuf, usize)>,
    deletions: Vec<DeletionRecord>,
    /// The line of each record about a lost log, and what it says.
    lost_log_changes: Vec<(usize, LostLogChange)>,
    /// What is wrong with files as a whole. The others are read all the same.
    pub unreadable: Vec<String>,
    /// One was gone when it was its turn.
    lacks_file: bool,
}

#[derive(Debug, Clone)]
struct DeletionRecord {
    hash: Hash,
    /// The first record that the node has kept.
    until: u64,
}

/// What somebody remembers of a log. It reads the hashes a file at a time.
#[derive(Debug)]
pub struct RememberedLog {
    /// Where the hashes are stored.
    pub directory: PathBuf,
    /// Which records are remembered, from 0.
    pub records: Range<u64>,
    /// The oldest first.
    parts: Vec<VerifiedPart>,
    /// The tree before them.
    before: Frontier,
    /// How far the log had come, signed by it and by who remembers it.
    pub checkpoint: Note,
}

#[derive(Debug)]
struct VerifiedPart {
    /// Kept open, because its node may delete it.
    file: File,
    count: usize,
    /// Of the hashes that matched the checkpoint, so that no later read yields others.
    digest: Hash,
}

impl LogText {
    /// Reads all files of a node's log, also while the node runs. `consume` gets the hash of each
    /// line, the oldest first, and is called again if the node deletes a file meanwhile.
    pub fn read<T>(
        directory: &Path,
        node: NodeId,
        consume: impl Fn(&mut dyn Iterator<Item = Hash>) -> T,
    ) -> io::Result<(Self, T)> {
        let read_once = || {
            let mut text = Self::default();
            let files = snapshot(directory)?.into_iter();
            let mut leaves = files.flat_map(|file| text.read_file(file, node));
            let result = consume(&mut leaves);
            leaves.for_each(drop);
            io::Result::Ok((text, result))
        };
        for _ in 1..MOST_READINGS {
            let read = read_once()?;
            // The record of a deletion may be in a later file than those that were read.
            if !read.0.lacks_file {
                return Ok(read);
            }
        }
        read_once()
    }

    fn read_file(&mut self, file: Listed, node: NodeId) -> Vec<Hash> {
        let path = file.path.clone();
        let mut leaves = Vec::new();
        match node_of(&path) {
            None => self.unreadable.push(format!(
                "`{}` does not belong to any node, but audit queries read it",
                stored_path(&path).display()
            )),
            Some(of) if of == node => {
                let read = self.read_lines(file, &mut leaves);
                if let Err(error) = read.and(check_unambiguous(&path)) {
                    self.lacks_file |= error.kind() == io::ErrorKind::NotFound;
                    self.unreadable.push(error.to_string());
                }
            }
            Some(_) => {}
        }
        leaves
    }

    fn read_lines(&mut self, file: Listed, leaves: &mut Vec<Hash>) -> io::Result<()> {
        let path = stored_path(&file.path);
        let lines = file.lines()?;
        self.files.push((path, self.lines));
        for line in lines {
            let line = line?;
            let hash = leaf(&line);
            leaves.push(hash);
            self.deletions
                .extend(deletion(&line).map(|until| DeletionRecord { hash, until }));
            self.lost_log_changes
                .extend(lost_log_change(&line).map(|change| (self.lines, change)));
            self.lines += 1;
            self.last = Some(hash);
        }
        Ok(())
    }

    /// Up to which record the log says that the node has deleted the oldest.
    pub fn said_deleted_until(&self) -> u64 {
        self.deletions.iter().map(|it| it.until).max().unwrap_or(0)
    }

    /// How much of that counts: anybody can write such a line, and only one that is remembered
    /// excuses records that are.
    pub fn deleted_until(&self, remembered: &RememberedLog) -> io::Result<u64> {
        let forgotten = self.said_deleted_until().min(remembered.records.start);
        let open = self.deletions.iter().filter(|it| it.until > forgotten);
        let known = remembered.numbers(open.clone().map(|it| it.hash))?;
        let known = open.filter(|it| known.contains_key(&it.hash));
        Ok(known.map(|it| it.until).fold(forgotten, u64::max))
    }

    /// Returns the changes of lost logs whose records are remembered. Anyone can write others.
    pub fn lost_log_changes(&self, comparison: &Comparison) -> Vec<LostLogChange> {
        let all = self.lost_log_changes.iter();
        let known = all.filter(|(line, _)| comparison.is_matched(*line));
        known.map(|(_, change)| change.clone()).collect()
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
        let signed = Checkpoint::read(&checkpoint).map_err(io::Error::other)?;
        let paths = files(directory)?;
        let opened = paths.iter().map(|path| if_there(File::open(path)));
        let opened = opened.collect::<io::Result<Vec<_>>>()?;
        let mut parts = Vec::new();
        let mut before = None;
        for file in opened.into_iter().rev().map_while(|file| file) {
            let mut part = TreePart::read_file(&file)?;
            match &before {
                Some(next) if part.after() == *next => {}
                Some(_) => break,
                None => {
                    // A crash may have come between the hashes and the checkpoint.
                    let covered = signed.size.saturating_sub(part.before.size());
                    part.leaves
                        .truncate(usize::try_from(covered).unwrap_or(usize::MAX));
                    let tree = part.after();
                    if (tree.size(), tree.root()) != (signed.size, signed.root) {
                        return Err(invalid(
                            "the stored record hashes do not match the signed checkpoint",
                        ));
                    }
                }
            }
            parts.push(VerifiedPart {
                file,
                count: part.leaves.len(),
                digest: leaf(part.leaves.as_flattened()),
            });
            before = Some(part.before);
        }
        parts.reverse();
        let before = before.ok_or_else(|| invalid("no record hashes are stored"))?;
        Ok(Self {
            directory: directory.to_owned(),
            records: before.size()..signed.size,
            parts,
            before,
            checkpoint,
        })
    }

    /// Gives `consume` the remembered hashes, the oldest first.
    fn scan<T>(&self, consume: impl FnOnce(&mut dyn Iterator<Item = Hash>) -> T) -> io::Result<T> {
        let failure = Cell::new(None);
        let parts = self.parts.iter().map(VerifiedPart::read);
        let parts = parts.map_while(|part| part.map_err(|it| failure.set(Some(it))).ok());
        let result = consume(&mut parts.flatten());
        failure.take().map_or(Ok(result), Err)
    }

    /// Compares the hashes of a log's lines with the remembered ones.
    pub fn compare(&self, found: impl Iterator<Item = Hash>) -> io::Result<Comparison> {
        let first = self.records.start;
        self.scan(|stored| {
            self.scan(|again| Comparison::new(found, stored, again, first, START_WINDOW))
        })?
    }

    /// Returns the number of the newest record with each of these hashes that is remembered.
    pub fn numbers(
        &self,
        hashes: impl IntoIterator<Item = Hash>,
    ) -> io::Result<HashMap<Hash, u64>> {
        let wanted = HashSet::<Hash>::from_iter(hashes);
        if wanted.is_empty() {
            return Ok(HashMap::new());
        }
        self.scan(|stored| {
            let numbered = stored.zip(self.records.clone());
            numbered.filter(|(hash, _)| wanted.contains(hash)).collect()
        })
    }

    /// That a record is among those that are remembered; none if it is not.
    pub fn prove(&self, record: &[u8]) -> io::Result<Option<Proof>> {
        let Some(index) = self.numbers([leaf(record)])?.into_values().next() else {
            return Ok(None);
        };
        let tree = Tree::new(self.before.clone(), self.scan(|stored| stored.collect())?);
        Ok(tree.path(index, tree.size()).map(|path| Proof {
            index,
            path,
            checkpoint: self.checkpoint.clone(),
        }))
    }
}

impl VerifiedPart {
    fn read(&self) -> io::Result<Vec<Hash>> {
        let mut leaves = TreePart::read_file(&self.file)?.leaves;
        leaves.truncate(self.count);
        match leaf(leaves.as_flattened()) == self.digest {
            true => Ok(leaves),
            false => Err(io::Error::other(
                "the stored record hashes have changed while they were read",
            )),
        }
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
