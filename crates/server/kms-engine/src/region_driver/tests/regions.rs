//! Replication, rotation and promotion through the whole driver.

use kms_region::{
    DirectoryResult, EvictScope, Force, KeyResult, Losses, OrderError, OrderedAction, PromoteScope,
};
use kms_state::{Command, DirectoryChange, LeadershipId, Outcome};
use kms_types::KeyState;
use std::time::Duration;
use tokio::{sync::oneshot, time::timeout};

use super::{
    super::DriverError,
    deployment::{Deployment, fresh_signing_key, key_id, region},
};
use crate::{
    group::{KeyStateQuestion, RegionInput},
    signing_keys::SigningKeys,
};

const ALL: [&str; 3] = ["a", "b", "w"];

/// An earlier leader's proposal may wait at a node and reach the log after the next leader's own.
#[tokio::test]
async fn a_leader_whose_name_was_overwritten_takes_another_and_goes_on() {
    let world = Deployment::new(&ALL).start();
    let key = key_id(8);
    world.create_key("a", key);
    let leads = |w: &Deployment| w.state("a").leadership().is_some();
    world.until("a leads", leads).await;
    let leadership = LeadershipId([9; 16]);
    let late = Command::BeginLeadership { leadership };
    assert_eq!(world.site("a").log.run(late), Outcome::Applied);
    world.replicate("a", "b", key);
    let has_joined = |w: &Deployment| w.state("b").key(&key).is_some();
    world.until("the others hear of it", has_joined).await;
    assert_ne!(world.state("a").leadership(), Some(leadership));
}

#[tokio::test(start_paused = true)]
async fn a_record_in_transit_is_repeated_only_on_another_connection_or_late() {
    let world = Deployment::new(&["a", "b"]).start();
    let first = key_id(1);
    let key = key_id(2);
    world.create_key("a", first);
    world.replicate("a", "b", first);
    let has_joined = |w: &Deployment| w.state("b").key(&first).is_some();
    world.until("the Regions communicate", has_joined).await;

    world.create_key("a", key);
    world.replicate("a", "b", key);
    let record = world.state("a").register(&key).unwrap().accepted.clone();
    let framed = kms_state::encode(&*record.unwrap());
    *world.post.stalling.lock() = Some(framed[4..].to_vec());
    let copies = |w: &Deployment| *w.post.stalled.lock();
    world.until("it is sent", |w| copies(w) > 0).await;
    // Three repeats fall due in this time.
    tokio::time::sleep(Duration::from_millis(300)).await;
    assert_eq!(copies(&world), 1);

    *world.post.connection.lock() += 1;
    tokio::time::sleep(Duration::from_millis(1_000)).await;
    assert_eq!(copies(&world), 2);

    world.until("it is repeated late", |w| copies(w) > 2).await;
}

#[tokio::test]
async fn a_key_is_replicated_and_rotated_with_real_envelopes() {
    let world = Deployment::new(&ALL).start();
    let key = key_id(1);
    world.create_key("a", key);
    world.replicate("a", "b", key);
    let usable = |w: &Deployment| {
        w.state("b")
            .key(&key)
            .is_some_and(|k| k.state(&region("b")) == KeyState::Enabled)
    };
    world.until("b has joined", usable).await;
    world
        .until("a knows", |w| {
            w.committed("a", key)
                .unwrap()
                .is_active_member(&region("b"))
        })
        .await;
    let material = world.rotate("a", key);
    let current =
        |w: &Deployment, name| w.state(name).key(&key).unwrap().current == Some(material.id);
    world
        .until("both use it", |w| current(w, "a") && current(w, "b"))
        .await;
    for id in world.state("a").key(&key).unwrap().held.keys() {
        let opened = |name: &str| {
            let site = world.site(name);
            let state = world.state(name);
            let wrapped = state.key(&key).unwrap().held[id].clone();
            let material = site
                .ring
                .0
                .as_ref()
                .unwrap()
                .unwrap_key(&key, kms_types::KeySpec::SymmetricDefault, id, &wrapped)
                .unwrap();
            (kms_crypto::material_id(&key, &material), wrapped)
        };
        let (id_a, wrapped_a) = opened("a");
        let (id_b, wrapped_b) = opened("b");
        assert!(id_a == *id && id_b == *id, "C4");
        assert_ne!(
            wrapped_a, wrapped_b,
            "each Region wraps under its own domain key"
        );
    }
    assert!(world.state("w").key(&key).is_none());
    let heard = |w: &Deployment| {
        let peers = w.site("a").handle.as_ref().unwrap().peers();
        peers.len() == 2
            && peers[&region("b")]
                .last_heard_ms
                .is_some_and(|ms| ms < 5_000)
    };
    world.until("a has heard of its peers", heard).await;
}

#[tokio::test]
async fn promotion_and_eviction_answer_with_a_result_per_key() {
    let world = Deployment::new(&ALL).start();
    let key = key_id(1);
    world.create_key("a", key);
    world.replicate("a", "b", key);
    let joined = |w: &Deployment| {
        w.committed("b", key)
            .is_some_and(|c| c.is_active_member(&region("b")))
    };
    world.until("b has joined", joined).await;
    world.site("a").log.lead(false);
    let a = world.site("a").handle.clone().unwrap();
    let b = world.site("b").handle.clone().unwrap();
    let scope = PromoteScope::AllOf(region("a"));
    let force = Force::Safe;
    let promote = OrderedAction::Promote {
        scope: scope.clone(),
        force,
    };
    let order = world.order("b", promote);
    assert_eq!(
        a.promote(scope.clone(), force, Default::default(), order.clone())
            .await,
        Err(DriverError::NotLeader)
    );
    assert_eq!(
        b.promote(
            scope.clone(),
            Force::Unsafe,
            Default::default(),
            order.clone()
        )
        .await,
        Err(DriverError::Order(OrderError::Other)),
        "an operator's signature is under one command"
    );
    let results = b
        .promote(scope, force, Default::default(), order)
        .await
        .unwrap();
    assert!(
        matches!(results[&key], KeyResult::Promoted { .. }),
        "{results:?}"
    );
    let member = region("a");
    let scope = EvictScope::All;
    let evict = OrderedAction::Evict {
        region: member.clone(),
        scope: scope.clone(),
    };
    let order = world.order("b", evict);
    let results = b.evict(member, scope, order).await.unwrap();
    assert!(
        matches!(results[&key], KeyResult::Removed { .. }),
        "{results:?}"
    );
    world.site("a").log.lead(true);
    world
        .until("a has learned", |w| {
            !w.committed("a", key).unwrap().is_member(&region("a"))
        })
        .await;
    assert!(world.state("a").key(&key).unwrap().held.is_empty(), "C8");
}

#[tokio::test]
async fn garbage_in_the_inbox_is_counted_and_harms_nothing() {
    let world = Deployment::new(&ALL).start();
    let key = key_id(1);
    world.create_key("a", key);
    let inbox = world.site("b").inbox.clone().unwrap();
    for length in 0..200_usize {
        let garbage = vec![0xa5; length * 7].into();
        inbox.send(RegionInput::Message(garbage)).await.unwrap();
    }
    let old: Vec<_> = world.post.sent.lock().clone();
    for (_, signed) in old {
        inbox
            .send(RegionInput::Message(signed.into()))
            .await
            .unwrap();
    }
    world.replicate("a", "b", key);
    world
        .until("b has joined", |w| {
            w.committed("b", key)
                .is_some_and(|c| c.is_active_member(&region("b")))
        })
        .await;
}

#[tokio::test]
async fn k2_a_region_tells_what_it_alone_holds_and_not_to_a_witness() {
    let world = Deployment::new(&ALL).start();
    let shared = key_id(1);
    let alone = key_id(2);
    world.create_key("a", shared);
    world.create_key("a", alone);
    world.replicate("a", "b", shared);
    let joined = |w: &Deployment| {
        let record = w.committed("a", shared);
        record.is_some_and(|record| record.is_active_member(&region("b")))
    };
    world.until("b has joined", joined).await;
    let asks = |name: &str, of: &str| {
        let handle = world.site(name).handle.clone().unwrap();
        let of = region(of);
        async move { handle.holdings(&of).await.unwrap() }
    };
    let held = asks("b", "a").await.unwrap();
    assert_eq!((held.keys, held.examples), (1, vec![alone.to_string()]));
    assert_eq!(asks("a", "b").await.unwrap().keys, 0);
    assert_eq!(asks("w", "a").await, None);
    world.site("a").log.lead(false);
    assert_eq!(asks("b", "a").await, None, "nobody answers there");
}

#[tokio::test]
async fn k2_members_of_a_key_are_told_its_state_and_nobody_else() {
    let world = Deployment::new(&ALL).start();
    let shared = key_id(1);
    let alone = key_id(2);
    world.create_key("a", shared);
    world.create_key("a", alone);
    world.replicate("a", "b", shared);
    let joined = |w: &Deployment| {
        let record = w.committed("a", shared);
        record.is_some_and(|record| record.is_active_member(&region("b")))
    };
    world.until("b has joined", joined).await;
    let ask = async |from: &str, key, caller: Option<&'static str>| {
        let (reply, answer) = oneshot::channel();
        let query = kms_transport::KeyQuery {
            region: region("a"),
            key,
            caller: caller.map(Into::into),
        };
        let question = KeyStateQuestion { query, reply };
        let inbox = world.site(from).inbox.as_ref().unwrap();
        inbox.send(RegionInput::KeyState(question)).await.unwrap();
        let report = timeout(Duration::from_millis(500), answer)
            .await
            .ok()?
            .ok()?;
        Some((report.state, report.denial.is_some()))
    };
    let reports = tokio::join!(ask("b", shared, None), ask("b", shared, Some("malformed")));
    assert_eq!(reports.0, Some((KeyState::Enabled, false)));
    assert_eq!(reports.1, Some((KeyState::Enabled, true)));
    for caller in [None, Some("malformed")] {
        let reports = tokio::join!(ask("b", alone, caller), ask("w", shared, caller));
        assert_eq!(reports, (None, None));
    }
}

/// After a theft: the operator's order makes the others know the Region by another key, and the
/// thief speaks for nobody.
#[tokio::test]
async fn k1_a_region_goes_on_with_another_signing_key_and_the_earlier_one_says_nothing() {
    let world = Deployment::new(&ALL).start();
    let key = key_id(1);
    world.create_key("a", key);
    world.replicate("a", "b", key);
    let joined = |w: &Deployment| {
        let record = w.committed("a", key);
        record.is_some_and(|record| record.is_active_member(&region("b")))
    };
    world.until("b has joined", joined).await;
    // An operator puts the next key in front of the present one, and nothing happens.
    let signing = &world.site("a").signing;
    let stolen = signing.newest();
    let next = fresh_signing_key();
    signing.replace(&SigningKeys::new(next.clone(), vec![stolen.clone()]));
    let known = signing.of(&world.state("a"));
    assert_eq!(known.verifying(), stolen.verifying());
    let change = DirectoryChange::Rekey {
        region: region("a"),
        verifying_key: next.verifying(),
    };
    let force = Force::Safe;
    let losses = Losses::Refused;
    let order = world.order(
        "a",
        OrderedAction::ChangeDirectory {
            change: change.clone(),
            force,
            losses,
        },
    );
    let a = world.site("a").handle.clone().unwrap();
    let result = a.change_directory(change, force, losses, order).await;
    assert_eq!(result, Ok(DirectoryResult::Changed { generation: 2 }));
    let known = signing.of(&world.state("a"));
    assert_eq!(known.verifying(), next.verifying());
    let everywhere = |w: &Deployment| {
        ALL.iter().all(|name| {
            let state = w.state(name);
            let directory = state.directory().unwrap();
            directory.signs_with(&region("a"), &next.verifying()) && !state.is_survey_open()
        })
    };
    world.until("all know the key", everywhere).await;
    // What was agreed on before goes on, although its proofs were signed with the earlier key.
    let material = world.rotate("a", key);
    let current =
        |w: &Deployment, name| w.state(name).key(&key).unwrap().current == Some(material.id);
    let rotated = |w: &Deployment| current(w, "a") && current(w, "b");
    world.until("both use the new material", rotated).await;
}
