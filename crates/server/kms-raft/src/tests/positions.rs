//! What a node remembers of itself and of others, over restarts.

use super::fixture::{blank, log_id};
use crate::{AppendResponse, NodeIncarnation, NodePosition, PeerNodePosition, Storage, Vote};
use openraft::RaftLogReader;
use openraft::storage::{IOFlushed, RaftLogStorage};
use std::path::Path;

const INCARNATION: NodeIncarnation = NodeIncarnation([3; 16]);

fn open(dir: &Path) -> Storage {
    Storage::open(dir, 1).unwrap()
}

fn positions(storage: &Storage, nonce: u8) -> std::sync::Arc<crate::NodePositions> {
    let covered = storage.applied.borrow().log_id;
    storage.log.positions(covered, [nonce; 16])
}

async fn append(storage: &mut Storage, indexes: std::ops::RangeInclusive<u64>) {
    let entries: Vec<_> = indexes.map(|index| blank(2, index)).collect();
    storage
        .log
        .append(entries, IOFlushed::noop())
        .await
        .unwrap();
    // The vote is written behind the entries, so they are durable once it is.
    storage
        .log
        .save_vote(&Vote::new_committed(2, 1))
        .await
        .unwrap();
}

#[tokio::test]
async fn a_start_counts_once_it_is_admitted() {
    let dir = tempfile::tempdir().unwrap();
    let first = positions(&open(dir.path()), 1);
    assert_eq!((first.own().boot.number, first.is_admitted()), (1, false));
    drop(first);
    let again = positions(&open(dir.path()), 2);
    assert_eq!(
        again.own().boot.number,
        1,
        "the first start was never admitted"
    );
    again.admit().await.unwrap();
    assert!(again.is_admitted());
    drop(again);
    assert_eq!(positions(&open(dir.path()), 3).own().boot.number, 2);
}

#[tokio::test]
async fn a_node_is_where_its_disk_ends() {
    let dir = tempfile::tempdir().unwrap();
    let mut storage = open(dir.path());
    let own = positions(&storage, 1);
    assert_eq!((own.own().voted, own.own().last), (None, None));
    append(&mut storage, 0..=4).await;
    let NodePosition { voted, last, .. } = own.own();
    assert_eq!(
        (voted, last),
        (Some(log_id(2, 0).leader_id), Some(log_id(2, 4)))
    );
    storage.log.purge(log_id(2, 4)).await.unwrap();
    assert_eq!(own.own().last, Some(log_id(2, 4)));
}

#[tokio::test]
async fn what_was_announced_survives_and_answers_do_not() {
    let dir = tempfile::tempdir().unwrap();
    let mut storage = open(dir.path());
    let own = positions(&storage, 1);
    let peer = crate::Peer {
        incarnation: INCARNATION,
        ..crate::Peer::default()
    };
    let announced = NodePosition {
        last: Some(log_id(2, 7)),
        voted: Some(log_id(2, 0).leader_id),
        ..own.own()
    };
    assert_eq!(
        own.announced(2, announced.remembered_in(INCARNATION))
            .await
            .unwrap(),
        None
    );
    own.acknowledged(
        2,
        &peer,
        &Vote::new_committed(2, 1),
        Some(log_id(2, 9)),
        &AppendResponse::Success,
    );
    own.acknowledged(
        2,
        &peer,
        &Vote::new_committed(2, 1),
        Some(log_id(2, 11)),
        &AppendResponse::Conflict,
    );
    let remembered = |last| PeerNodePosition {
        last,
        ..announced.remembered_in(INCARNATION)
    };
    assert_eq!(
        own.remembered(2, INCARNATION),
        Some(remembered(Some(log_id(2, 9))))
    );
    assert_eq!(
        own.remembered(2, NodeIncarnation::default()),
        None,
        "another incarnation"
    );
    // Files roll, and every one repeats the positions.
    append(&mut storage, 0..=0).await;
    assert_eq!(
        storage.log.read_vote().await.unwrap(),
        Some(Vote::new_committed(2, 1))
    );
    drop((own, storage));
    let own = positions(&open(dir.path()), 2);
    assert_eq!(
        own.remembered(2, INCARNATION),
        Some(remembered(Some(log_id(2, 7))))
    );
    let late = NodePosition {
        last: Some(log_id(2, 5)),
        ..announced
    }
    .remembered_in(INCARNATION);
    assert_eq!(
        own.announced(2, late).await.unwrap(),
        Some(remembered(Some(log_id(2, 7))))
    );
    assert_eq!(own.stored(2), Some(remembered(Some(log_id(2, 7)))));
}

#[tokio::test]
async fn a_heartbeat_wakes_who_waits_for_one() {
    let dir = tempfile::tempdir().unwrap();
    let positions = positions(&open(dir.path()), 1);
    let mut followed = std::pin::pin!(positions.until_followed());
    assert!(futures::poll!(&mut followed).is_pending());
    positions.followed();
    assert!(futures::poll!(followed).is_ready());
    assert!(positions.followed_ago().is_some());
}

#[tokio::test]
async fn replication_of_a_missing_entry_fails_unless_it_was_truncated() {
    let dir = tempfile::tempdir().unwrap();
    let mut storage = open(dir.path());
    append(&mut storage, 0..=20).await;
    storage.log.purge(log_id(2, 10)).await.unwrap();
    for (start, count) in [(5, None), (11, Some(10)), (21, None), (25, Some(0))] {
        let entries = storage.log.limited_get_log_entries(start, 25).await;
        assert_eq!(entries.ok().map(|it| it.len()), count);
    }
    storage
        .log
        .truncate_after(Some(log_id(2, 15)))
        .await
        .unwrap();
    let truncated = storage.log.limited_get_log_entries(18, 21).await;
    assert!(truncated.unwrap().is_empty());
}

#[tokio::test]
async fn b1_the_disk_confirms_only_a_heartbeat_of_the_stored_vote_at_a_stored_entry() {
    let dir = tempfile::tempdir().unwrap();
    let mut storage = open(dir.path());
    append(&mut storage, 0..=5).await;
    let positions = positions(&storage, 1);
    let confirms = |term, prev_log_id, entries| {
        let vote = Vote::new_committed(term, 1);
        positions.confirms(&crate::AppendRequest {
            vote,
            prev_log_id,
            entries,
            leader_commit: None,
        })
    };
    assert!(confirms(2, Some(log_id(2, 5)), vec![]));
    assert!(!confirms(2, Some(log_id(2, 5)), vec![blank(2, 6)]));
    assert!(!confirms(2, Some(log_id(2, 6)), vec![]));
    assert!(!confirms(2, Some(log_id(1, 3)), vec![]));
    assert!(!confirms(3, None, vec![]));
    storage.log.save_vote(&Vote::new(3, 2)).await.unwrap();
    assert!(!confirms(2, Some(log_id(2, 5)), vec![]));
}
