//! Snapshots: verified before anything is replaced, or not installed at all (A6).

use super::fixture::{self, bootstrap, create_key, log_id, normal};
use crate::snapshot_format;
use crate::{Entry, SnapshotMeta, Storage, StorageOptions};
use openraft::storage::{RaftLogStorage, RaftLogStorageExt, RaftStateMachine};
use openraft::{RaftLogReader, RaftSnapshotBuilder};
use proptest::prelude::*;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use tempfile::TempDir;

async fn filled(dir: &TempDir, last: u64) -> Storage {
    let mut storage = fixture::open(dir.path());
    let mut entries: Vec<Entry> = vec![normal(1, 0, bootstrap())];
    entries.extend((1..=last).map(|i| normal(1, i, create_key(i as u8))));
    apply(&mut storage, entries).await;
    storage
}

async fn apply(storage: &mut Storage, entries: Vec<Entry>) {
    storage
        .machine
        .apply(futures::stream::iter(
            entries.into_iter().map(|e| Ok((e, None))),
        ))
        .await
        .unwrap();
}

async fn bytes_of(storage: &mut Storage) -> (SnapshotMeta, Vec<u8>) {
    let mut built = storage
        .machine
        .get_snapshot_builder()
        .await
        .build_snapshot()
        .await
        .unwrap();
    let mut bytes = Vec::new();
    loop {
        let chunk = built.snapshot.read_chunk(1000).await.unwrap();
        if chunk.is_empty() {
            return (built.meta, bytes);
        }
        bytes.extend(chunk);
    }
}

async fn install(
    storage: &mut Storage,
    meta: &SnapshotMeta,
    bytes: &[u8],
) -> Result<(), std::io::Error> {
    let mut file = storage.inbox.receive().unwrap();
    for chunk in bytes.chunks(777) {
        file.write_chunk(chunk).await.unwrap();
    }
    storage.machine.install_snapshot(meta, file).await
}

#[tokio::test]
async fn a_streamed_snapshot_gives_the_same_state() {
    let from = TempDir::new().unwrap();
    let to = TempDir::new().unwrap();
    let mut sender = filled(&from, 20).await;
    let (meta, bytes) = bytes_of(&mut sender).await;
    let mut receiver = filled(&to, 3).await;
    install(&mut receiver, &meta, &bytes).await.unwrap();
    assert_eq!(
        receiver.applied.borrow().state.hash(),
        sender.applied.borrow().state.hash()
    );
    assert_eq!(receiver.applied.borrow().log_id, Some(log_id(1, 20)));
    drop(receiver);
    assert_eq!(
        fixture::open(to.path()).applied.borrow().state.hash(),
        sender.applied.borrow().state.hash()
    );
}

#[tokio::test]
async fn a6_a_damaged_snapshot_changes_nothing() {
    let from = TempDir::new().unwrap();
    let to = TempDir::new().unwrap();
    let mut sender = filled(&from, 5).await;
    let (meta, bytes) = bytes_of(&mut sender).await;
    let mut receiver = filled(&to, 2).await;
    let before = receiver.applied.borrow().clone();
    for at in (0..bytes.len()).step_by(97) {
        let mut damaged = bytes.clone();
        damaged[at] ^= 0x10;
        assert!(
            install(&mut receiver, &meta, &damaged).await.is_err(),
            "byte {at}"
        );
        assert!(
            install(&mut receiver, &meta, &bytes[..at]).await.is_err(),
            "cut at {at}"
        );
    }
    // Asked before consensus is, which would end over the refusal.
    let mut rotten = receiver.inbox.receive().unwrap();
    rotten.write_chunk(&bytes[..bytes.len() - 1]).await.unwrap();
    assert!(rotten.check(&meta).await.is_err());
    drop(rotten);
    let other = SnapshotMeta {
        last_log_id: Some(log_id(1, 99)),
        ..meta.clone()
    };
    assert!(
        install(&mut receiver, &other, &bytes).await.is_err(),
        "not as announced"
    );
    assert_eq!(receiver.applied.borrow().log_id, before.log_id);
    assert_eq!(receiver.applied.borrow().state.hash(), before.state.hash());
    assert!(
        receiver
            .machine
            .get_current_snapshot()
            .await
            .unwrap()
            .is_none()
    );
    let left = std::fs::read_dir(to.path().join("snapshots"))
        .unwrap()
        .count();
    assert_eq!(left, 0, "refused files are removed");
}

#[tokio::test]
async fn a6_an_older_snapshot_does_not_take_the_state_back() {
    let dir = TempDir::new().unwrap();
    let mut storage = filled(&dir, 4).await;
    let (meta, bytes) = bytes_of(&mut storage).await;
    apply(&mut storage, vec![normal(1, 5, create_key(5))]).await;
    let now = storage.applied.borrow().state.hash();
    install(&mut storage, &meta, &bytes).await.unwrap();
    assert_eq!(storage.applied.borrow().state.hash(), now);
    assert_eq!(storage.applied.borrow().index, 5);
}

#[tokio::test]
async fn two_snapshots_are_kept_and_a_damaged_newest_is_passed_over() {
    let dir = TempDir::new().unwrap();
    let mut storage = filled(&dir, 1).await;
    for index in 2..=5 {
        apply(
            &mut storage,
            vec![normal(1, index, create_key(index as u8))],
        )
        .await;
        bytes_of(&mut storage).await;
    }
    drop(storage);
    let snapshots = dir.path().join("snapshots");
    assert_eq!(std::fs::read_dir(&snapshots).unwrap().count(), 2);
    let newest = snapshots.join("snapshot-5.snap");
    let mut bytes = std::fs::read(&newest).unwrap();
    bytes[40] ^= 1;
    std::fs::write(&newest, bytes).unwrap();
    std::fs::rename(dir.path().join("state"), dir.path().join("gone")).unwrap();
    assert_eq!(fixture::open(dir.path()).applied.borrow().index, 4);
}

/// The newest snapshot and the stored state are lost together. Its log had been purged up to the
/// newest one.
#[tokio::test]
async fn a_state_that_is_lost_with_its_newest_snapshot_comes_from_the_older_one_and_the_log() {
    let dir = TempDir::new().unwrap();
    let mut storage = fixture::open(dir.path());
    let mut entries: Vec<Entry> = vec![normal(1, 0, bootstrap())];
    entries.extend((1..=9).map(|i| normal(1, i, create_key(i as u8))));
    storage.log.blocking_append(entries.clone()).await.unwrap();
    let newer = entries.split_off(6);
    for part in [entries, newer] {
        apply(&mut storage, part).await;
        bytes_of(&mut storage).await;
    }
    storage.log.purge(log_id(1, 8)).await.unwrap();
    let whole = storage.applied.borrow().state.hash();
    drop(storage);
    let snapshots = dir.path().join("snapshots");
    std::fs::write(snapshots.join("snapshot-9.snap"), b"torn").unwrap();
    std::fs::rename(dir.path().join("state"), dir.path().join("gone")).unwrap();
    let mut reopened = fixture::open(dir.path());
    assert!(snapshots.join("snapshot-9.damaged").exists());
    assert_eq!(reopened.applied.borrow().index, 5);
    let missing = reopened.log.try_get_log_entries(6..10).await.unwrap();
    assert_eq!(missing.len(), 4);
    apply(&mut reopened, missing).await;
    assert_eq!(reopened.applied.borrow().state.hash(), whole);
}

/// One that fails half-way would end the process, and the next start would find no more room.
#[tokio::test]
async fn no_snapshot_is_begun_without_room_for_it() {
    let dir = TempDir::new().unwrap();
    let disk = fixture::FaultyDisk::default();
    let options = StorageOptions {
        disk: Arc::new(disk.clone()),
        ..fixture::options(8 << 10)
    };
    let mut machine = Storage::open_on(dir.path(), 1, options).unwrap().machine;
    disk.is_nearly_full.store(true, Ordering::SeqCst);
    assert!(machine.try_create_snapshot_builder(false).await.is_none());
    disk.is_nearly_full.store(false, Ordering::SeqCst);
    assert!(machine.try_create_snapshot_builder(false).await.is_some());
}

#[tokio::test]
async fn a_pause_ends_when_disk_space_runs_low() {
    let dir = TempDir::new().unwrap();
    let disk = fixture::FaultyDisk::default();
    let options = StorageOptions {
        disk: Arc::new(disk.clone()),
        ..fixture::options(8 << 10)
    };
    let mut machine = Storage::open_on(dir.path(), 1, options).unwrap().machine;
    let schedule = machine.snapshot_schedule();
    schedule.allow_postponing();
    schedule.pause_after(std::time::Duration::MAX);
    assert!(machine.try_create_snapshot_builder(false).await.is_none());
    assert!(schedule.is_pausing());
    disk.is_nearly_full.store(true, Ordering::SeqCst);
    assert!(machine.try_create_snapshot_builder(false).await.is_none());
    assert!(!schedule.is_pausing());
}

proptest! {
    #[test]
    fn h1_no_bytes_break_the_snapshot_reader(bytes in prop::collection::vec(any::<u8>(), 0..300)) {
        let _ = snapshot_format::verify(&bytes[..], bytes.len() as u64);
        let mut framed = b"MERIDSNP".to_vec();
        framed.extend(&bytes);
        let _ = snapshot_format::read(&framed[..]);
    }
}

#[tokio::test]
async fn a_snapshot_is_read_whole_for_a_node_that_has_not_taken_it_and_for_no_other() {
    let dir = TempDir::new().unwrap();
    let mut storage = filled(&dir, 5).await;
    let (_, mut bytes) = bytes_of(&mut storage).await;
    *bytes.last_mut().unwrap() ^= 1;
    let path = dir.path().join("snapshots/snapshot-5.snap");
    std::fs::write(&path, bytes).unwrap();
    tokio::time::pause();
    tokio::time::advance(std::time::Duration::from_secs(3_600)).await;
    for is_set_aside in [false, true] {
        let current = storage.machine.get_current_snapshot().await.unwrap();
        assert_eq!(path.with_extension("damaged").exists(), is_set_aside);
        current.unwrap().snapshot.doubt().raise();
    }
}
