//! The tree over all records of one node's log, in the order in which they were written, through
//! every file that there was.

use kms_tlog::{Frontier, Hash, leaf};
use std::{
    io,
    path::{Path, PathBuf},
};

use crate::store::{full_file::each_line, tree_file::TreePart};

/// Beside a full file.
pub(crate) const TREE: &str = "tree";
/// Records between two marks. No call is recorded while those behind a mark are hashed again.
const MARK_EVERY: usize = 1024;

/// How far the log has come.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct RecordTree {
    /// The records of the active file.
    active: TreePart,
    /// The tree after every [`MARK_EVERY`] of them.
    marks: Vec<Frontier>,
    now: Frontier,
}

/// The next records of a log, for somebody who remembers it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Growth {
    /// What the tree was before them.
    pub before: Frontier,
    /// One hash for each.
    pub leaves: Vec<Hash>,
}

impl RecordTree {
    /// Continues the tree of the `full` files, oldest first, with the records of the active one.
    /// `start` is the file of [`Self::save_start`]; it counts if the newest full files are gone.
    pub(crate) fn open(full: &[PathBuf], start: &Path, active: Vec<Hash>) -> io::Result<Self> {
        let of_files = after_all(full)?;
        let saved = unless_lost(TreePart::read(start))?.map(|part| part.before);
        let saved = saved.filter(|saved| saved.size() > of_files.size());
        let mut tree = Self::after(saved.unwrap_or(of_files));
        active.into_iter().for_each(|leaf| tree.push(leaf));
        Ok(tree)
    }

    fn after(before: Frontier) -> Self {
        Self {
            now: before.clone(),
            marks: Vec::new(),
            active: TreePart {
                before,
                leaves: Vec::new(),
            },
        }
    }

    pub(crate) fn push(&mut self, leaf: Hash) {
        self.active.leaves.push(leaf);
        self.now.push(leaf);
        if self.active.leaves.len().is_multiple_of(MARK_EVERY) {
            self.marks.push(self.now.clone());
        }
    }

    /// The active file is full: what is known of it is written down first, so that no file is
    /// without its part.
    pub(crate) fn close(&mut self, full: &Path) -> io::Result<()> {
        self.active.write(&full.with_extension(TREE))?;
        *self = Self::after(self.now.clone());
        Ok(())
    }

    /// Saves the tree as it is before the active file, which must be empty.
    pub(crate) fn save_start(&self, path: &Path) -> io::Result<()> {
        self.active.write(path)
    }

    pub(crate) fn now(&self) -> &Frontier {
        &self.now
    }

    /// How many records there were before those of the active file.
    pub(crate) fn before_active(&self) -> u64 {
        self.active.before.size()
    }

    /// At most `most` records of the active file from `from` on, or from its first. None when
    /// there are not so many.
    pub(crate) fn growth(&self, from: u64, most: usize) -> Option<Growth> {
        let mark = self.marks.iter().rfind(|mark| mark.size() <= from);
        let mark = mark.unwrap_or(&self.active.before);
        let before_mark = usize::try_from(mark.size() - self.before_active()).ok()?;
        growth(mark, self.active.leaves.get(before_mark..)?, from, most)
    }
}

/// At most `most` records from `from` on, from the full file that has the first of them; from the
/// next that is left if that was deleted. Reads one file's hashes, however many there are.
pub(crate) fn growth_of_files(
    full: &[PathBuf],
    from: u64,
    most: usize,
) -> io::Result<Option<Growth>> {
    let mut failure = Ok(());
    // Files from before there was a tree are the oldest, and so are those that are being deleted.
    let past = full.partition_point(|path| {
        let records = unless_lost(TreePart::read_range(&path.with_extension(TREE)));
        let records = records.map_err(|error| failure = Err(error));
        records.ok().flatten().is_none_or(|had| had.end <= from)
    });
    failure?;
    for path in full.iter().skip(past) {
        if let Some(part) = unless_lost(TreePart::read(&path.with_extension(TREE)))? {
            return Ok(growth(&part.before, &part.leaves, from, most));
        }
    }
    Ok(None)
}

/// What is left out is never remembered: not so for a failure that may pass.
fn unless_lost<T>(read: io::Result<T>) -> io::Result<Option<T>> {
    use io::ErrorKind::{InvalidData, NotFound, UnexpectedEof};
    match read {
        Err(error) if matches!(error.kind(), NotFound | InvalidData | UnexpectedEof) => Ok(None),
        read => read.map(Some),
    }
}

fn growth(start: &Frontier, leaves: &[Hash], from: u64, most: usize) -> Option<Growth> {
    let known = usize::try_from(from.saturating_sub(start.size())).ok()?;
    let (old, new) = leaves.split_at_checked(known)?;
    let mut before = start.clone();
    before.extend(old.iter().copied());
    Some(Growth {
        before,
        leaves: new.iter().take(most).copied().collect(),
    })
}

/// What the tree is after the newest full file. A part that is missing is made anew from its
/// records; files from before there was a tree are not in it.
fn after_all(full: &[PathBuf]) -> io::Result<Frontier> {
    let mut without: Vec<PathBuf> = Vec::new();
    for path in full.iter().rev() {
        match TreePart::read(&path.with_extension(TREE)) {
            Ok(part) => {
                return without.iter().rev().try_fold(part.after(), |before, path| {
                    let leaves = leaves_of(path)?;
                    let part = TreePart { before, leaves };
                    part.write(&path.with_extension(TREE))?;
                    Ok(part.after())
                });
            }
            Err(_) => without.push(path.clone()),
        }
    }
    Ok(Frontier::default())
}

/// A hash for each line.
pub(crate) fn leaves_of(path: &Path) -> io::Result<Vec<Hash>> {
    each_line(path)?.map(|line| Ok(leaf(&line?))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;

    /// Three full files and an active one with `per_file` records each.
    fn log(directory: &Path, per_file: usize) -> (Vec<PathBuf>, RecordTree) {
        let mut tree = RecordTree::default();
        let mut full = Vec::new();
        for number in 0..3 {
            let path = directory.join(format!("audit-1-{number}.jsonl"));
            write(&path, &mut tree, number * per_file, per_file);
            tree.close(&path).unwrap();
            full.push(path);
        }
        write(
            &directory.join("audit-1.jsonl"),
            &mut tree,
            3 * per_file,
            per_file,
        );
        (full, tree)
    }

    fn write(path: &Path, tree: &mut RecordTree, from: usize, records: usize) {
        let lines: Vec<String> = (from..from + records).map(|n| format!("{{{n}}}")).collect();
        fs::write(path, lines.join("\n") + "\n").unwrap();
        lines
            .iter()
            .for_each(|line| tree.push(leaf(line.as_bytes())));
    }

    #[test]
    fn a_log_goes_on_with_the_same_tree_whatever_part_of_it_is_missing() {
        let directory = tempfile::tempdir().unwrap();
        let (full, tree) = log(directory.path(), 5);
        assert_eq!(tree.now().size(), 20);
        let reopened = || {
            let active = leaves_of(&directory.path().join("audit-1.jsonl")).unwrap();
            RecordTree::open(&full, Path::new("absent"), active).unwrap()
        };
        assert_eq!(reopened(), tree);
        fs::remove_file(full[2].with_extension(TREE)).unwrap();
        assert_eq!(reopened(), tree, "made anew");
        assert!(full[2].with_extension(TREE).exists());
        fs::remove_file(full[1].with_extension(TREE)).unwrap();
        assert_eq!(reopened(), tree);
        assert_eq!(
            RecordTree::open(&[], Path::new("absent"), Vec::new()).unwrap(),
            RecordTree::default()
        );
    }

    #[test]
    fn what_somebody_lacks_is_found_in_whatever_file_it_is() {
        let directory = tempfile::tempdir().unwrap();
        let (full, tree) = log(directory.path(), 5);
        let mut known = Frontier::default();
        while known.size() < tree.now().size() {
            let of_files = growth_of_files(&full, known.size(), 2).unwrap();
            let growth = of_files.or_else(|| tree.growth(known.size(), 2)).unwrap();
            assert_eq!(growth.before, known);
            known.extend(growth.leaves);
        }
        assert_eq!(&known, tree.now());
        // What was deleted is left out.
        let later = growth_of_files(&full[1..], 0, 1).unwrap().unwrap();
        assert_eq!(later.before.size(), 5);
        // Not so what cannot be read.
        fs::remove_file(full[0].with_extension(TREE)).unwrap();
        fs::create_dir(full[0].with_extension(TREE)).unwrap();
        assert!(growth_of_files(&full, 0, 1).is_err());
    }

    #[test]
    fn marks_change_nothing_about_a_growth() {
        let directory = tempfile::tempdir().unwrap();
        let (_, tree) = log(directory.path(), 2 * MARK_EVERY);
        let TreePart { before, leaves } = &tree.active;
        assert_eq!(tree.marks.len(), 2);
        for known in [0, 1023, 1024, 1025, 2048, 2049] {
            let from = before.size() + known;
            assert_eq!(tree.growth(from, 9), growth(before, leaves, from, 9));
        }
    }
}
