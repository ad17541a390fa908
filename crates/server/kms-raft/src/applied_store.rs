//! The applied state as stored: what has changed, one page after another, and the mark
//! (docs/adr/0002-storage.md).
//!
//! ```text
//! m            the mark: how far the state goes, and a sum over its pages
//! n            the numbers of the pages that count
//! p ‖ !number  changes; of those of one record the last counts, which is read first
//! r ‖ key      a record as earlier releases wrote it; counts as long as page 0 does
//! ```
//!
//! Holds nothing that cannot be rebuilt from snapshot and log, so a store that does not open, has
//! lost a page, or says what the log does not, is set aside and never repaired.

use crate::applied::{Applied, AppliedMark};
use crate::applied_changes::{read_change, write_change};
use crate::decoder::decode_while;
use crate::disk::is_full;
use crate::rules;
use crate::state_engine::{StateBatch, StateEngine, StateRecord, StateTree};
use kms_state::{Change, DecodeError, State};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::collections::HashSet;
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;
use std::{io, mem};

const MARK_KEY: &[u8] = b"m";
const PAGES_KEY: &[u8] = b"n";
const PAGE_PREFIX: u8 = b'p';
const RECORD_PREFIX: u8 = b'r';
/// Stands in the place of the mark while a snapshot takes the place of what was stored.
const REPLACING: &[u8] = b"";
/// A page is full at this size. sled keeps sixteen together, and gives what exceeds 128 KiB a file
/// of its own.
const PAGE_BYTES: usize = 6 << 10;
/// Many pages are written in batches of so many, so that they are not in memory twice.
const BATCH_PAGES: usize = 256;

/// Why a stored state is not used.
#[derive(Debug, thiserror::Error)]
pub(crate) enum AppliedStoreError {
    #[error("cannot open it: {0}")]
    Engine(#[from] io::Error),
    #[error(transparent)]
    Decode(#[from] DecodeError),
    #[error("a record has an unknown key")]
    UnknownKey,
    #[error("cannot decode a page")]
    Page,
    #[error("it has records but no marker of the last applied entry")]
    Unmarked,
    #[error("records were lost or changed")]
    SumMismatch,
    #[error("it is at {0}, which neither the log nor a snapshot contains")]
    Ahead(String),
}

/// The store; clones share it.
#[derive(Clone)]
pub(crate) struct AppliedStore {
    tree: Arc<dyn StateTree>,
    /// Held by whoever writes, so that batches keep their order. None after a failure: a later
    /// batch would put a right sum on a state that lacks the earlier one (A3).
    written: Arc<Mutex<Option<Written>>>,
    waiting: Arc<Mutex<Waiting>>,
}

/// What the tree holds.
struct Written {
    /// Shares all that has not changed since with the state that calls are served from.
    state: State,
    mark: AppliedMark,
    pages: Pages,
    /// The pages may hold an earlier version of a key, or of another record with secrets.
    has_superseded: bool,
}

/// The pages that count.
#[derive(Default)]
struct Pages {
    numbers: Range<u64>,
    sum: RecordSum,
    size_bytes: u64,
}

impl Pages {
    /// None yet, in a place where these are not overwritten.
    fn following(&self) -> Self {
        let first = self.numbers.end + 1;
        Self {
            numbers: first..first,
            ..Self::default()
        }
    }

    fn count(&mut self, key: &[u8], value: &[u8]) {
        self.sum.add(key, value);
        self.size_bytes += value.len() as u64;
    }

    /// True for what is left of an earlier state, or of a write that did not end.
    fn leaves_out(&self, key: &[u8]) -> bool {
        match key.split_first() {
            Some((&PAGE_PREFIX, number)) => !number
                .try_into()
                .is_ok_and(|number| self.numbers.contains(&!u64::from_be_bytes(number))),
            Some((&RECORD_PREFIX, _)) => self.numbers.start > 0,
            _ => false,
        }
    }
}

fn page_key(number: u64) -> Vec<u8> {
    [&[PAGE_PREFIX], &(!number).to_be_bytes()[..]].concat()
}

/// What is applied and not written yet.
#[derive(Default)]
struct Waiting {
    newest: Option<Applied>,
    /// It does not descend from what was written last.
    is_replacement: bool,
}

/// What reading a store has found beside the records of the state.
#[derive(Default)]
struct Found {
    mark: Option<Vec<u8>>,
    pages: Pages,
    /// The records whose last change was read.
    seen: HashSet<Vec<u8>>,
    has_leftovers: bool,
    damage: Option<AppliedStoreError>,
}

impl Found {
    /// Takes what the tree holds, in the order of its keys, and hands on the records of the state.
    fn note(&mut self, (key, value): StateRecord, found: &mut dyn FnMut(StateRecord)) {
        match key.split_first() {
            _ if key == MARK_KEY => self.mark = Some(value),
            _ if key == PAGES_KEY => match kms_state::decode(&value) {
                Ok(numbers) => self.pages.numbers = numbers,
                Err(error) => self.damage = Some(error.into()),
            },
            _ if self.pages.leaves_out(&key) => self.has_leftovers = true,
            Some((&PAGE_PREFIX, _)) => {
                self.pages.count(&key, &value);
                self.read_page(&value, found);
            }
            Some((&RECORD_PREFIX, record)) => {
                self.pages.count(&key, &value);
                if !self.seen.contains(record) {
                    found((record.to_vec(), value));
                }
            }
            _ => self.damage = Some(AppliedStoreError::UnknownKey),
        }
    }

    fn read_page(&mut self, mut page: &[u8], found: &mut dyn FnMut(StateRecord)) {
        while !page.is_empty() {
            let Ok(Some(Change { key, value })) = read_change(&mut page) else {
                self.damage = Some(AppliedStoreError::Page);
                return;
            };
            if self.seen.insert(key.clone())
                && let Some(value) = value
            {
                found((key, value));
            }
        }
    }

    /// How far the records go, if they are all there and as they were written.
    fn mark(&mut self) -> Result<AppliedMark, AppliedStoreError> {
        if let Some(damage) = self.damage.take() {
            return Err(damage);
        }
        let sum = self.pages.sum;
        let stored = self.mark.as_deref().map(kms_state::decode::<StoredMark>);
        match stored.transpose()? {
            None if sum == RecordSum::default() => Ok(AppliedMark::default()),
            // The mark is written with the numbers of the pages, so something was lost.
            None => Err(AppliedStoreError::Unmarked),
            Some(stored) if rules::is_intact(stored.sum, sum) => Ok(stored.mark),
            Some(_) => Err(AppliedStoreError::SumMismatch),
        }
    }
}

/// A hash of what the tree holds that grows with it: the wrapping sum of the hashes of its entries.
/// It finds what the engine lost without an error; it need not resist an attacker, who could
/// rewrite both.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
struct RecordSum(u128);

impl RecordSum {
    fn add(&mut self, key: &[u8], value: &[u8]) {
        self.0 = self.0.wrapping_add(record_hash(key, value));
    }
}

fn record_hash(key: &[u8], value: &[u8]) -> u128 {
    // The length tells `ab`, `c` from `a`, `bc`.
    let hash = kms_crypto::sha256(&[&(key.len() as u64).to_le_bytes(), key, value]);
    hash.first_chunk::<16>()
        .map_or(0, |half| u128::from_le_bytes(*half))
}

/// The mark as stored, written in the same batch as the records it sums up.
#[derive(Serialize, Deserialize)]
struct StoredMark {
    mark: AppliedMark,
    sum: RecordSum,
}

impl AppliedStore {
    /// Opens the store in `dir` if what it holds is sound and `check` agrees; otherwise sets it
    /// aside and starts an empty one.
    pub(crate) fn open(
        engine: &dyn StateEngine,
        dir: &Path,
        check: impl FnOnce(&AppliedMark) -> Result<(), AppliedStoreError>,
    ) -> io::Result<(Self, Applied)> {
        match Self::open_existing(engine, dir)
            .and_then(|(store, applied)| check(&applied.mark()).map(|()| (store, applied)))
        {
            Ok(opened) => Ok(opened),
            // The disk has no room, which says nothing of what is on it.
            Err(AppliedStoreError::Engine(error)) if is_full(&error) => Err(error),
            Err(reason) => {
                let aside = engine.set_aside(dir)?;
                tracing::warn!(
                    %reason,
                    aside = %aside.display(),
                    "moved the unusable stored state aside; rebuilding it"
                );
                // When an empty store does not open either, the disk fails and not what was on it.
                Self::open_existing(engine, dir).map_err(io::Error::other)
            }
        }
    }

    fn open_existing(
        engine: &dyn StateEngine,
        dir: &Path,
    ) -> Result<(Self, Applied), AppliedStoreError> {
        let mut found = Found::default();
        let (tree, state) =
            decode_while(|decode| engine.open(dir, &mut |record| found.note(record, decode)));
        let tree: Arc<dyn StateTree> = tree?.into();
        // No damage, and nothing for an operator to look at: snapshot and log are written over it.
        let is_replacement = found.mark.as_deref() == Some(REPLACING);
        let applied = match is_replacement {
            true => Applied::default(),
            false => Applied::new(found.mark()?, state?),
        };
        if found.has_leftovers {
            sweep(&*tree, &found.pages)?;
        }
        let written = Written {
            state: applied.state.clone(),
            mark: applied.mark(),
            has_superseded: found.pages.size_bytes > 0,
            pages: found.pages,
        };
        let store = Self {
            tree,
            written: Arc::new(Mutex::new(Some(written))),
            waiting: Arc::default(),
        };
        if is_replacement {
            store.replace(applied.clone());
        }
        Ok((store, applied))
    }

    /// Takes what more entries have made of the state, for the next [`Self::flush`].
    pub(crate) fn push(&self, applied: Applied) {
        self.waiting.lock().newest = Some(applied);
    }

    /// Takes a state that a durable snapshot has in the place of all before, for the next
    /// [`Self::flush`].
    pub(crate) fn replace(&self, applied: Applied) {
        *self.waiting.lock() = Waiting {
            newest: Some(applied),
            is_replacement: true,
        };
    }

    /// Writes what waits.
    pub(crate) fn flush(&self) -> io::Result<()> {
        self.change(|written| {
            let waiting = mem::take(&mut *self.waiting.lock());
            let Some(applied) = waiting.newest else {
                return Ok(());
            };
            written.mark = applied.mark();
            let earlier = mem::replace(&mut written.state, applied.state);
            if waiting.is_replacement {
                // It shares nothing with the new one, and takes as much memory.
                drop(earlier);
                // The disk need not have room for both.
                self.clear(&written.pages.following())?;
                return self.write_anew(written);
            }
            written.has_superseded =
                written.has_superseded || written.state.has_superseded(&earlier);
            let changes = written.state.changes_since(&earlier);
            self.append(changes, &written.mark, &mut written.pages)
        })
    }

    /// Returns once all that was taken so far would survive a power cut.
    pub(crate) fn sync(&self) -> io::Result<()> {
        self.flush()?;
        self.tree.sync()
    }

    /// Drops the changes that later ones have overtaken: if key material may be among them, or if
    /// they are a third of all. `state_bytes` is the size of a snapshot.
    pub(crate) fn compact(&self, state_bytes: u64) -> io::Result<()> {
        self.change(|written| {
            let is_large = written.pages.size_bytes > state_bytes + state_bytes / 2;
            match written.has_superseded || is_large {
                true => self.rewrite(written),
                false => Ok(()),
            }
        })
    }

    fn change(&self, write: impl FnOnce(&mut Written) -> io::Result<()>) -> io::Result<()> {
        let mut kept = self.written.lock();
        let failed = || io::Error::other("an earlier write of the stored state has failed");
        let mut written = kept.take().ok_or_else(failed)?;
        write(&mut written)?;
        *kept = Some(written);
        Ok(())
    }

    /// Leaves no state, and `none` as the pages that count.
    fn clear(&self, none: &Pages) -> io::Result<()> {
        self.tree.apply(StateBatch::from([
            (MARK_KEY.to_vec(), Some(REPLACING.to_vec())),
            (PAGES_KEY.to_vec(), Some(kms_state::encode(&none.numbers))),
        ]))?;
        sweep(&*self.tree, none)
    }

    /// Writes every record anew, and then removes what was there.
    fn rewrite(&self, written: &mut Written) -> io::Result<()> {
        self.write_anew(written)?;
        sweep(&*self.tree, &written.pages)
    }

    /// Writes every record durably, in pages that follow those that count.
    fn write_anew(&self, written: &mut Written) -> io::Result<()> {
        written.pages = written.pages.following();
        written.has_superseded = false;
        let records = written.state.records().map(|(key, value)| Change {
            key,
            value: Some(value),
        });
        self.append(records, &written.mark, &mut written.pages)?;
        self.tree.sync()
    }

    /// Writes changes, at most one of each record. They count from the last batch on, which has the
    /// mark: a crash leaves one state or the other, and never parts of two (A6).
    fn append(
        &self,
        changes: impl IntoIterator<Item = Change>,
        mark: &AppliedMark,
        pages: &mut Pages,
    ) -> io::Result<()> {
        let mut changes = changes.into_iter().peekable();
        let mut batch = StateBatch::new();
        while changes.peek().is_some() {
            let mut page = Vec::with_capacity(2 * PAGE_BYTES);
            while let Some(change) = changes.next_if(|_| page.len() < PAGE_BYTES) {
                write_change(&mut page, &change)?;
            }
            let key = page_key(pages.numbers.end);
            pages.numbers.end += 1;
            pages.count(&key, &page);
            batch.insert(key, Some(page));
            if batch.len() == BATCH_PAGES {
                self.tree.apply(mem::take(&mut batch))?;
            }
        }
        let mark = StoredMark {
            mark: mark.clone(),
            sum: pages.sum,
        };
        batch.insert(MARK_KEY.to_vec(), Some(kms_state::encode(&mark)));
        batch.insert(PAGES_KEY.to_vec(), Some(kms_state::encode(&pages.numbers)));
        self.tree.apply(batch)
    }
}

/// Removes what does not count.
fn sweep(tree: &dyn StateTree, pages: &Pages) -> io::Result<()> {
    let mut batch = StateBatch::new();
    for entry in tree.scan() {
        let (key, _) = entry?;
        if pages.leaves_out(&key) {
            batch.insert(key, None);
        }
        if batch.len() == BATCH_PAGES {
            tree.apply(mem::take(&mut batch))?;
        }
    }
    match batch.is_empty() {
        true => Ok(()),
        false => tree.apply(batch),
    }
}

#[cfg(test)]
mod tests;
