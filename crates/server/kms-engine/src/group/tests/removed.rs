//! K4: only present members, with the keys that they are known by, reach a Region's log.

use super::cluster::{TestCluster, eventually, history, proposal, tick};
use kms_pki::TlsIdentity;
use kms_raft::Peer;
use kms_state::{Command, CreateKey, Outcome, Proposal};
use kms_transport::{
    CallError, Dialer, ForwardAnswer, Found, KnownRegions, LinkError, NodeCalls, NodeClient,
    PeerLinks, TonicRegionLink,
};
use kms_types::{KeyId, KeyIdKind, KeyOrigin, KeySpec, KeyUsage, NodeId, Region};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::atomic::Ordering,
    time::Duration,
};

const TIMEOUT: Duration = Duration::from_secs(3);
const LONG: Duration = Duration::from_secs(20);

/// Calls as the holder of this certificate.
struct Holder {
    client: NodeClient,
    to: NodeId,
    peer: Peer,
}

impl Holder {
    fn of(cluster: &TestCluster, tls: TlsIdentity, to: NodeId) -> Self {
        let links = PeerLinks::new(
            cluster.region.clone(),
            history(),
            || kms_raft::NodeHistory::Unidentified,
            Dialer::direct(tls),
        );
        Self {
            client: NodeClient::new(links),
            to,
            peer: cluster.node(to).peer.clone(),
        }
    }

    async fn forward(&self, proposal: &Proposal) -> Result<ForwardAnswer, CallError> {
        self.client
            .forward(self.to, &self.peer, proposal, TIMEOUT)
            .await
    }
}

fn key() -> KeyId {
    KeyId::from_random(KeyIdKind::SingleRegion, [7; 16])
}

fn create_key() -> Proposal {
    proposal(Command::CreateKey(Box::new(CreateKey {
        account: "000000000000".parse().unwrap(),
        key: key(),
        spec: KeySpec::SymmetricDefault,
        usage: KeyUsage::EncryptDecrypt,
        origin: KeyOrigin::External,
        policy: "the owner's".to_owned().into(),
        description: String::new(),
        tags: BTreeMap::new(),
        material: None,
        managed_as: None,
        most_keys: 10,
    })))
}

fn put_policy(text: &str) -> Proposal {
    proposal(Command::PutPolicy {
        key: key(),
        policy: text.to_owned().into(),
    })
}

fn policy(cluster: &TestCluster, node: NodeId) -> String {
    let state = &cluster.group(node).applied().state;
    state.key(&key()).unwrap().policy.document().to_owned()
}

/// The certificate is good for years, and the machine is somebody else's now.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn k4_the_certificate_of_a_removed_node_replaces_no_key_policy() {
    let mut cluster = TestCluster::start(3).await;
    let leader = cluster.leader().await;
    let stolen = cluster.follower().await;
    let created = cluster.group(leader).propose(create_key()).await;
    assert_eq!(created, Ok(Outcome::Applied));
    let tls = cluster.certificate(stolen);
    let thief = Holder::of(&cluster, tls, leader);
    cluster.group(leader).remove(stolen).await.unwrap();
    let refused = thief.forward(&put_policy("the thief's")).await;
    assert_eq!(policy(&cluster, leader), "the owner's");
    assert!(
        matches!(refused, Err(CallError::NotAMember(_))),
        "{refused:?}"
    );
    let refused = thief
        .client
        .read_index(
            leader,
            &thief.peer,
            kms_transport::ReadIndexQuestion::IndexAndLease,
            TIMEOUT,
        )
        .await;
    assert!(
        matches!(refused, Err(CallError::NotAMember(_))),
        "{refused:?}"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn what_a_member_forwards_is_on_record_before_it_is_proposed() {
    let mut cluster = TestCluster::start(3).await;
    let leader = cluster.leader().await;
    let follower = cluster.follower().await;
    let tls = cluster.certificate(follower);
    let member = Holder::of(&cluster, tls, leader);
    cluster.group(leader).propose(create_key()).await.unwrap();
    let answer = member.forward(&put_policy("new")).await.unwrap();
    assert!(matches!(answer, ForwardAnswer::Committed { .. }));
    let records = &cluster.node(leader).forwarded;
    assert!(records.seen.lock().contains(&(follower, "PutPolicy")));
    // Nothing is proposed that cannot be recorded.
    records.refuses.store(true, Ordering::Relaxed);
    let refused = member.forward(&put_policy("unseen")).await.unwrap();
    assert_eq!(refused, ForwardAnswer::NotLeader(None));
    assert_eq!(policy(&cluster, leader), "new");
}

/// The members of the test's Region begin as those of a release that pinned no keys.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn k4_members_are_known_by_their_keys_once_all_have_said_them() {
    let mut cluster = TestCluster::start(3).await;
    let leader = cluster.leader().await;
    assert!((1..=3).all(|node| cluster.group(node).unpinned_members() == 0));
    // Of the same authority, with the same name, for another key.
    let other = cluster.tls(&cluster.region, 2);
    let refused = Holder::of(&cluster, other, leader).forward(&tick(1)).await;
    let Err(CallError::NotAMember(opinion)) = refused else {
        panic!("{refused:?}");
    };
    assert_eq!(opinion.found, Found::OtherKey);
    // A node that is added comes with its key.
    cluster.run(4).await;
    let address = cluster.node(4).peer.cluster.clone();
    let group = cluster.group(leader);
    group.add_learner(4, address, String::new()).await.unwrap();
    assert_eq!(group.unpinned_members(), 0);
    cluster.converge().await;
    // Its number with another key is another machine.
    cluster.stop(4).await;
    cluster.replace_key(4).unwrap();
    cluster.run(4).await;
    eventually("the node says what is wrong", || {
        let why = cluster.group(4).admission_phase().why_not().cloned();
        why.is_some_and(|why| why.contains("key differs"))
    })
    .await;
}

/// The leader's clients are from before the keys were pinned, and the stranger holds nothing, so
/// that it would take whatever it is sent.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn k4_another_key_at_a_members_address_gets_no_call_and_no_entry() {
    let mut cluster = TestCluster::start(3).await;
    let leader = cluster.leader().await;
    let taken = cluster.follower().await;
    cluster.converge().await;
    cluster.stop(taken).await;
    cluster.wipe(taken);
    cluster.replace_key(taken).unwrap();
    cluster.run(taken).await;
    let group = cluster.group(leader);
    let peer = group.core.peer(taken).unwrap();
    let deadline = tokio::time::Instant::now() + LONG;
    let refused = loop {
        match group.core.client.clock(taken, &peer, TIMEOUT).await {
            Err(CallError::BackingOff) if tokio::time::Instant::now() < deadline => {}
            other => break other,
        }
        tokio::task::yield_now().await;
    };
    assert!(matches!(refused, Err(CallError::OtherKey)), "{refused:?}");
    // Several rounds of Raft's retries.
    let began = tokio::time::Instant::now();
    while began.elapsed() < TIMEOUT {
        group.propose(tick(1)).await.unwrap();
        let heard = group
            .status()
            .members
            .into_iter()
            .find(|it| it.node == taken);
        let heard = heard.and_then(|it| it.last_heard_ms).unwrap_or(u64::MAX);
        assert!(Duration::from_millis(heard) + Duration::from_millis(10) >= began.elapsed());
    }
    assert_eq!(cluster.group(taken).core.positions.own().last, None);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_was_away_while_every_other_got_a_new_key_catches_up() {
    let mut cluster = TestCluster::start(5).await;
    let away = cluster.follower().await;
    cluster.converge().await;
    cluster.stop(away).await;
    for node in (1..=5).filter(|node| *node != away) {
        if cluster.leader().await == node {
            cluster.group(node).transfer_leader(None).await.unwrap();
        }
        let address = cluster.node(node).peer.cluster.clone();
        cluster.stop(node).await;
        let leader = cluster.leader().await;
        cluster.group(leader).remove(node).await.unwrap();
        cluster.wipe(node);
        cluster.replace_key(node).unwrap();
        cluster.run(node).await;
        let group = cluster.group(leader);
        group
            .add_learner(node, address, String::new())
            .await
            .unwrap();
        group.promote(node).await.unwrap();
    }
    cluster.run(away).await;
    cluster.group(away).read_view_within(LONG).await.unwrap();
    cluster.converge().await;
}

/// Its own list of members is the one of before: it knows nobody who leads now.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_was_away_follows_a_leader_that_it_never_heard_of() {
    let mut cluster = TestCluster::start(3).await;
    let away = cluster.follower().await;
    cluster.stop(away).await;
    let leader = cluster.leader().await;
    cluster.run(4).await;
    let address = cluster.node(4).peer.cluster.clone();
    let group = cluster.group(leader);
    group.add_learner(4, address, String::new()).await.unwrap();
    group.promote(4).await.unwrap();
    assert_eq!(group.transfer_leader(Some(4)).await, Ok(4));
    cluster.run(away).await;
    let view = cluster.group(away).read_view_within(LONG).await;
    view.unwrap();
    cluster.converge().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn k4_a_removed_region_is_heard_once_a_second_and_a_stranger_never() {
    let cluster = TestCluster::start(1).await;
    let name = |text: &str| text.parse::<Region>().unwrap();
    let node = cluster.node(1);
    let link = |from: &str| {
        let nodes = BTreeMap::from([(cluster.region.clone(), vec![node.peer.cluster.clone()])]);
        TonicRegionLink::new(nodes, &Dialer::direct(cluster.tls(&name(from), 1)))
    };
    let peer = link("eu-west-1");
    let stranger = link("eu-north-1");
    for _ in 0..5 {
        peer.send(&cluster.region, vec![1]).await.unwrap();
    }
    node.regions.send_replace(KnownRegions {
        present: BTreeSet::new(),
        removed: BTreeSet::from([name("eu-west-1")]),
    });
    // The first is heard, so that it can be told; its connection may just be ending.
    let mut heard = 0;
    for _ in 0..5 {
        heard += usize::from(peer.send(&cluster.region, vec![1]).await.is_ok());
    }
    assert!(heard <= 1, "{heard}");
    let refused = stranger.send(&cluster.region, vec![1]).await;
    assert!(
        matches!(refused, Err(LinkError::Unreachable { .. })),
        "{refused:?}"
    );
}
