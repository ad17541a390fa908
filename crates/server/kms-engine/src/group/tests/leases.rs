use super::cluster::{TestCluster, tick};
use crate::group::Group;
use kms_raft::LEASE;
use kms_types::Timestamp;
use std::{sync::atomic::Ordering, time::Duration};

/// Every node is called without a pause, and so holds a lease whenever a change comes.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn b1_a_holder_sees_every_acknowledged_write_while_leadership_moves() {
    let cluster = TestCluster::start(3).await;
    let groups = cluster.nodes.values().map(|node| node.group.clone());
    let readers: Vec<_> = groups
        .map(|group| tokio::spawn(call_for_ever(group)))
        .collect();
    for round in 1..=200_u64 {
        let writer = cluster.group(round % 3 + 1);
        let written = writer.propose_within(tick(round), Duration::from_secs(20));
        written.await.unwrap();
        for node in cluster.nodes.values() {
            let view = node.group.leased_view().await.unwrap();
            assert_eq!(view.state.region_time(), Timestamp::from_millis(round));
        }
        // A pause, so that followers get leases again.
        tokio::time::sleep(LEASE / 2).await;
        if round % 40 == 0 {
            let leader = cluster.leader().await;
            let _ = cluster.group(leader).transfer_leader(None).await;
        }
    }
    readers.iter().for_each(|reader| reader.abort());
}

async fn call_for_ever(group: Group) {
    loop {
        let _ = group.leased_view().await;
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
}

/// The holder's clock stands still here, so that it does not matter how long the others take to
/// stop.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_holder_asks_nobody_until_its_lease_is_over() {
    for is_leader in [true, false] {
        let mut cluster = TestCluster::start(3).await;
        let holder = match is_leader {
            true => cluster.leader().await,
            false => cluster.follower().await,
        };
        let group = cluster.group(holder).clone();
        let clock = cluster.nodes[&holder].clock.clone();
        hold_lease(&cluster, holder).await;
        // The leader last, so that nobody is elected meanwhile.
        let leader = cluster.leader().await;
        let mut others: Vec<_> = (1..=3).filter(|node| *node != holder).collect();
        others.sort_by_key(|node| *node == leader);
        for node in others {
            cluster.stop(node).await;
        }
        assert!(group.leased_view().await.is_ok());
        clock
            .stopped_ms
            .fetch_add(LEASE.as_millis() as u64, Ordering::Relaxed);
        assert!(group.leased_view().await.is_err());
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn changes_go_on_after_the_loss_of_a_holder() {
    let mut cluster = TestCluster::start(3).await;
    let holder = cluster.follower().await;
    tokio::time::sleep(LEASE).await;
    cluster.group(holder).leased_view().await.unwrap();
    cluster.stop(holder).await;
    let leader = cluster.leader().await;
    cluster.group(leader).propose(tick(7)).await.unwrap();
}

/// Stops a node's clock, and lets it get a lease, which then lasts.
async fn hold_lease(cluster: &TestCluster, holder: u64) {
    let group = cluster.group(holder);
    let clock = &cluster.nodes[&holder].clock;
    let now = group.core.lease_time() + LEASE;
    clock
        .stopped_ms
        .store(now.as_millis() as u64 + 1, Ordering::Relaxed);
    // A follower gets none before its leader has heard that it lacks nothing.
    for _ in 0..1_000 {
        group.leased_view().await.unwrap();
        if group.core.leases.read(|| group.core.lease_time()).is_some() {
            break;
        }
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn b1_leases_end_before_a_lone_voter_commits() {
    let cluster = TestCluster::start(2).await;
    let leader = cluster.leader().await;
    let holder = cluster.follower().await;
    hold_lease(&cluster, holder).await;
    cluster.group(leader).remove(holder).await.unwrap();
    cluster.group(leader).propose(tick(7)).await.unwrap();
    let seen = cluster.group(holder).leased_view().await;
    assert_eq!(seen.ok().map(|view| view.state.region_time()), None);
}
