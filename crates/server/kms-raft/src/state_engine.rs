//! The ordered map that the applied state is stored in, behind a trait: sled in a node, memory in a
//! simulation.
//!
//! Deliberately absent: what is in it, and whether it is to be trusted (`applied_store.rs`).

use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};

/// Values to set, and keys to remove where there is none.
pub type StateBatch = BTreeMap<Vec<u8>, Option<Vec<u8>>>;

/// A key and its value.
pub type StateRecord = (Vec<u8>, Vec<u8>);

/// Records by key, read as they are asked for.
pub type StateScan = Box<dyn Iterator<Item = io::Result<StateRecord>>>;

/// Opens and sets aside stored states.
pub trait StateEngine: Send + Sync {
    /// Opens or creates the one in `dir`, and hands all that it holds to `found`, in key order.
    fn open(
        &self,
        dir: &Path,
        found: &mut dyn FnMut(StateRecord),
    ) -> io::Result<Box<dyn StateTree>>;
    /// Moves the one in `dir` away, so that the next `open` finds nothing; returns where to.
    fn set_aside(&self, dir: &Path) -> io::Result<PathBuf>;
}

/// One stored state.
pub trait StateTree: Send + Sync {
    /// Everything. Records that it has passed may be changed meanwhile.
    fn scan(&self) -> StateScan;
    /// Carries out a batch: after a crash all of it is there, or none.
    fn apply(&self, batch: StateBatch) -> io::Result<()>;
    /// Returns once every batch so far would survive a power cut.
    fn sync(&self) -> io::Result<()>;
}

/// All state is in memory as well; sled's own cache only has to carry the write path.
const CACHE_BYTES: u64 = 32 << 20;
/// sled writes a batch when it gets it. Its own thread is left with tidying up.
const TIDY_EVERY_MS: u64 = 2_000;

/// sled; the only module that knows it.
pub(crate) struct Sled;

impl StateEngine for Sled {
    /// sled can panic on what a power cut left. Where panics unwind they are caught; where they
    /// abort, the file that is still there at the next start says so.
    fn open(
        &self,
        dir: &Path,
        found: &mut dyn FnMut(StateRecord),
    ) -> io::Result<Box<dyn StateTree>> {
        let marker = opening_marker(dir);
        if marker.exists() {
            // The caller sets this state aside and opens an empty one: the marker must be gone by
            // then.
            std::fs::remove_file(&marker)?;
            return Err(io::Error::other(
                "the process exited while opening the sled database",
            ));
        }
        File::create(&marker)?;
        let opened = catch_unwind(AssertUnwindSafe(|| SledTree::open(dir, found)));
        std::fs::remove_file(&marker)?;
        match opened {
            Ok(tree) => Ok(Box::new(tree?)),
            Err(_) => Err(io::Error::other("sled panicked while opening the database")),
        }
    }

    /// Renames the directory to the first free `state.broken-<n>`.
    fn set_aside(&self, dir: &Path) -> io::Result<PathBuf> {
        let free = (1u32..)
            .map(|n| dir.with_extension(format!("broken-{n}")))
            .find(|p| !p.exists());
        let aside = free.ok_or(io::ErrorKind::AlreadyExists)?;
        if dir.exists() {
            std::fs::rename(dir, &aside)?;
        }
        Ok(aside)
    }
}

/// There while sled opens the state in `dir`, and after the process has ended over that.
pub(crate) fn opening_marker(dir: &Path) -> PathBuf {
    dir.with_extension("opening")
}

struct SledTree {
    db: sled::Db,
    tree: sled::Tree,
    dir: PathBuf,
}

impl SledTree {
    fn open(dir: &Path, found: &mut dyn FnMut(StateRecord)) -> io::Result<Self> {
        let config = sled::Config::new()
            .path(dir)
            .cache_capacity(CACHE_BYTES)
            .flush_every_ms(Some(TIDY_EVERY_MS));
        let db = with_timer_slack(|| config.open())?;
        let tree = db.open_tree("applied")?;
        let opened = Self {
            db,
            tree,
            dir: dir.to_owned(),
        };
        // Reading everything here keeps sled's panics on damaged pages inside the guard.
        for record in opened.scan() {
            found(record?);
        }
        Ok(opened)
    }
}

/// sled starts seven threads that wake every second to find nothing, and has no setting for it.
/// They inherit by how much the kernel may put off their timers (`PR_SET_TIMERSLACK`), as does the
/// one that tidies up. Work wakes them as soon as ever.
fn with_timer_slack<T>(start_threads: impl FnOnce() -> T) -> T {
    use kms_os::platform::set_timer_slack;
    const SLACK_NS: u64 = 6_000_000_000;

    // Where a sandbox refuses it, they wake more often.
    let _ = set_timer_slack(SLACK_NS);
    let started = catch_unwind(AssertUnwindSafe(start_threads));
    // Also after a panic: this thread goes on to other work.
    let _ = set_timer_slack(0);
    started.unwrap_or_else(|panic| std::panic::resume_unwind(panic))
}

impl StateTree for SledTree {
    fn scan(&self) -> StateScan {
        let records = self.tree.iter();
        Box::new(records.map(|item| Ok(item.map(|(key, value)| (key.to_vec(), value.to_vec()))?)))
    }

    fn apply(&self, changes: StateBatch) -> io::Result<()> {
        let mut batch = sled::Batch::default();
        for (key, value) in changes {
            match value {
                Some(value) => batch.insert(key, value),
                None => batch.remove(key),
            }
        }
        self.tree.apply_batch(batch)?;
        release_garbage();
        Ok(())
    }

    /// Flushes sled, then fsyncs its files: without the second step acknowledged batches were lost
    /// in 30 of 32 power cuts (docs/adr/0002-storage.md).
    fn sync(&self) -> io::Result<()> {
        // Not afterwards: sled's flusher reads the current buffer without an epoch guard, and may
        // still point to the one that this flush retires. A batch waits for the flusher first.
        release_garbage();
        self.db.flush()?;
        sync_tree(&self.dir)
    }
}

/// sled frees memory through a list in each thread, which is collected only when it is full. Our
/// threads call sled so rarely that each would keep dozens of 512 KiB write buffers for hours.
fn release_garbage() {
    sled::crossbeam_pin().flush();
}

fn sync_tree(dir: &Path) -> io::Result<()> {
    for entry in std::fs::read_dir(dir)? {
        let entry = entry?;
        match entry.file_type()?.is_dir() {
            true => sync_tree(&entry.path())?,
            false => sync_file(&entry.path())?,
        }
    }
    File::open(dir)?.sync_all()
}

/// sled removes its own snapshot files at any time.
fn sync_file(path: &Path) -> io::Result<()> {
    match File::open(path) {
        Ok(file) => file.sync_all(),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        Err(error) => Err(error),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::{sync::mpsc, thread, time::Duration};

    /// Returns whether another thread can free what this one had retired before `call`.
    fn releases_garbage(call: impl FnOnce(&dyn StateTree) -> io::Result<()>) -> bool {
        let dir = tempfile::tempdir().unwrap();
        let tree = Sled.open(&dir.path().join("state"), &mut drop).unwrap();
        let (freed, is_freed) = mpsc::channel();
        // With an empty list, one call cannot fill it.
        sled::crossbeam_pin().flush();
        sled::crossbeam_pin().defer(move || freed.send(()));
        call(&*tree).unwrap();
        let collector = thread::spawn(move || {
            (0..3_000).any(|_| {
                sled::crossbeam_pin().flush();
                is_freed.recv_timeout(Duration::from_millis(10)).is_ok()
            })
        });
        collector.join().unwrap()
    }

    #[test]
    fn a_sync_releases_the_earlier_garbage_of_its_thread() {
        assert!(releases_garbage(|tree| tree.sync()));
    }

    #[test]
    fn a_thread_keeps_no_garbage_after_a_batch() {
        let batch = StateBatch::from([(vec![1], Some(vec![2]))]);
        assert!(releases_garbage(|tree| tree.apply(batch)));
    }
}
