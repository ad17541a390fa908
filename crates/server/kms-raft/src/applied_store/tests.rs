use super::*;
use crate::state_engine::Sled;
use proptest::{collection::vec, prelude::*};
use tempfile::TempDir;

/// So many records of `having` are more than one batch.
const MANY: u128 = 60_000;

/// A state that has destroyed the keys with these numbers.
fn having(numbers: impl Iterator<Item = u128>) -> Applied {
    let key = |number: u128| [&b"T\0"[..], &number.to_be_bytes()].concat();
    let records = numbers.map(|number| (key(number), kms_state::encode(&())));
    Applied::new(AppliedMark::default(), State::restore(records).unwrap())
}

/// A tree that can fail one batch, and is what every start finds.
#[derive(Clone)]
struct Failing {
    tree: Arc<dyn StateTree>,
    /// Batches until the one that fails.
    left: Arc<Mutex<i32>>,
    _dir: Arc<TempDir>,
}

impl Failing {
    fn new() -> Self {
        let dir = TempDir::new().unwrap();
        let tree = Sled.open(&dir.path().join("state"), &mut drop).unwrap();
        Self {
            tree: tree.into(),
            left: Arc::new(Mutex::new(-1)),
            _dir: Arc::new(dir),
        }
    }

    fn fail_after(&self, batches: i32) {
        *self.left.lock() = batches;
    }

    fn try_start(&self) -> Result<(AppliedStore, Applied), AppliedStoreError> {
        AppliedStore::open_existing(self, Path::new(""))
    }

    fn start(&self) -> AppliedStore {
        self.try_start().unwrap().0
    }

    #[track_caller]
    fn assert_holds(&self, applied: &Applied) {
        let (_, found) = self.try_start().unwrap();
        assert_eq!(found.state.hash(), applied.state.hash());
    }

    fn put(&self, key: &[u8], value: Option<&[u8]>) {
        let batch = [(key.to_vec(), value.map(<[u8]>::to_vec))];
        self.tree.apply(batch.into()).unwrap();
    }

    fn count(&self, prefix: u8) -> usize {
        let keys = self.scan().map(|entry| entry.unwrap().0);
        keys.filter(|key| key.first() == Some(&prefix)).count()
    }

    /// A record for each entry of the tree, as releases before this format wrote it.
    fn write_as_earlier(&self, applied: &Applied) {
        let mut sum = RecordSum::default();
        for (key, value) in applied.state.records() {
            let key = [&[RECORD_PREFIX], &key[..]].concat();
            sum.add(&key, &value);
            self.put(&key, Some(&value));
        }
        let mark = applied.mark();
        self.put(
            MARK_KEY,
            Some(&kms_state::encode(&StoredMark { mark, sum })),
        );
    }
}

impl StateEngine for Failing {
    fn open(&self, _: &Path, found: &mut dyn FnMut(StateRecord)) -> io::Result<Box<dyn StateTree>> {
        self.scan().map(Result::unwrap).for_each(found);
        Ok(Box::new(self.clone()))
    }

    fn set_aside(&self, _: &Path) -> io::Result<std::path::PathBuf> {
        Err(io::Error::other("it is not damaged"))
    }
}

impl StateTree for Failing {
    fn scan(&self) -> crate::StateScan {
        self.tree.scan()
    }

    fn apply(&self, batch: StateBatch) -> io::Result<()> {
        let mut left = self.left.lock();
        *left -= 1;
        match *left {
            -1 => Err(io::ErrorKind::StorageFull.into()),
            _ => self.tree.apply(batch),
        }
    }

    fn sync(&self) -> io::Result<()> {
        self.tree.sync()
    }
}

fn write(store: &AppliedStore, applied: &Applied) {
    store.push(applied.clone());
    store.flush().unwrap();
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(8))]

    #[test]
    fn a3_a_start_finds_what_was_written_last(
        steps in vec((0..900_u128, 0..900_u128, 1..4_usize, 0..6_u8), 12),
    ) {
        let disk = Failing::new();
        disk.write_as_earlier(&having(300..320));
        let mut store = disk.start();
        for (first, count, step, then) in steps {
            let applied = having((first..first + count).step_by(step));
            write(&store, &applied);
            match then {
                0 => store.compact(0).unwrap(),
                1 => store = disk.start(),
                _ => {}
            }
            disk.assert_holds(&applied);
        }
    }
}

#[test]
fn a6_a_write_that_ends_between_its_batches_leaves_the_state_before() {
    let disk = Failing::new();
    let store = disk.start();
    write(&store, &having(0..5));
    store.push(having(2..MANY));
    disk.fail_after(1);
    assert!(store.flush().is_err());
    assert_eq!(disk.count(PAGE_PREFIX), 1 + BATCH_PAGES);

    disk.assert_holds(&having(0..5));
    assert_eq!(disk.count(PAGE_PREFIX), 1, "a start removes the rest");
    write(&disk.start(), &having(3..900));
    disk.assert_holds(&having(3..900));
}

#[test]
fn a6_a_state_replaces_another_whole_or_none_is_used() {
    // The empty mark, the removal, pages, and the last batch.
    for (batches, is_left) in [(0, 5), (1, 0), (2, 0), (3, 0)] {
        let disk = Failing::new();
        let store = disk.start();
        write(&store, &having(0..5));
        store.replace(having(2..MANY));
        disk.fail_after(batches);
        assert!(store.flush().is_err());
        disk.assert_holds(&having(0..is_left));
        write(&disk.start(), &having(3..900));
        disk.assert_holds(&having(3..900));
    }
}

#[test]
fn what_a_compaction_has_left_does_not_come_back() {
    let disk = Failing::new();
    disk.write_as_earlier(&having(0..5));
    let store = disk.start();
    write(&store, &having(20..22));
    disk.fail_after(1);
    assert!(store.compact(0).is_err(), "while it removes the rest");
    disk.assert_holds(&having(20..22));
    assert_eq!(disk.count(RECORD_PREFIX), 0);
}

#[test]
fn f5_a_record_that_is_gone_leaves_the_pages_with_the_next_snapshot() {
    const LARGE: u64 = 1 << 30;
    for restarts in [false, true] {
        let disk = Failing::new();
        let mut store = disk.start();
        write(&store, &having(0..5));
        write(&store, &having(0..9));
        store.compact(LARGE).unwrap();
        assert_eq!(disk.count(PAGE_PREFIX), 2, "it has only grown");
        write(&store, &having(1..9));
        write(&store, &having(1..10));
        if restarts {
            store = disk.start();
        }
        store.compact(LARGE).unwrap();
        assert_eq!(disk.count(PAGE_PREFIX), 1);
        disk.assert_holds(&having(1..10));
    }
}

#[test]
fn pages_that_exceed_the_state_by_a_half_are_written_anew() {
    let disk = Failing::new();
    let store = disk.start();
    write(&store, &having(0..50));
    write(&store, &having(0..90));
    let size_bytes = store.written.lock().as_ref().unwrap().pages.size_bytes;
    store.compact(size_bytes * 7 / 10).unwrap();
    assert_eq!(disk.count(PAGE_PREFIX), 2);
    store.compact(size_bytes * 6 / 10).unwrap();
    assert_eq!(disk.count(PAGE_PREFIX), 1);
}

#[test]
fn a3_nothing_is_written_behind_a_batch_that_failed() {
    let disk = Failing::new();
    let store = disk.start();
    disk.fail_after(0);
    store.replace(having(0..3));
    assert!(store.flush().is_err());
    store.push(having(0..4));
    assert!(store.sync().is_err());
    assert!(store.compact(0).is_err());
    assert_eq!(disk.scan().count(), 0);
}

#[test]
fn bytes_that_are_no_records_are_not_used_although_their_sum_holds() {
    let disk = Failing::new();
    let change = Change {
        key: b"a".to_vec(),
        value: Some(b"1".to_vec()),
    };
    let store = disk.start();
    let written = store.append([change], &AppliedMark::default(), &mut Pages::default());
    written.unwrap();
    assert!(matches!(
        disk.try_start(),
        Err(AppliedStoreError::Decode(_))
    ));
}

#[test]
fn a3_whatever_is_silently_lost_or_changed_is_noticed() {
    let disk = Failing::new();
    let store = disk.start();
    write(&store, &having(0..5));
    write(&store, &having(2..7));
    let entries: Vec<StateRecord> = disk.scan().map(Result::unwrap).collect();
    for (key, value) in entries {
        let mut changed = value.clone();
        // The sum, the end of the pages' numbers, or a record.
        let back = if key == PAGES_KEY { 8 } else { 1 };
        changed[value.len() - back] ^= 2;
        for wrong in [None, Some(&changed[..]), Some(&value[..value.len() - 1])] {
            disk.put(&key, wrong);
            assert!(disk.try_start().is_err(), "{key:?}: {wrong:?}");
        }
        disk.put(&key, Some(&value));
        disk.assert_holds(&having(2..7));
    }
}

#[test]
fn a_damaged_store_is_set_aside() {
    let dir = TempDir::new().unwrap();
    let dir = dir.path().join("state");
    let (store, _) = AppliedStore::open_existing(&Sled, &dir).unwrap();
    write(&store, &having(0..5));
    store.tree.apply([(page_key(0), None)].into()).unwrap();
    drop(store);
    let (_, applied) = AppliedStore::open(&Sled, &dir, |_| Ok(())).unwrap();
    assert_eq!(applied.state.record_count(), 0);
    assert!(dir.with_extension("broken-1").exists());
}

#[test]
fn what_an_earlier_release_has_left_half_written_is_written_over() {
    let disk = Failing::new();
    disk.write_as_earlier(&having(0..5));
    disk.put(MARK_KEY, Some(REPLACING));
    let (store, found) = disk.try_start().unwrap();
    assert_eq!(found.state.record_count(), 0);
    write(&store, &having(4..6));
    disk.assert_holds(&having(4..6));
}
