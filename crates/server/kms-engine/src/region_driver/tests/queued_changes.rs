//! The queue of a key's changes, in paused time. No driver runs, so a test commits records itself.

use futures::{FutureExt, future::join_all};
use kms_state::{Command, ReplicaSeed};
use std::{cell::RefCell, time::Duration};
use tokio::time::sleep;

use super::{
    super::OwnRegion,
    deployment::{Deployment, key_id, region, requested},
};
use crate::change_queue::{
    ChangeKind::{Local, Shared},
    ChangeQueues, WaitError,
};
use crate::group::key_turns::Contended;

fn with_a_key() -> (Deployment, ChangeQueues) {
    let world = Deployment::new(&["a", "b", "w"]);
    world.create_key("a", key_id(1));
    let queues = ChangeQueues::new(world.site("a").log.watch_applied());
    (world, queues)
}

/// Panics if another record is outstanding.
async fn change(world: &Deployment, round_trip_ms: u64) {
    let base = world.committed("a", key_id(1)).unwrap();
    let record = base.set_automatic_rotation(None).unwrap();
    world.propose("a", record.clone(), None);
    sleep(Duration::from_millis(round_trip_ms)).await;
    world.site("a").log.run(Command::CommitRecords {
        records: vec![record],
    });
}

/// Returns the calls that succeeded in their order, and the errors of the others.
async fn race(calls: usize, round_trip_ms: u64) -> (Vec<usize>, Vec<WaitError>) {
    let (world, queues) = with_a_key();
    let order = RefCell::new(Vec::new());
    let results = join_all((0..calls).map(async |call| {
        sleep(Duration::from_millis(call as u64)).await;
        let mut ticket = queues.join(Contended::Key(key_id(1)), Shared)?;
        ticket.wait_for_turn().await?;
        change(&world, round_trip_ms).await;
        order.borrow_mut().push(call);
        Ok(())
    }));
    let errors = results.await.into_iter().filter_map(Result::err).collect();
    (order.into_inner(), errors)
}

#[tokio::test(start_paused = true)]
async fn calls_wait_in_order_while_the_key_makes_progress() {
    assert_eq!(race(35, 500).await, ((0..35).collect(), vec![]));
}

#[tokio::test(start_paused = true)]
async fn a_full_or_slow_queue_does_not_blame_other_regions() {
    assert_eq!(race(66, 100).await.1, [WaitError::Crowded; 2]);
    assert_eq!(race(13, 1_900).await.1, [WaitError::Crowded; 2]);
}

#[tokio::test(start_paused = true)]
async fn all_calls_give_up_on_a_key_without_progress() {
    assert_eq!(race(4, 8_000).await.1, [WaitError::Stalled; 3]);
}

#[tokio::test(start_paused = true)]
async fn an_outstanding_record_holds_up_neither_local_changes_nor_other_keys() {
    let (world, queues) = with_a_key();
    world.replicate("a", "b", key_id(1));
    let mut shared = queues.join(Contended::Key(key_id(1)), Shared).unwrap();
    for (key, kind) in [(1, Local), (2, Shared)] {
        let mut ticket = queues.join(Contended::Key(key_id(key)), kind).unwrap();
        assert_eq!(ticket.wait_for_turn().now_or_never(), Some(Ok(())));
    }
    assert_eq!(shared.wait_for_turn().await, Err(WaitError::Stalled));
}

#[tokio::test(start_paused = true)]
async fn a_call_that_waits_for_a_member_lets_the_next_one_pass() {
    let (world, queues) = with_a_key();
    let [mut first, mut second] =
        [(); 2].map(|()| queues.join(Contended::Key(key_id(1)), Shared).unwrap());
    assert!(first.has_turn() && !second.has_turn());
    let view = world.state("a");
    let (waited, ()) = tokio::join!(first.wait_beyond(&view), async {
        second.wait_for_turn().await.unwrap();
        change(&world, 100).await;
    });
    assert_eq!(waited, Ok(()));
}

#[tokio::test(start_paused = true)]
async fn a_slow_call_in_front_is_not_blamed_on_other_regions() {
    let (_world, queues) = with_a_key();
    let [_first, mut second] =
        [(); 2].map(|()| queues.join(Contended::Key(key_id(1)), Shared).unwrap());
    assert_eq!(second.wait_for_turn().await, Err(WaitError::Crowded));
}

#[tokio::test(start_paused = true)]
async fn a_large_joining_member_goes_first_but_blocks_nobody() {
    let (world, queues) = with_a_key();
    let seed = ReplicaSeed {
        policy: "{}".into(),
        description: "x".repeat(70_000),
        tags: Default::default(),
        requested: requested(),
    };
    let base = world.committed("a", key_id(1)).unwrap();
    let records = vec![base.replicate(region("b"), seed).unwrap()];
    world.site("a").log.run(Command::CommitRecords { records });
    let mut ticket = queues.join(Contended::Key(key_id(1)), Shared).unwrap();
    assert_eq!(ticket.wait_for_turn().now_or_never(), None);
    assert_eq!(ticket.wait_for_turn().await, Ok(()));
    let mut next = queues.join(Contended::Key(key_id(1)), Shared).unwrap();
    drop(ticket);
    assert_eq!(next.wait_for_turn().now_or_never(), Some(Ok(())));
}

#[tokio::test(start_paused = true)]
async fn a_dissolved_queue_frees_its_calls_and_later_ones_wait_in_a_new_one() {
    let (_world, queues) = with_a_key();
    let join = |()| queues.join(Contended::Key(key_id(1)), Local).unwrap();
    let [first, mut second] = [(); 2].map(join);
    first.dissolve_queue();
    assert_eq!(second.wait_for_turn().now_or_never(), Some(Ok(())));
    let [third, fourth] = [(); 2].map(join);
    assert!(second.has_turn() && third.has_turn() && !fourth.has_turn());
}
