//! What is done to all keys is done to some hundred at a time, and thousands that wait are not
//! looked at for every input.

use kms_region::{Alarm, EvictScope, Force, Input, KeyResult, MAX_ITEMS, Message, PromoteScope};
use kms_state::{DirectoryChange, Outcome, Register};
use kms_types::KeyId;
use std::sync::Arc;

use super::world::{Parcel, World, key_id, material_id, region};

const KEYS: u16 = 1_300;

fn with_many_keys(names: &[&str]) -> World {
    let mut world = World::replicated(names);
    world.add_keys(KEYS);
    world
}

fn evict_b_from_all(world: &mut World, request: u64) {
    let input = Input::Evict {
        region: region("b"),
        scope: EvictScope::All,
        request,
    };
    world.input(&region("a"), Some(input));
}

/// Lets time pass, and says how many records of `a` were under way at most.
fn settle_in_steps(world: &mut World, ms: u64) -> usize {
    let mut most = 0;
    for _ in 0..ms / 50 {
        for parcel in std::mem::take(&mut world.net) {
            world.deliver(parcel);
            most = most.max(world.state("a").unsettled().len());
        }
        world.pass(50);
    }
    most
}

fn deliver_all(world: &mut World) {
    for parcel in std::mem::take(&mut world.net) {
        world.deliver(parcel);
    }
}

/// Lets time pass in a network that loses what `passes` refuses.
fn settle_with(world: &mut World, ms: u64, mut passes: impl FnMut(&mut Parcel) -> bool) {
    for _ in 0..ms / 50 {
        for _ in 0..20 {
            world.net.retain_mut(&mut passes);
            deliver_all(world);
        }
        world.pass(50);
    }
}

/// `b` has deleted its replicas of all keys but the first few.
fn b_leaves_all_but(world: &mut World, staying: usize) {
    let registers = world.state("a").registers().skip(staying);
    let of =
        |(key, register): (&_, &Arc<Register>)| Some((*key, register.known()?.version.clone()));
    let keys: Vec<_> = registers.filter_map(of).collect();
    let leave = Input::Message {
        from: region("b"),
        message: Message::Leave { keys },
    };
    world.input(&region("a"), Some(leave));
}

fn keys_with_active_b(world: &World) -> usize {
    let records = world.state("a").registers();
    let records = records.filter_map(|(_, register)| register.committed.as_ref());
    records
        .filter(|record| record.is_active_member(&region("b")))
        .count()
}

#[test]
fn rule_6_evicts_from_all_keys_in_lots() {
    let mut world = with_many_keys(&["a", "b", "w"]);
    world.stop("b");
    evict_b_from_all(&mut world, 1);
    assert!(settle_in_steps(&mut world, 2_000) <= 2 * MAX_ITEMS);
    let is_removed = |result: &&KeyResult| matches!(result, KeyResult::Removed { .. });
    let removed = world.reports[&1].values().filter(is_removed).count();
    assert_eq!(removed, usize::from(KEYS) + 1);
}

#[test]
fn rule_6_waits_once_for_a_majority_and_proposes_no_further_lot() {
    let mut world = with_many_keys(&["a", "b", "w"]);
    world.stop("b");
    world.stop("w");
    evict_b_from_all(&mut world, 1);
    world.settle(11_000);
    let (proposed, others): (Vec<&KeyResult>, Vec<_>) = world.reports[&1]
        .values()
        .partition(|result| matches!(result, KeyResult::Unconfirmed { .. }));
    assert_eq!(proposed.len(), world.state("a").unsettled().len());
    assert_eq!(proposed.len(), 2 * MAX_ITEMS);
    let missing = vec![region("b"), region("w")];
    let refused = KeyResult::NoMajority { missing };
    assert!(others.into_iter().all(|result| *result == refused));
}

#[test]
fn rule_12_takes_a_removed_region_out_of_all_keys_in_lots() {
    let mut world = with_many_keys(&["a", "b", "w"]);
    world.stop("b");
    let change = DirectoryChange::Remove {
        region: region("b"),
    };
    world.change_directory("a", change, Force::Safe, 1);
    assert!(settle_in_steps(&mut world, 8_000) <= 3 * MAX_ITEMS);
    assert_eq!(keys_with_active_b(&world), 0);
}

#[test]
fn thousands_of_keys_that_wait_all_have_their_turn_and_hold_up_no_other() {
    let mut world = World::replicated(&["a", "b", "c", "w"]);
    world.evict("a", "b", 1);
    world.settle(1_000);
    world.stop("b");
    world.add_keys(1_500);
    // Without any time, in which the key could have its turn among the others.
    let material = world.rotate("a").unwrap();
    for _ in 0..100 {
        deliver_all(&mut world);
    }
    assert_eq!(world.committed("a").current, Some(material_id(material)));
    world.restart("a");
    world.restart("b");
    world.settle(4_000);
    assert_eq!(keys_with_active_b(&world), 1_500);
    let machine = world.site("b").machine.as_ref().unwrap();
    assert_eq!(machine.status().watched_keys, 0);
}

#[test]
fn rule_11_a_member_that_has_left_many_keys_may_come_back_to_any() {
    let mut world = with_many_keys(&["a", "b", "c", "w"]);
    world.stop("b");
    b_leaves_all_but(&mut world, 0);
    for _ in 0..1_000 {
        if !world.committed("a").is_member(&region("b")) {
            break;
        }
        deliver_all(&mut world);
    }
    assert!(matches!(
        world.replicate("a", "b"),
        Outcome::RecordProposed { .. }
    ));
    world.settle(3_000);
    assert!(world.committed("a").is_member(&region("b")));
    assert_eq!(keys_with_active_b(&world), 0);
}

#[test]
fn rule_14_asks_for_a_backlog_of_materials_in_lots() {
    let mut world = World::replicated(&["a", "b", "w"]);
    world.cut.insert((region("a"), region("b")));
    world.add_keys(KEYS);
    world.net.clear();
    world.restart("b");
    (0..4).for_each(|_| world.pass(50));
    let asked = world
        .net
        .iter()
        .filter_map(|(.., message, _)| match message {
            Message::Offer(offer) => Some(offer.wants.len()),
            _ => None,
        });
    assert_eq!(asked.sum::<usize>(), 4 * MAX_ITEMS);
    world.heal();
    world.settle(4_000);
    assert_eq!(keys_with_active_b(&world), usize::from(KEYS) + 1);
}

#[test]
fn rule_6_an_eviction_that_is_given_again_joins_the_first() {
    let mut world = with_many_keys(&["a", "b", "w"]);
    world.stop("b");
    evict_b_from_all(&mut world, 1);
    evict_b_from_all(&mut world, 2);
    world.settle(2_000);
    assert_eq!(world.reports[&1], world.reports[&2]);
    assert_eq!(keys_with_active_b(&world), 0);
}

#[test]
fn rule_11_members_leave_beside_records_of_other_keys_that_are_not_agreed_on() {
    let mut world = with_many_keys(&["a", "b", "c", "w"]);
    world.stop("b");
    let keys = world.state("a").registers().map(|(key, _)| *key);
    let stuck: Vec<KeyId> = keys.take(300).collect();
    stuck.iter().for_each(|key| world.propose_replica(key, "c"));
    world.input(&region("a"), None);
    b_leaves_all_but(&mut world, stuck.len());
    settle_with(&mut world, 2_000, |(.., message, _)| {
        if let Message::Accept { records } = message {
            records.retain(|record| !stuck.contains(&record.key));
        }
        true
    });
    assert_eq!(keys_with_active_b(&world), stuck.len());
}

#[test]
fn rule_6_takes_no_keys_that_are_promised_to_another_for_the_lack_of_a_majority() {
    let mut world = with_many_keys(&["a", "b", "w"]);
    let promote = Input::Promote {
        scope: PromoteScope::AllOf(region("a")),
        force: Force::Safe,
        options: kms_region::PromoteOptions::default(),
        request: 1,
    };
    world.input(&region("b"), Some(promote));
    world.stop("b");
    deliver_all(&mut world);
    let promised = world.state("a").unsettled().len();
    assert!(promised >= MAX_ITEMS);
    evict_b_from_all(&mut world, 2);
    world.settle(14_000);
    let is_removed = |result: &&KeyResult| matches!(result, KeyResult::Removed { .. });
    let removed = world.reports[&2].values().filter(is_removed).count();
    assert!(removed > usize::from(KEYS) - promised, "{removed}");
}

#[test]
fn rule_7_aborts_no_rotation_before_a_busy_holder_was_asked() {
    let mut world = World::replicated(&["a", "b", "c", "w"]);
    world.promote("c", Force::Safe, 1);
    world.settle(1_000);
    // From here on `b` gets no material, and has more to ask `a` for than it asks at a time.
    world.cut.insert((region("a"), region("b")));
    world.add_keys(KEYS);
    world.heal();
    let mut was_asked = false;
    let mut passes = |(from, to, message, _): &mut Parcel| {
        if let Message::Offer(offer) = message {
            let is_meant = (&*from, &*to) == (&region("b"), &region("a"));
            was_asked |= is_meant && offer.wants.iter().any(|want| want.key == key_id());
        }
        !(matches!(message, Message::Material(_)) && *to == region("b"))
    };
    world.rotate("c").unwrap();
    settle_with(&mut world, 500, &mut passes);
    world.stop("c");
    world.promote("b", Force::Safe, 2);
    settle_with(&mut world, 8_000, &mut passes);
    assert_eq!(world.committed("b").primary, region("b"));
    let is_abort = |(_, alarm): &(_, Alarm)| matches!(alarm, Alarm::RotationAborted { .. });
    assert!(was_asked || !world.alarms.iter().any(is_abort));
}
