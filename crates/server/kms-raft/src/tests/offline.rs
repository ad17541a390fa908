//! A Region that goes on alone from the disk of one of its nodes.

use super::fixture::{bootstrap, create_key, key_id, normal};
use super::group::{Net, propose, start, stop, wait_equal};
use crate::{Applied, Peer, Storage, found, read_stopped};
use kms_state::Outcome;
use openraft::storage::RaftLogStorageExt;
use tempfile::TempDir;

#[tokio::test]
async fn entries_that_are_not_known_to_be_committed_are_read_as_well() {
    let dir = TempDir::new().unwrap();
    let Storage { mut log, .. } = Storage::open(dir.path(), 1).unwrap();
    let keys = (1..=9).map(|n| normal(1, u64::from(n), create_key(n)));
    let entries: Vec<_> = [normal(1, 0, bootstrap())]
        .into_iter()
        .chain(keys)
        .collect();
    log.blocking_append(entries).await.unwrap();
    drop(log);
    let read = read_stopped(dir.path(), 1).unwrap();
    assert_eq!((read.index, read.state.keys().count()), (9, 9));
}

#[test]
fn a_written_state_is_read_back_once_and_to_its_end() {
    let mut applied = Applied::default();
    for n in 0..40 {
        let command = if n == 0 { bootstrap() } else { create_key(n) };
        assert_eq!(
            applied.apply(normal(1, u64::from(n), command)),
            Outcome::Applied
        );
    }
    let mut written = Vec::new();
    applied.write_to(&mut written).unwrap();
    let read = Applied::read_from(written.as_slice()).unwrap();
    assert_eq!(read.state.hash(), applied.state.hash());
    assert_eq!(read.mark(), applied.mark());
    for at in (0..written.len()).step_by(97) {
        assert!(Applied::read_from(&written[..at]).is_err(), "cut at {at}");
    }
    written.push(0);
    assert!(Applied::read_from(written.as_slice()).is_err());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_node_goes_on_with_a_state_and_others_can_join_it() {
    let dir = TempDir::new().unwrap();
    let mut before = Applied::default();
    for n in 0..9 {
        let command = if n == 0 { bootstrap() } else { create_key(n) };
        before.apply(normal(7, u64::from(n), command));
    }
    let alone = Applied::alone(1, Peer::default(), before.index, before.state.clone());
    found(&dir.path().join("1"), &alone).unwrap();
    let net = Net::default();
    start(&net, dir.path(), 1).await;
    assert_eq!(propose(&net, 1, create_key(100)).await, Outcome::Applied);
    start(&net, dir.path(), 2).await;
    let leader = net.node(1).unwrap();
    leader
        .raft
        .add_learner(2, Peer::default(), true)
        .await
        .unwrap();
    wait_equal(&net).await;
    for node in [1, 2] {
        let applied = net.node(node).unwrap().applied.borrow().clone();
        assert!(
            applied.state.key(&key_id(8)).is_some() && applied.state.key(&key_id(100)).is_some()
        );
    }
    // The first state is in no log: a restart begins with the snapshot again.
    stop(&net, 2).await;
    stop(&net, 1).await;
    start(&net, dir.path(), 1).await;
    let applied = net.node(1).unwrap().applied.borrow().clone();
    assert_eq!(applied.state.keys().count(), 9);
    stop(&net, 1).await;
}
