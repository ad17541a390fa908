//! Rules 5 and 10 with many Regions and keys: records travel once, and digests hide none.

use kms_region::{Config, Force, Input, Message, PromoteScope};
use kms_state::{
    Command, ControlRecord, DirectoryChange, Level, RecordError, ReplicaSeed, State, encode,
};
use kms_types::KeyId;
use proptest::{prelude::*, sample::Index};
use std::collections::BTreeMap;

use super::{
    renewal::lose_and_renew,
    world::{World, key_id, material_id, region, requested},
};

const NINE: [&str; 9] = ["a", "b", "c", "d", "e", "f", "g", "h", "i"];
const FIVE: [&str; 5] = ["a", "b", "c", "d", "w"];

fn quiet(names: &[&str], keys: u16) -> World {
    let mut world = World::new(names);
    world.replicate("a", "b");
    world.add_keys(keys);
    world.committed_copies = 0;
    world
}

fn records(state: &State) -> BTreeMap<KeyId, ControlRecord> {
    let committed = state
        .registers()
        .filter_map(|(_, it)| it.committed.as_deref());
    committed.map(|it| (it.key, it.clone())).collect()
}

fn seed(bytes: usize) -> ReplicaSeed {
    ReplicaSeed {
        policy: "{}".into(),
        description: "x".repeat(bytes),
        tags: BTreeMap::new(),
        requested: requested(),
    }
}

fn deliver_all(world: &mut World) {
    for parcel in std::mem::take(&mut world.net) {
        world.deliver(parcel);
    }
}

/// Proposes a record that changes only the version. Any but the primary refuses it.
fn touch(world: &mut World, at: &str, key: &KeyId) {
    let Some(base) = world.state(at).committed(key).cloned() else {
        return;
    };
    if let Ok(record) = base.set_automatic_rotation(None) {
        let command = Command::ProposeRecord {
            record: Box::new(record),
            base: base.version.clone(),
            material: None,
        };
        world.run(at, command);
    }
}

#[test]
fn each_record_of_a_rotation_reaches_each_region_once() {
    let mut world = quiet(&NINE, 0);
    let new = world.rotate("a").unwrap();
    world.settle(20_000);
    assert_eq!(world.assert_converged().current, Some(material_id(new)));
    assert_eq!(world.committed_copies, 2 * 8);
}

#[test]
fn a_replica_uses_new_material_after_four_and_a_half_round_trips() {
    let mut world = quiet(&FIVE, 0);
    let new = world.rotate("a").unwrap();
    for _ in 0..9 {
        deliver_all(&mut world);
    }
    assert_eq!(world.key("b").current, Some(material_id(new)));
}

#[test]
fn a_new_leader_pulls_only_what_it_has_missed() {
    let mut world = quiet(&FIVE, 200);
    for name in FIVE {
        world.restart(name);
        world.settle(3_000);
    }
    assert_eq!(world.committed_copies, 0);
    // A hint that crosses the first pull causes a second one.
    for (after_hints_ms, pulls) in [(50, 1), (0, 2)] {
        world.stop("c");
        touch(&mut world, "a", &key_id());
        world.settle(1_000);
        while world.now.as_millis() % Config::default().hint_ms != after_hints_ms {
            world.settle(1);
        }
        world.committed_copies = 0;
        world.restart("c");
        world.settle(3_000);
        world.assert_converged();
        assert_eq!(world.committed_copies, pulls * (FIVE.len() - 1));
    }
}

#[test]
fn a_region_with_a_stalled_log_takes_a_bounded_number_of_pushes() {
    let mut world = quiet(&["a", "b", "w"], 0);
    world.stalled_log = Some(region("w"));
    for _ in 0..1_100 {
        touch(&mut world, "a", &key_id());
        (0..3).for_each(|_| deliver_all(&mut world));
    }
    assert_eq!(world.committed_copies, 1_100 + 1_024);
    world.stalled_log = None;
    world.restart("w");
    world.settle(3_000);
    world.assert_converged();
}

#[test]
fn different_tombstones_of_a_key_have_one_digest() {
    let mut world = quiet(&FIVE, 20);
    for (n, name) in (10..).zip(FIVE) {
        let mut record = world.committed(name);
        (record.version.n, record.phase) = (n, kms_state::Phase::Destroyed);
        record.members.clear();
        world.run(
            name,
            Command::CommitRecords {
                records: vec![record],
            },
        );
    }
    world.settle(3_000);
    world.committed_copies = 0;
    world.restart("c");
    world.settle(3_000);
    assert_eq!(world.committed_copies, 0);
}

#[test]
fn other_changes_do_not_prolong_the_wait_for_a_silent_member() {
    let mut world = World::new(&FIVE);
    world.stop("c");
    let joining = world
        .committed("a")
        .replicate_all(["b", "c"].map(|it| (region(it), seed(0))));
    world.propose("a", joining.unwrap(), None);
    for _ in 0..5 {
        touch(&mut world, "a", &key_id());
        world.settle(200);
    }
    assert!(world.committed("a").is_active_member(&region("b")));
}

#[test]
fn each_iam_change_of_a_burst_travels_once_and_without_a_timer() {
    let mut world = World::with_identity(&["a", "b", "w"]);
    let mut copies = 0;
    for step in 0..20 {
        if step < 10 {
            super::identity::put(&mut world, "a", &format!("user{step}"), "1");
        }
        for (.., message, _) in &world.net {
            if let Message::IdentityChanges { entries, .. }
            | Message::SignedIdentityChanges { entries, .. } = message
            {
                copies += entries.len();
            }
        }
        deliver_all(&mut world);
    }
    assert_eq!((world.state("b").identity().len(), copies), (10, 10));
}

#[test]
fn a_digest_goes_only_to_a_region_that_can_read_it() {
    let digest = Default::default();
    let pull = Message::DigestPull {
        cursor: 3,
        acks: Vec::new(),
        digest,
    };
    let hint = Message::DigestHint {
        sequence: 3,
        digest,
    };
    let [old, new] = [6, 7].map(Level::from);
    let plain = Message::Pull {
        cursor: 3,
        acks: Vec::new(),
    };
    assert_eq!(pull.clone().for_level(Some(old)), plain);
    assert_eq!(hint.for_level(Some(old)), Message::Hint { sequence: 3 });
    assert_eq!(pull.clone().for_level(Some(new)), pull);
    assert!(matches!(
        pull.for_level(None),
        Message::Pull { cursor: 4.., .. }
    ));
}

#[test]
fn one_record_admits_all_members_but_a_silent_one() {
    for silent in [None, Some("i")] {
        let mut world = World::new(&NINE);
        silent.into_iter().for_each(|name| world.stop(name));
        let replicas = NINE[1..].iter().map(|name| (region(name), seed(0)));
        let joining = world.committed("a").replicate_all(replicas).unwrap();
        world.propose("a", joining.clone(), None);
        world.settle(1_000);
        let record = world.assert_converged();
        assert_eq!(record.version, joining.version.next());
        assert!(record.joining_members().cloned().eq(silent.map(region)));
    }
}

#[test]
fn a_full_record_takes_the_next_member_after_an_admission() {
    let large = || seed(400_000);
    let first = World::new(&NINE).committed("a");
    let two = first
        .replicate_all(["b", "c"].map(|it| (region(it), large())))
        .unwrap();
    assert_eq!(
        two.replicate(region("d"), large()),
        Err(RecordError::TooLarge(key_id()))
    );
    assert!(
        two.admit(&region("b"))
            .unwrap()
            .replicate(region("d"), large())
            .is_ok()
    );
}

/// The records that admit a member are small, but each travels with the large one before it.
#[test]
fn a_batch_leaves_room_for_the_records_that_prove_it() {
    let mut world = quiet(&FIVE, 60);
    world.stop("a");
    for base in records(world.state("a")).into_values() {
        let record = Box::new(base.replicate(region("c"), seed(100_000)).unwrap());
        world.run(
            "a",
            Command::ProposeRecord {
                record,
                base: base.version,
                material: None,
            },
        );
    }
    world.stop("c");
    world.restart("a");
    world.settle(1_000);
    let scope = PromoteScope::AllOf(region("a"));
    world.input(
        &region("b"),
        Some(Input::Promote {
            scope,
            force: Force::Safe,
            options: kms_region::PromoteOptions::default(),
            request: 1,
        }),
    );
    world.restart("c");
    for _ in 0..100 {
        for (from, _, message, _) in &world.net {
            let keys: Vec<_> = match message {
                Message::Accept { records } => records.iter().map(|it| it.key).collect(),
                Message::Prepare { epochs } => epochs.iter().map(|it| it.0).collect(),
                _ => continue,
            };
            let bases: Vec<_> = keys
                .iter()
                .map(|key| world.sites[from].state.committed(key))
                .collect();
            assert!(encode(&(message, bases)).len() < 2 << 20);
        }
        deliver_all(&mut world);
        world.pass(50);
    }
    assert!(
        records(world.state("b"))
            .values()
            .all(|it| it.is_active_member(&region("c")))
    );
}

#[derive(Debug, Clone, Copy)]
enum Fault {
    LostPushes,
    LeaderDiesWithUnappliedRecords,
    NewLeader,
    EarlierLevel,
    VoterRemoved,
    MissedTombstone,
    UnsafePromotion,
    Restore,
}

/// Changes some keys while `victim` suffers the fault.
fn play(world: &mut World, backup: &State, fault: Fault, victim: &str, keys: &[KeyId]) {
    let change = |world: &mut World| {
        for key in keys {
            touch(world, "a", key);
            touch(world, "b", key);
        }
    };
    match fault {
        Fault::LostPushes => {
            change(world);
            for _ in 0..4 {
                world.net.retain(|(_, to, message, _)| {
                    *to != region(victim) || message.name() != "learn"
                });
                deliver_all(world);
            }
        }
        Fault::LeaderDiesWithUnappliedRecords => {
            world.stalled_log = Some(region(victim));
            change(world);
            world.settle(3_000);
            world.stalled_log = None;
            world.restart(victim);
        }
        Fault::NewLeader => {
            change(world);
            deliver_all(world);
            world.restart(victim);
        }
        Fault::EarlierLevel => {
            world.earlier_level = Some(region(victim));
            change(world);
        }
        Fault::VoterRemoved => {
            change(world);
            let removal = DirectoryChange::Remove {
                region: region("w"),
            };
            world.change_directory("a", removal, Force::Safe, 1);
            world.settle(3_000);
        }
        Fault::MissedTombstone => {
            world.settle(15_000);
            let key = keys[0];
            let is_gone =
                |world: &World, at| world.state(at).committed(&key).unwrap().is_destroyed();
            let was_gone = is_gone(world, "d");
            for at in ["a", "b"] {
                world.run(
                    at,
                    Command::ScheduleDeletion {
                        key,
                        window_days: 7,
                    },
                );
            }
            world.pass_days(8);
            world.settle(3_000);
            world.cut_off("d");
            world.pass_days(8);
            world.settle(3_000);
            assert!(is_gone(world, "c") && is_gone(world, "d") == was_gone);
        }
        Fault::UnsafePromotion => {
            world.safe = false;
            world.cut_off("b");
            change(world);
            let scope = PromoteScope::Key(keys[0]);
            world.input(
                &region("b"),
                Some(Input::Promote {
                    scope,
                    force: Force::Unsafe,
                    options: kms_region::PromoteOptions::default(),
                    request: 2,
                }),
            );
            world.settle(11_000);
        }
        Fault::Restore => {
            change(world);
            world.settle(3_000);
            lose_and_renew(world, "c", "a", backup, Force::Safe);
        }
    }
    world.heal();
}

fn fault() -> impl Strategy<Value = Fault> {
    use Fault::*;
    prop::sample::select(
        &[
            LostPushes,
            LeaderDiesWithUnappliedRecords,
            NewLeader,
            EarlierLevel,
            VoterRemoved,
            MissedTombstone,
            UnsafePromotion,
            Restore,
        ][..],
    )
}

#[expect(clippy::disallowed_methods, reason = "the size of a test")]
fn cases() -> u32 {
    match std::env::var("MERIDIAN_TEST_FULL").as_deref() {
        Ok("1") => 400,
        _ => 16,
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(cases()))]

    #[test]
    fn many_keys_converge_after_any_sequence_of_faults(
        count in 20..300_u16,
        steps in prop::collection::vec(
            (fault(), 0..4_usize, prop::collection::vec(any::<Index>(), 1..20), 0..2_000_u64),
            1..8,
        ),
    ) {
        let mut world = quiet(&FIVE, count);
        let backup = world.state("c").clone();
        let all: Vec<_> = records(&backup).into_keys().collect();
        for (fault, victim, keys, pause_ms) in steps {
            let keys: Vec<_> = keys.iter().map(|index| *index.get(&all)).collect();
            play(&mut world, &backup, fault, FIVE[victim], &keys);
            world.settle(pause_ms);
        }
        world.settle(30_000);
        let expected = records(world.state("a"));
        prop_assert_eq!(expected.len(), all.len());
        for voter in world.directory("a").voters.keys() {
            let site = &world.sites[voter];
            prop_assert!(records(&site.state) == expected, "{voter} has other records");
            for (peer, status) in site.machine.as_ref().unwrap().status().peers {
                prop_assert_eq!(status.cursor, world.sites[&peer].state.register_sequence());
            }
        }
    }
}
