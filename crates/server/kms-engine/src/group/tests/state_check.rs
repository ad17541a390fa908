use super::cluster::{TestCluster, eventually, tick};
use crate::group::{AdmissionPhase, run_state_check};
use kms_raft::Applied;
use kms_state::{Command, History, HistoryOrigin};
use kms_types::HistoryId;
use std::collections::BTreeSet;

/// Gives a stopped node a state that no log entry explains.
async fn corrupt(cluster: &TestCluster, node: u64, mut applied: Applied) {
    let change = Command::RecordHistory {
        region: cluster.region.clone(),
        incarnation: applied.state.incarnation().unwrap(),
        history: History {
            id: HistoryId::from_random([7; 16]),
            origin: HistoryOrigin::Upgrade,
        },
    };
    let change = super::cluster::proposal(change);
    applied.state.apply(applied.index, &change);
    let dir = cluster.dir(node);
    eventually("the directory is free", || {
        kms_raft::found(dir, &applied).is_ok()
    })
    .await;
    std::fs::remove_dir_all(dir.join("state")).unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a3_a_node_whose_state_differs_stops_and_stays_stopped() {
    let mut cluster = TestCluster::start(3).await;
    cluster.converge().await;
    let odd = cluster.follower().await;
    let applied = Applied::clone(&cluster.group(odd).applied());
    cluster.stop(odd).await;
    corrupt(&cluster, odd, applied).await;
    cluster.run(odd).await;
    cluster.group(odd).until_admitted().await;
    let leader = cluster.leader().await;
    let checks: Vec<_> = (1..=3)
        .map(|node| {
            tokio::spawn(run_state_check(
                cluster.group(node).clone(),
                cluster.region.clone(),
            ))
        })
        .collect();

    cluster.group(leader).propose(tick(60_000)).await.unwrap();
    let is_refused = |cluster: &TestCluster| {
        let phase = cluster.group(odd).admission_phase();
        matches!(phase, AdmissionPhase::Refused(why) if why.contains("state differs"))
    };
    eventually("the node that differs stops", || is_refused(&cluster)).await;
    let differing = || cluster.group(leader).differing_members();
    eventually("the leader names it", || {
        differing() == BTreeSet::from([odd])
    })
    .await;
    assert!(cluster.group(leader).confirmed_state_index().is_some());
    assert!(cluster.group(leader).read_view().await.is_ok());

    checks.iter().for_each(|check| check.abort());
    cluster.stop(odd).await;
    cluster.run(odd).await;
    eventually("it is refused after a restart", || is_refused(&cluster)).await;
}
