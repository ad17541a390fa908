//! The duties of the openraft timers that are turned off (docs/adr/0001-consensus-library.md).

use super::cluster::{TestCluster, eventually, tick};
use crate::group::Group;
use std::time::Duration;
use tokio::time::{sleep, timeout};

const LONG: Duration = Duration::from_secs(20);
/// Two election timeouts, at their longest.
const SEVERAL_TIMEOUTS: Duration = Duration::from_millis(1_200);

async fn term(group: &Group) -> u64 {
    group
        .elections()
        .current_vote()
        .await
        .unwrap()
        .leader_id
        .term
}

async fn with_learner() -> TestCluster {
    let mut cluster = TestCluster::start(1).await;
    cluster.run(2).await;
    let address = cluster.node(2).peer.cluster.clone();
    let added = cluster.group(1).add_learner(2, address, String::new());
    added.await.unwrap();
    cluster.group(2).read_view_within(LONG).await.unwrap();
    cluster
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_idle_leader_sends_heartbeats() {
    let cluster = with_learner().await;
    for _ in 0..5 {
        let heartbeat = cluster.group(2).positions().until_followed();
        timeout(LONG, heartbeat).await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_learner_never_campaigns_and_a_sole_voter_elects_itself() {
    let mut cluster = with_learner().await;
    let before = term(cluster.group(2)).await;
    cluster.stop(1).await;
    sleep(SEVERAL_TIMEOUTS).await;
    assert_eq!(term(cluster.group(2)).await, before);
    cluster.run(1).await;
    cluster.group(1).read_view_within(LONG).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn followers_replace_a_silent_leader() {
    let mut cluster = TestCluster::start(3).await;
    let lost = cluster.leader().await;
    cluster.stop(lost).await;
    cluster
        .group(lost % 3 + 1)
        .read_view_within(LONG)
        .await
        .unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_campaign_is_repeated_in_its_term_until_a_node_with_a_shorter_log_votes() {
    let mut cluster = TestCluster::start(3).await;
    let behind = cluster.follower().await;
    cluster.stop(behind).await;
    let leader = cluster.leader().await;
    let survivor = cluster.group(6 - leader - behind).clone();
    survivor.propose(tick(1)).await.unwrap();
    survivor.read_view_within(LONG).await.unwrap();
    let outages = survivor.quorum_outages();
    cluster.stop(leader).await;
    let before = term(&survivor).await;
    eventually("the outage counts", || survivor.quorum_outages() > outages).await;
    assert_eq!(term(&survivor).await, before);
    cluster.run(behind).await;
    timeout(LONG, survivor.until_leader()).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_with_a_quorum_refuses_a_candidate() {
    let cluster = TestCluster::start(1).await;
    let group = cluster.group(1);
    let vote = kms_raft::Vote::new(term(group).await + 1, 2);
    let longer_log = kms_raft::LogId::new(vote.leader_id, 1_000);
    let request = || kms_raft::VoteRequest::new(vote, Some(longer_log));
    assert!(
        !group
            .elections()
            .pre_vote(request())
            .await
            .unwrap()
            .vote_granted
    );
    assert!(
        !group
            .elections()
            .vote(request())
            .await
            .unwrap()
            .vote_granted
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_transfer_times_out_where_no_other_node_can_campaign() {
    let mut cluster = with_learner().await;
    cluster.stop(2).await;
    let group = cluster.group(1);
    let before = term(group).await;
    group.elections().transfer_leader(2).await.unwrap();
    group.read_view_within(LONG).await.unwrap();
    group.propose(tick(1)).await.unwrap();
    assert!(term(group).await > before);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_steps_down_when_its_successor_has_died() {
    let mut cluster = TestCluster::start(3).await;
    let leader = cluster.leader().await;
    let successor = leader % 3 + 1;
    let other = successor % 3 + 1;
    cluster.stop(successor).await;
    cluster.stop(other).await;
    let group = cluster.group(leader).clone();
    group.elections().transfer_leader(successor).await.unwrap();
    timeout(LONG, group.until_not_leader()).await.unwrap();
    cluster.run(other).await;
    group.read_view_within(LONG).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn two_survivors_of_five_both_count_the_outage() {
    let mut cluster = TestCluster::start(5).await;
    let leader = cluster.leader().await;
    let survivors = [leader, leader % 5 + 1];
    let before = survivors.map(|node| cluster.group(node).quorum_outages());
    let probes = tokio::spawn(crate::group::run_probes(
        cluster.group(survivors[1]).clone(),
    ));
    for node in (1..=5).filter(|it| !survivors.contains(it)) {
        cluster.stop(node).await;
    }
    for (node, before) in survivors.into_iter().zip(before) {
        eventually("the outage counts", || {
            cluster.group(node).quorum_outages() > before
        })
        .await;
    }
    probes.abort();
}
