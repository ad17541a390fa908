//! Scrubbing: reads compressed files that nobody asks for, so that damage is known while another
//! node still has the same records.
//!
//! Repairs nothing, and believes the files' own checksums: forgeries are for `verify.rs`.

use std::{
    collections::{BTreeMap, BTreeSet},
    mem,
};

use crate::FullFile;

/// A pass over files, and the damage that all passes have found.
#[derive(Debug, Default)]
pub struct Scrub {
    waiting: Vec<FullFile>,
    /// Each with when it had last been changed.
    damaged: BTreeMap<FullFile, Option<(i64, i64)>>,
    /// When each file had last been changed, as of the last [`Self::follow`].
    listed: BTreeMap<FullFile, Option<(i64, i64)>>,
}

impl Scrub {
    /// Begins a pass, from the last of the files to the first.
    pub fn begin(&mut self, files: Vec<FullFile>) {
        self.waiting = files;
    }

    /// Compares `files` with the previous listing. A file that has changed is read next, and a new
    /// one at the end of the pass.
    pub fn follow(&mut self, files: &[FullFile]) {
        let listed = files.iter().map(|file| (file.clone(), file.changed_at()));
        let before = mem::replace(&mut self.listed, listed.collect());
        let mut new = Vec::new();
        for (file, changed_at) in &self.listed {
            match before.get(file) {
                None => new.push(file.clone()),
                Some(known) if known != changed_at => self.waiting.push(file.clone()),
                Some(_) => {}
            }
        }
        self.waiting.splice(..0, new);
        // Each file keeps its earliest turn only, so the queue is never longer than the listing.
        let mut queued = BTreeSet::new();
        self.waiting.reverse();
        self.waiting
            .retain(|file| self.listed.contains_key(file) && queued.insert(file.clone()));
        self.waiting.reverse();
    }

    /// True when every file of the pass was read.
    pub fn is_through(&self) -> bool {
        self.waiting.is_empty()
    }

    /// Reads the next file of the pass, and those damaged ones that were replaced or deleted since.
    pub fn step(&mut self) {
        let is_touched = |file: &FullFile, at: &mut _| file.changed_at() != *at;
        let touched = self.damaged.extract_if(.., is_touched);
        let due: Vec<FullFile> = touched.map(|(file, _)| file).collect();
        for file in due.into_iter().chain(self.waiting.pop()) {
            // Before it is read: what is put in its place meanwhile is read again.
            let changed_at = file.changed_at();
            match file.is_damaged() {
                true => {
                    file.discard_index();
                    self.damaged.insert(file, changed_at)
                }
                false => self.damaged.remove(&file),
            };
        }
    }

    /// In the order of their names.
    pub fn damaged(&self) -> impl Iterator<Item = &FullFile> {
        self.damaged.keys()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::store::compressed::compress;
    use std::fs;

    #[test]
    fn a_file_that_is_new_or_changed_does_not_wait_for_the_next_pass() {
        let directory = tempfile::tempdir().unwrap();
        let path = |name| directory.path().join(format!("audit-1-{name}.jsonl.zst"));
        let intact = compress(&b"some records\n"[..]).unwrap();
        let mut scrub = Scrub::default();
        let mut step = || {
            scrub.follow(&FullFile::all(directory.path(), "audit-1", 0).unwrap());
            scrub.step();
            (scrub.damaged().count(), scrub.is_through())
        };
        fs::write(path("a"), &intact).unwrap();
        assert_eq!(step(), (0, true));
        fs::write(path("b"), &intact[1..]).unwrap();
        assert_eq!(step(), (1, true));
        // Times of files are as coarse as the kernel's tick.
        std::thread::sleep(std::time::Duration::from_millis(20));
        fs::write(path("a"), &intact[1..]).unwrap();
        assert_eq!(step(), (2, true));
    }

    #[test]
    fn damage_is_known_until_the_file_is_replaced_or_gone() {
        let directory = tempfile::tempdir().unwrap();
        let path = |name| directory.path().join(format!("audit-1-{name}.jsonl.zst"));
        let whole = compress(&b"some records\n"[..]).unwrap();
        let mut flipped = whole.clone();
        flipped[12] ^= 1;
        fs::write(path("flipped"), &flipped).unwrap();
        fs::write(path("short"), &whole[..whole.len() - 1]).unwrap();
        fs::write(path("whole"), &whole).unwrap();
        fs::write(path("plain").with_extension(""), "some records\n").unwrap();
        let mut scrub = Scrub::default();
        scrub.begin(FullFile::all(directory.path(), "audit-1", 0).unwrap());
        let mut step = || {
            scrub.step();
            let damaged: Vec<_> = scrub.damaged().map(FullFile::compressed_path).collect();
            (damaged, scrub.is_through())
        };
        assert_eq!(step(), (vec![], false));
        assert_eq!(step(), (vec![path("short")], false));
        assert_eq!(step(), (vec![path("short")], false));
        assert_eq!(step(), (vec![path("flipped"), path("short")], true));

        // Times of files are as coarse as the kernel's tick.
        std::thread::sleep(std::time::Duration::from_millis(20));
        fs::write(path("short"), &flipped).unwrap();
        fs::write(path("flipped"), &whole).unwrap();
        assert_eq!(step().0, [path("short")]);
        fs::remove_file(path("short")).unwrap();
        assert_eq!(step(), (vec![], true));
    }
}
