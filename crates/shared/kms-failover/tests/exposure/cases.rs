//! One test for each rule of the list.

use kms_failover::risk::exposure::{ExposedUntil, exposed_until, keys_to_rotate};
use kms_state::{Command, IdentityChange, IdentityCopy, Key, Lifecycle, Position, State, TheftId};
use kms_types::{Epoch, Timestamp};

use crate::world::{ALL, PRIMARY, WITNESS, World, key, region};

const NOWHERE: [u8; 0] = [];
const REGION_KEYS: [&str; 3] = ["signing-key", "root-key", "domain-key"];

fn world() -> World {
    World::new(&[1]).upgraded(&ALL)
}

#[test]
fn a_witness_alone_lists_the_keys_of_a_silent_region_until_that_is_rekeyed() {
    let mut world = world();
    world.report(Some(1), &[WITNESS]);
    for kind in REGION_KEYS {
        assert_eq!(world.listed(kind, &[WITNESS]), [1], "{kind}");
    }
    world.exchange();
    assert_eq!(world.listed("credential", &ALL), [0, 1, 2]);
    world.rekey(1);
    for kind in REGION_KEYS {
        assert_eq!(world.listed(kind, &ALL), NOWHERE, "{kind}");
    }
}

#[test]
fn a_primary_rotates_what_only_a_robbed_replica_with_a_later_clock_lists() {
    let mut world = world();
    world.report(Some(1), &ALL);
    let now = world.now().plus_millis(5_000);
    world.run(1, Command::Tick { now });
    world.rekey(1);
    world.tick();
    world.rotate();
    assert_eq!(world.listed("key-material", &[PRIMARY]), NOWHERE);
    assert_eq!(world.listed("key-material", &[1]), [1]);
    assert_eq!(exposed_until(&world.states[&1]), Some(now));
    assert_eq!(exposed_until(&world.states[&PRIMARY]), None);

    let due = |world: &World, at, robbed| {
        let until = ExposedUntil::from([(region(robbed), now)]);
        keys_to_rotate(&world.states[&at], None, &until).count()
    };
    assert_eq!(due(&world, PRIMARY, 1), 1);
    assert_eq!(due(&world, 1, 1), 0, "only the primary rotates");
    assert_eq!(due(&world, PRIMARY, 2), 0, "that Region has no replica");
    (0..5).for_each(|_| world.tick());
    world.rotate();
    assert_eq!(due(&world, PRIMARY, 1), 0);
    assert_eq!(world.listed("key-material", &ALL), NOWHERE);
}

#[test]
fn a_stolen_witness_exposes_no_credential_and_no_material() {
    let mut world = world();
    world.report(Some(WITNESS), &ALL);
    assert_eq!(world.listed("signing-key", &[PRIMARY]), [WITNESS]);
    for kind in ["root-key", "credential", "key-material", "old-data"] {
        assert_eq!(world.listed(kind, &ALL), NOWHERE, "{kind}");
    }
}

#[test]
fn a_stolen_kit_is_listed_before_its_replacement_has_begun() {
    let mut world = world();
    world.report(None, &[PRIMARY]);
    assert_eq!(world.listed("authority", &[PRIMARY]), [PRIMARY]);
    assert_eq!(world.listed("domain-key", &[PRIMARY]), [0, 1, 2]);
}

#[test]
fn material_stays_listed_after_the_robbed_region_is_removed_until_it_is_rotated() {
    for is_reported_first in [true, false] {
        let mut world = world();
        if is_reported_first {
            world.report(Some(1), &[PRIMARY]);
            // The stolen signing key still gets this one.
            world.rotate();
            world.remove(1);
        } else {
            world.remove(1);
            world.report(Some(1), &[PRIMARY]);
        }
        assert_eq!(world.listed("key-material", &ALL), [PRIMARY]);
        assert_eq!(world.listed("old-data", &ALL), [1]);
        world.rotate();
        assert_eq!(world.listed("key-material", &ALL), NOWHERE);
    }
}

#[test]
fn a_key_that_the_robbed_region_never_had_is_not_listed() {
    let mut world = world();
    world.report(Some(2), &ALL);
    world.remove(2);
    assert_eq!(world.listed("key-material", &ALL), NOWHERE);
}

#[test]
fn material_stays_listed_while_the_deletion_of_its_key_can_be_cancelled() {
    let mut world = World::new(&[]).upgraded(&ALL);
    world.report(Some(PRIMARY), &ALL);
    world.rekey(PRIMARY);
    let state = world.states.get_mut(&PRIMARY).unwrap();
    state.recover_key(Key {
        lifecycle: Lifecycle::PendingDeletion {
            delete_at: Timestamp::from_millis(u64::MAX),
            window_days: 7,
        },
        ..Key::clone(state.key(&key()).unwrap())
    });
    assert_eq!(world.listed("key-material", &ALL), [PRIMARY]);
}

#[test]
fn an_acknowledgement_covers_only_the_thefts_that_the_operator_knew_of() {
    let mut world = world();
    world.report(Some(1), &[PRIMARY]);
    world.acknowledge("old-data", &[PRIMARY]);
    world.exchange();
    assert_eq!(world.listed("old-data", &ALL), NOWHERE);
    assert_eq!(world.listed("node-key", &ALL), [1]);

    world.report(Some(1), &[2]);
    world.acknowledge("old-data", &[PRIMARY]);
    world.exchange();
    assert_eq!(world.listed("old-data", &[PRIMARY]), [1]);
}

#[test]
fn an_order_that_arrives_again_changes_nothing() {
    let mut world = world();
    world.report(Some(1), &[PRIMARY]);
    world.exchange();
    world.rekey(1);
    let hashes = |world: &World| Vec::from_iter(world.states.values().map(State::lasting_hash));
    let before = hashes(&world);
    world.exchange();
    assert_eq!(hashes(&world), before);
}

#[test]
fn a_region_below_the_level_gets_the_report_later_and_keeps_its_rekey() {
    let mut world = World::new(&[1]).upgraded(&[PRIMARY]);
    world.report(Some(1), &ALL);
    let thefts =
        |world: &World| -> Vec<TheftId> { world.states[&1].thefts().map(|it| it.0).collect() };
    assert_eq!(thefts(&world), []);
    world.rekey(1);
    world = world.upgraded(&ALL);
    world.exchange();
    assert_eq!(thefts(&world).len(), 1);
    for kind in REGION_KEYS {
        assert_eq!(world.listed(kind, &ALL), NOWHERE, "{kind}");
    }
    assert_eq!(world.listed("key-material", &[1]), [1]);
}

#[test]
fn a_region_that_is_added_again_has_none_of_the_stolen_keys() {
    let mut world = world();
    world.report(None, &ALL);
    world.remove(1);
    world.add_again(1);
    world = world.upgraded(&[1]);
    world.exchange();
    assert_eq!(world.listed("domain-key", &ALL), [0, 2]);
    world.replicate(1);
    assert_eq!(world.listed("key-material", &[1]), [1]);
}

#[test]
fn a_credential_that_was_replaced_before_a_late_region_got_the_report_is_not_listed() {
    for (is_set_after_the_report, expected) in [(false, &[2][..]), (true, &[])] {
        let mut world = world();
        let before = world.now();
        world.report(Some(1), &[WITNESS]);
        let at = [before, world.now()][usize::from(is_set_after_the_report)];
        let epoch = Some(Epoch {
            counter: 1,
            region: region(PRIMARY),
        });
        let copy = IdentityCopy {
            position: Position { epoch, sequence: 1 },
            part: 0,
            parts: 1,
            records: Vec::new(),
        };
        world.run(2, Command::ReplaceIdentity(Box::new(copy)));
        let state = world.states.get_mut(&2).unwrap();
        let change = IdentityChange {
            puts: vec![state.identity().replacing("ROOT", None, at)],
            ..IdentityChange::default()
        };
        state.amend_identity(&change).unwrap();
        world.exchange();
        assert_eq!(world.listed("credential", &[2]), expected);
    }
}

#[test]
fn an_operator_who_was_revoked_before_the_theft_acknowledges_nothing() {
    let mut world = world();
    let before = world.now();
    world.report(Some(1), &ALL);
    world.acknowledge("old-data", &ALL);
    for (revoked_at, expected) in [(before, &[1][..]), (world.now(), &[])] {
        world.revoked_at = Some(revoked_at);
        assert_eq!(world.listed("old-data", &ALL), expected);
    }
}

#[test]
fn a_report_after_the_region_was_added_again_lists_what_its_predecessor_may_have_had() {
    let mut world = world();
    world.remove(1);
    world.add_again(1);
    world.report(Some(1), &[PRIMARY]);
    assert_eq!(world.listed("key-material", &[PRIMARY]), [PRIMARY]);
}

#[test]
fn a_directory_that_is_behind_the_report_locks_nobody_out() {
    let mut world = world();
    let behind = world.states[&PRIMARY].clone();
    world.rekey(1);
    world.states.insert(PRIMARY, behind);
    world.report(Some(1), &[PRIMARY]);
    assert_eq!(world.listed("signing-key", &[PRIMARY]), [1]);
}

#[test]
fn the_issuer_of_a_removed_region_and_the_sessions_of_an_added_one_are_listed() {
    let mut world = world();
    world.report(Some(1), &ALL);
    world.remove(1);
    assert_eq!(world.listed("issuer", &ALL), [1]);
    world.add_again(1);
    world = world.upgraded(&[1]);
    world.exchange();
    assert_eq!(world.listed("sessions", &[1]), [1]);
}

#[test]
fn a_recovery_that_carries_a_theft_lists_keys_that_were_replicated_after_its_backup() {
    let mut world = World::new(&[]).upgraded(&ALL);
    let backup = world.states[&PRIMARY].clone();
    world.replicate(1);
    world.report(Some(1), &[PRIMARY]);
    let orders = world.states[&PRIMARY].deployment_orders();
    let orders = Vec::from_iter(orders.map(|(_, order)| order.clone()));
    world.states.insert(PRIMARY, backup.with_thefts(&orders));
    assert_eq!(world.listed("key-material", &[PRIMARY]), [PRIMARY]);
}

#[test]
fn a_replica_that_was_deleted_before_the_theft_was_noticed_is_listed() {
    let mut world = World::new(&[1]).upgraded(&ALL);
    world.delete_replica(1);
    world.report(Some(2), &ALL);
    assert!(world.listed("key-material", &[PRIMARY]).is_empty());
    world.report(Some(1), &ALL);
    assert_eq!(world.listed("key-material", &[PRIMARY]), [PRIMARY]);
}

#[test]
fn what_a_stolen_kit_has_acknowledged_stops_counting_when_it_is_replaced() {
    for (stolen_node, expected) in [(None, &[PRIMARY, 1, 2][..]), (Some(1), &[])] {
        let mut world = world();
        world.report(stolen_node, &ALL);
        world.acknowledge("old-data", &ALL);
        assert_eq!(world.listed("old-data", &ALL), NOWHERE);
        let root = kms_state::TrustRoot {
            version: 2,
            kit: kms_crypto::VerifyingKey([1; 32]),
            recipient: kms_crypto::RecoveryKey::from_seed(&[1; 32].into())
                .unwrap()
                .public()
                .clone(),
            replaced_recipients: [].into(),
            authorities: vec!["new".into()],
            retired: vec![("old".into(), world.now())],
        };
        world.order(kms_state::DeploymentFact::Trust(Box::new(root)), &ALL);
        world.retired_at = Some(world.now());
        assert_eq!(world.listed("old-data", &ALL), expected);
    }
}
