//! The applied state as stored: batches that hold the changes of many entries, and the mark.
//!
//! Holds nothing that cannot be rebuilt from snapshot and log, so a store that does not open, has
//! lost a record, or says what the log does not, is set aside and never repaired.

use crate::applied::{Applied, AppliedMark};
use crate::decoder::decode_while;
use crate::disk::is_full;
use crate::mutex::lock;
use crate::rules;
use crate::state_engine::{StateBatch, StateEngine, StateRecord, StateTree};
use kms_state::{Change, DecodeError, State};
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use std::path::Path;
use std::sync::{Arc, Mutex};
use std::{io, mem};

const MARK_KEY: &[u8] = b"m";
/// Stands in the place of the mark while the store has parts of two states.
const REPLACING: &[u8] = b"";
const RECORD_PREFIX: u8 = b'r';
/// Many records are written in batches of so many: they are not in memory twice, and the pages that
/// were read for a batch are still in sled's cache when it is written.
const BATCH_RECORDS: usize = 1024;
/// Changes up to this size are one batch all the same, so that a crash leaves a state to start
/// from.
const ATOMIC_BYTES: usize = 32 << 20;
/// What the smallest change counts as: sled keeps its page in memory until the batch ends.
const LEAST_CHANGE_BYTES: usize = 1024;

/// Why a stored state is not used.
#[derive(Debug, thiserror::Error)]
pub(crate) enum AppliedStoreError {
    #[error("it does not open: {0}")]
    Engine(#[from] io::Error),
    #[error(transparent)]
    Decode(#[from] DecodeError),
    #[error("a record has an unknown key")]
    UnknownKey,
    #[error("records without a mark")]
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
    sum: RecordSum,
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
    sum: RecordSum,
    mark: Option<Vec<u8>>,
    has_unknown_key: bool,
}

impl Found {
    /// Gives back what is a record of the state.
    fn note(&mut self, (mut key, value): StateRecord) -> Option<StateRecord> {
        if key.first() == Some(&RECORD_PREFIX) {
            self.sum.add(&key, &value);
            key.remove(0);
            return Some((key, value));
        }
        match key == MARK_KEY {
            true => self.mark = Some(value),
            false => self.has_unknown_key = true,
        }
        None
    }

    /// How far the records go, if they are all there and as they were written.
    fn mark(&self) -> Result<AppliedMark, AppliedStoreError> {
        if self.has_unknown_key {
            return Err(AppliedStoreError::UnknownKey);
        }
        let stored = self.mark.as_deref().map(kms_state::decode::<StoredMark>);
        match stored.transpose()? {
            None if self.sum == RecordSum::default() => Ok(AppliedMark::default()),
            // Every batch writes the mark too, so something was lost.
            None => Err(AppliedStoreError::Unmarked),
            Some(stored) if rules::is_intact(stored.sum, self.sum) => Ok(stored.mark),
            Some(_) => Err(AppliedStoreError::SumMismatch),
        }
    }
}

/// A hash of the set of records that follows each change: the wrapping sum of the records' hashes.
/// It finds what the engine lost without an error; it need not resist an attacker, who could
/// rewrite both.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
struct RecordSum(u128);

impl RecordSum {
    fn add(&mut self, key: &[u8], value: &[u8]) {
        self.0 = self.0.wrapping_add(record_hash(key, value));
    }

    fn subtract(&mut self, key: &[u8], value: &[u8]) {
        self.0 = self.0.wrapping_sub(record_hash(key, value));
    }
}

fn record_hash(key: &[u8], value: &[u8]) -> u128 {
    let mut hash = Sha256::new();
    // The length tells `ab`, `c` from `a`, `bc`.
    hash.update((key.len() as u64).to_le_bytes());
    hash.update(key);
    hash.update(value);
    let hash: [u8; 32] = hash.finalize().into();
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
                    "stored state set aside, rebuilding it"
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
        let (tree, state) = decode_while(|decode| {
            engine.open(dir, &mut |record| {
                found.note(record).map_or((), &mut *decode)
            })
        });
        let tree = tree?.into();
        // No damage, and nothing for an operator to look at: snapshot and log are written over it.
        let is_replacement = found.mark.as_deref() == Some(REPLACING);
        let applied = match is_replacement {
            true => Applied::default(),
            false => Applied::new(found.mark()?, state?),
        };
        let written = Written {
            state: applied.state.clone(),
            sum: found.sum,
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
        lock(&self.waiting).newest = Some(applied);
    }

    /// Takes a state that a durable snapshot has in the place of all before, for the next
    /// [`Self::flush`].
    pub(crate) fn replace(&self, applied: Applied) {
        *lock(&self.waiting) = Waiting {
            newest: Some(applied),
            is_replacement: true,
        };
    }

    /// Writes what waits.
    pub(crate) fn flush(&self) -> io::Result<()> {
        let mut kept = lock(&self.written);
        let failed = || io::Error::other("an earlier write of the stored state has failed");
        let mut written = kept.take().ok_or_else(failed)?;
        let waiting = mem::take(&mut *lock(&self.waiting));
        if let Some(applied) = waiting.newest {
            let earlier = mem::replace(&mut written.state, applied.state.clone());
            written.sum = if waiting.is_replacement {
                // It shares nothing with the new one, and takes as much memory.
                drop(earlier);
                self.write_all(&applied)?
            } else {
                let changes = applied.state.changes_since(&earlier);
                self.write(changes, applied.mark(), written.sum)?
            };
        }
        *kept = Some(written);
        Ok(())
    }

    /// Writes changes, at most one of each record, over records that have `sum`.
    fn write(
        &self,
        changes: impl IntoIterator<Item = Change>,
        mark: AppliedMark,
        mut sum: RecordSum,
    ) -> io::Result<RecordSum> {
        let mut batch = StateBatch::new();
        let mut size_bytes = 0;
        for Change { key, value } in changes {
            size_bytes += value.as_ref().map_or(0, Vec::len).max(LEAST_CHANGE_BYTES);
            let key = record_key(&key);
            // A change does not say what it replaces, and the sum has to forget that.
            if let Some(old) = self.tree.get(&key)? {
                sum.subtract(&key, &old);
            }
            if let Some(value) = &value {
                sum.add(&key, value);
            }
            batch.insert(key, value);
            if size_bytes > ATOMIC_BYTES {
                self.write_if_full(&mut batch)?;
            }
        }
        self.finish(batch, StoredMark { mark, sum })?;
        Ok(sum)
    }

    /// Writes where a state differs from the stored one, all of which it reads.
    fn write_all(&self, applied: &Applied) -> io::Result<RecordSum> {
        let mut sum = RecordSum::default();
        let mut batch = StateBatch::new();
        let mut stored = self.tree.scan();
        let mut next = stored.next().transpose()?;
        for (key, value) in applied.state.records() {
            let key = record_key(&key);
            sum.add(&key, &value);
            let mut is_stored = false;
            while let Some((old_key, old_value)) = next.take_if(|(old_key, _)| *old_key <= key) {
                is_stored = old_key == key && old_value == value;
                batch.extend((!is_stored).then_some((old_key, None)));
                self.write_if_full(&mut batch)?;
                next = stored.next().transpose()?;
            }
            batch.extend((!is_stored).then_some((key, Some(value))));
            self.write_if_full(&mut batch)?;
        }
        while let Some((old_key, _)) = next {
            batch.insert(old_key, None);
            self.write_if_full(&mut batch)?;
            next = stored.next().transpose()?;
        }
        let mark = applied.mark();
        self.finish(batch, StoredMark { mark, sum })?;
        self.tree.sync()?;
        Ok(sum)
    }

    /// The mark goes with the first batch and comes with the last: a store that holds parts of two
    /// states is never used (A6).
    fn write_if_full(&self, batch: &mut StateBatch) -> io::Result<()> {
        if batch.len() < BATCH_RECORDS {
            return Ok(());
        }
        batch.insert(MARK_KEY.to_vec(), Some(REPLACING.to_vec()));
        self.tree.apply(mem::take(batch))
    }

    fn finish(&self, mut batch: StateBatch, mark: StoredMark) -> io::Result<()> {
        batch.insert(MARK_KEY.to_vec(), Some(kms_state::encode(&mark)));
        self.tree.apply(batch)
    }

    /// Returns once all that was taken so far would survive a power cut.
    pub(crate) fn sync(&self) -> io::Result<()> {
        self.flush()?;
        self.tree.sync()
    }
}

fn record_key(key: &[u8]) -> Vec<u8> {
    let mut prefixed = Vec::with_capacity(key.len() + 1);
    prefixed.push(RECORD_PREFIX);
    prefixed.extend_from_slice(key);
    prefixed
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::state_engine::Sled;
    use tempfile::TempDir;

    fn change(key: &[u8], value: Option<&[u8]>) -> Change {
        Change {
            key: key.to_vec(),
            value: value.map(<[u8]>::to_vec),
        }
    }

    fn put(store: &AppliedStore, key: &[u8], value: Option<&[u8]>) {
        store
            .tree
            .apply([(record_key(key), value.map(<[u8]>::to_vec))].into())
            .unwrap();
    }

    fn check(store: &AppliedStore) -> Result<AppliedMark, AppliedStoreError> {
        let mut found = Found::default();
        for record in store.tree.scan() {
            found.note(record?);
        }
        found.mark()
    }

    /// A state that has destroyed the keys with these numbers.
    fn having(numbers: impl Iterator<Item = u128>) -> Applied {
        let key = |number: u128| [&b"T\0"[..], &number.to_be_bytes()].concat();
        let records = numbers.map(|number| (key(number), kms_state::encode(&())));
        Applied::new(
            AppliedMark::default(),
            kms_state::State::restore(records).unwrap(),
        )
    }

    /// A tree that fails one batch, by its number from zero, and is what every start finds.
    #[derive(Clone)]
    struct Failing(Arc<dyn StateTree>, Arc<Mutex<i32>>);

    impl Failing {
        fn at(batch: i32, dir: &TempDir) -> Self {
            let tree = Sled.open(&dir.path().join("state"), &mut drop).unwrap();
            Self(tree.into(), Arc::new(Mutex::new(batch)))
        }

        fn start(&self) -> (AppliedStore, Applied) {
            AppliedStore::open(self, Path::new(""), |_| Ok(())).unwrap()
        }
    }

    impl StateEngine for Failing {
        fn open(
            &self,
            _: &Path,
            found: &mut dyn FnMut(StateRecord),
        ) -> io::Result<Box<dyn StateTree>> {
            self.scan().map(Result::unwrap).for_each(found);
            Ok(Box::new(self.clone()))
        }

        fn set_aside(&self, _: &Path) -> io::Result<std::path::PathBuf> {
            Err(io::Error::other("it is not damaged"))
        }
    }

    impl StateTree for Failing {
        fn get(&self, key: &[u8]) -> io::Result<Option<Vec<u8>>> {
            self.0.get(key)
        }

        fn scan(&self) -> crate::StateScan {
            self.0.scan()
        }

        fn apply(&self, batch: StateBatch) -> io::Result<()> {
            let mut left = lock(&self.1);
            *left -= 1;
            match *left {
                -1 => Err(io::ErrorKind::StorageFull.into()),
                _ => self.0.apply(batch),
            }
        }

        fn sync(&self) -> io::Result<()> {
            self.0.sync()
        }
    }

    #[test]
    fn a6_a_large_state_replaces_another_whole_or_is_not_used() {
        let dir = TempDir::new().unwrap();
        let disk = Failing::at(2, &dir);
        let (store, _) = disk.start();
        store.replace(having((0..2_750).step_by(3)));
        store.flush().unwrap();
        let new = having((100..2_500).step_by(2));
        store.replace(new.clone());
        assert!(store.flush().is_err(), "in the second of its batches");

        let (store, found) = disk.start();
        assert_eq!(found.state.record_count(), 0);
        store.push(having(0..1));
        store.replace(new.clone());
        store.flush().unwrap();
        assert_eq!(disk.start().1.state.hash(), new.state.hash());
    }

    #[test]
    fn a3_many_changes_that_were_written_in_part_are_not_used_and_not_built_on() {
        let dir = TempDir::new().unwrap();
        let disk = Failing::at(2, &dir);
        let (store, _) = disk.start();
        store.push(having(0..5_000));
        store.flush().expect("so many are one batch");
        store.push(having(0..38_000));
        assert!(store.flush().is_err(), "in the second of its batches");

        let (store, found) = disk.start();
        assert_eq!(found.state.record_count(), 0);
        for applied in [having(0..5), having(3..3_000), having(2_000..2_001)] {
            store.push(having(9_000..9_001));
            store.push(applied.clone());
            store.flush().unwrap();
            assert_eq!(disk.start().1.state.hash(), applied.state.hash());
        }
    }

    #[test]
    fn a3_nothing_is_written_behind_a_batch_that_failed() {
        let dir = TempDir::new().unwrap();
        let disk = Failing::at(0, &dir);
        let (store, _) = disk.start();
        store.replace(having(0..3));
        assert!(store.flush().is_err());
        store.push(having(0..4));
        assert!(store.sync().is_err());
        assert_eq!(disk.scan().count(), 0);
    }

    #[test]
    fn bytes_that_are_no_records_are_not_used_although_their_sum_holds() {
        let dir = TempDir::new().unwrap();
        let disk = Failing::at(1, &dir);
        let (store, _) = disk.start();
        let changes = [change(b"a", Some(b"1"))];
        store
            .write(changes, AppliedMark::default(), RecordSum::default())
            .unwrap();
        let opened = AppliedStore::open_existing(&disk, dir.path());
        assert!(matches!(opened, Err(AppliedStoreError::Decode(_))));
    }

    /// Sums are of bytes, so any will do.
    #[test]
    fn a_silently_lost_or_changed_record_is_noticed() {
        let dir = TempDir::new().unwrap();
        let dir = dir.path().join("state");
        let (store, _) = AppliedStore::open_existing(&Sled, &dir).unwrap();
        let first = vec![change(b"a", Some(b"1")), change(b"b", Some(b"2"))];
        let second = vec![change(b"b", Some(b"3")), change(b"c", Some(b"4"))];
        let mut sum = RecordSum::default();
        for changes in [first, second, vec![change(b"c", None)]] {
            sum = store.write(changes, AppliedMark::default(), sum).unwrap();
        }
        assert!(check(&store).is_ok());
        put(&store, b"b", Some(b"2"));
        assert!(matches!(check(&store), Err(AppliedStoreError::SumMismatch)));
        put(&store, b"b", Some(b"3"));
        put(&store, b"a", None);
        assert!(matches!(check(&store), Err(AppliedStoreError::SumMismatch)));
        drop(store);
        let (_, applied) = AppliedStore::open(&Sled, &dir, |_| Ok(())).unwrap();
        assert_eq!(applied.log_id, None);
        assert!(dir.with_extension("broken-1").exists());
    }
}
