//! The tree over all records of one node's log, in the order in which they were written, through
//! every file that there was.

use kms_tlog::{Frontier, Hash, leaf};
use std::{
    io,
    path::{Path, PathBuf},
};

use crate::{full_file::each_line, tree_file::TreePart};

/// Beside a full file.
pub(crate) const TREE: &str = "tree";

/// How far the log has come.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct RecordTree {
    /// The records of the active file.
    active: TreePart,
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
    pub(crate) fn open(full: &[PathBuf], active: Vec<Hash>) -> io::Result<Self> {
        let before = after_all(full)?;
        let active = TreePart {
            before,
            leaves: active,
        };
        let now = active.after();
        Ok(Self { active, now })
    }

    pub(crate) fn push(&mut self, leaf: Hash) {
        self.active.leaves.push(leaf);
        self.now.push(leaf);
    }

    /// The active file is full: what is known of it is written down first, so that no file is
    /// without its part.
    pub(crate) fn close(&mut self, full: &Path) -> io::Result<()> {
        self.active.write(&full.with_extension(TREE))?;
        self.active = TreePart {
            before: self.now.clone(),
            leaves: Vec::new(),
        };
        Ok(())
    }

    pub(crate) fn now(&self) -> &Frontier {
        &self.now
    }

    /// How many records there were before those of the active file.
    pub(crate) fn before_active(&self) -> u64 {
        self.active.before.size()
    }

    /// At most `most` records from `from` on, as far as the active file has them.
    pub(crate) fn growth(&self, from: u64, most: usize) -> Option<Growth> {
        growth(&self.active, from, most)
    }
}

/// At most `most` records from `from` on, from the full file that has the first of them; from the
/// oldest that is left if that was deleted.
pub(crate) fn growth_of_files(
    full: &[PathBuf],
    from: u64,
    most: usize,
) -> io::Result<Option<Growth>> {
    let mut oldest = None;
    for path in full.iter().rev() {
        let Ok(part) = TreePart::read(&path.with_extension(TREE)) else {
            // From before there was a tree.
            break;
        };
        if part.before.size() <= from {
            return Ok(growth(&part, from, most));
        }
        oldest = Some(part);
    }
    Ok(oldest.and_then(|part| growth(&part, part.before.size(), most)))
}

fn growth(part: &TreePart, from: u64, most: usize) -> Option<Growth> {
    let known = usize::try_from(from.checked_sub(part.before.size())?).ok()?;
    let (old, new) = part.leaves.split_at_checked(known)?;
    let mut before = part.before.clone();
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
            RecordTree::open(&full, active).unwrap()
        };
        assert_eq!(reopened(), tree);
        fs::remove_file(full[2].with_extension(TREE)).unwrap();
        assert_eq!(reopened(), tree, "made anew");
        assert!(full[2].with_extension(TREE).exists());
        fs::remove_file(full[1].with_extension(TREE)).unwrap();
        assert_eq!(reopened(), tree);
        assert_eq!(
            RecordTree::open(&[], Vec::new()).unwrap(),
            RecordTree::default()
        );
    }

    #[test]
    fn what_somebody_lacks_is_found_in_whatever_file_it_is() {
        let directory = tempfile::tempdir().unwrap();
        let (full, tree) = log(directory.path(), 5);
        let mut known = Frontier::default();
        while known.size() < tree.now().size() {
            let growth = match tree.growth(known.size(), 2) {
                Some(growth) => growth,
                None => growth_of_files(&full, known.size(), 2).unwrap().unwrap(),
            };
            assert_eq!(growth.before, known);
            known.extend(growth.leaves);
        }
        assert_eq!(&known, tree.now());
        // What was deleted is left out.
        let later = growth_of_files(&full[1..], 0, 1).unwrap().unwrap();
        assert_eq!(later.before.size(), 5);
    }
}
