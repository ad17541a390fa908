use super::cluster::{TestCluster, eventually, tick};
use crate::{
    entropy::OsEntropy,
    group::{Group, run_region_clock, until_time_begins},
};
use kms_state::Command;
use kms_types::{NodeId, Timestamp};
use std::{collections::BTreeMap, sync::atomic::Ordering, time::Duration};
use tokio::{task::JoinHandle, time::timeout};

/// A group that keeps its time.
struct Ticking {
    cluster: TestCluster,
    tickers: BTreeMap<NodeId, JoinHandle<()>>,
}

impl Ticking {
    async fn start() -> Self {
        let cluster = TestCluster::start(3).await;
        let ticker = |group: &Group| tokio::spawn(run_region_clock(group.clone(), OsEntropy));
        let nodes = cluster.nodes.iter();
        let tickers = nodes.map(|(id, node)| (*id, ticker(&node.group))).collect();
        Self { cluster, tickers }
    }

    /// Waits until the leader rests; then all clocks go on by a minute. What they show.
    async fn rest_for_a_minute(&self) -> Timestamp {
        let nodes = || self.cluster.nodes.values();
        eventually("the leader rests", || {
            nodes().any(|node| node.group.is_leader() && node.group.core.rest.is_time_stale())
        })
        .await;
        let minute_ms = 60_000;
        let clocks = nodes().map(|node| &node.clock.calendar_ms);
        let before = clocks.map(|clock| clock.fetch_add(minute_ms, Ordering::Relaxed));
        Timestamp::from_millis(before.max().unwrap() + minute_ms)
    }

    async fn stop(&mut self, node: NodeId) {
        self.tickers[&node].abort();
        self.cluster.stop(node).await;
    }
}

impl Drop for Ticking {
    fn drop(&mut self) {
        self.tickers.values().for_each(JoinHandle::abort);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_first_call_after_a_rest_is_dated_by_the_clocks() {
    let mut ticking = Ticking::start().await;
    let long = Duration::from_secs(20);
    // From here on a leader that rests has ticked before.
    let follower = ticking.cluster.follower().await;
    let group = ticking.cluster.group(follower).clone();
    let has_time = |state: &kms_state::State| state.calendar_time() > Timestamp::default();
    group.wait_until(has_time, long).await.unwrap();

    let now = ticking.rest_for_a_minute().await;
    let view = group.read_view_within(long).await.unwrap();
    assert_eq!(view.state.calendar_time(), now, "a read");

    let now = ticking.rest_for_a_minute().await;
    let change = group.own_proposal(Command::ForgetServiceEvents { events: Vec::new() });
    let committed = group.commit(change).await.unwrap();
    let view = group.view_from(committed.index).await.unwrap();
    assert_eq!(view.state.calendar_time(), now, "a change");

    let now = ticking.rest_for_a_minute().await;
    let leader = ticking.cluster.leader().await;
    ticking.stop(leader).await;
    let left = ticking.cluster.group(leader % 3 + 1);
    let view = left.read_view_within(long).await.unwrap();
    assert_eq!(view.state.calendar_time(), now, "the next leader");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn deadlines_go_on_while_nobody_calls() {
    let ticking = Ticking::start().await;
    let group = ticking.cluster.group(1);
    let long = Duration::from_secs(30);
    let has_time = |state: &kms_state::State| state.region_time() > Timestamp::default();
    group.wait_until(has_time, long).await.unwrap();
    let now = ticking.rest_for_a_minute().await;
    let moved = group.wait_until(|state| state.region_time() == now, long);
    moved.await.unwrap();
}

/// It could be elected before the next round, and would not know that its time has rested.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_starts_with_a_time_keeps_it_before_anybody_leads() {
    let mut cluster = TestCluster::start(3).await;
    cluster.group(1).propose(tick(1_000)).await.unwrap();
    cluster.converge().await;
    for node in 1..=3 {
        cluster.stop(node).await;
    }
    cluster.run(1).await;
    let begins = until_time_begins(cluster.group(1));
    timeout(Duration::from_secs(20), begins).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_record_that_wakes_nobody_is_not_dated_by_the_last_tick() {
    let cluster = TestCluster::start(1).await;
    let group = cluster.group(1);
    let before = tokio::time::Instant::now();
    group.propose(tick(5_000)).await.unwrap();
    tokio::time::sleep(Duration::from_secs(2)).await;
    // Not every entry is a tick.
    let change = group.own_proposal(Command::ForgetServiceEvents { events: Vec::new() });
    group.commit(change).await.unwrap();
    let dated_s = group.record_time().as_millis() / 1_000;
    assert!(
        (7..=5 + before.elapsed().as_secs()).contains(&dated_s),
        "{dated_s}"
    );
}

/// Consensus takes a change from the moment at which it leads, and says so a moment later.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_does_not_know_that_it_leads_lets_nothing_through() {
    let cluster = TestCluster::start(3).await;
    let follower = &cluster.group(cluster.follower().await).core;
    follower.rest.begin();
    assert!(!follower.wake().await);
}
