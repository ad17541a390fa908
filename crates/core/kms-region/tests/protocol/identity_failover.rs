//! Rules 19, 20 and 22: IAM changes survive the loss of their home.

use kms_region::{Alarm, Force, Input, KeyResult, Message, PromoteOptions, PromoteScope};
use kms_state::{
    Command, DirectoryChange, IdentityChange, IdentityKey, IdentityRecord, IdentitySafety, Outcome,
    iam::{AccessKey, AccessKeyOwner, AccessKeyStatus, identity_key_id},
};
use kms_types::{DeploymentId, Epoch, KeyId};
use std::ops::Range;

use super::{
    identity::{assert_equal, document, put},
    world::{World, region, signing_key},
};

fn identity_key() -> KeyId {
    identity_key_id(DeploymentId::from_random([1; 16]))
}

fn promote(world: &mut World, at: &str, force: Force, options: PromoteOptions) -> KeyResult {
    let request = world.reports.len() as u64 + 1;
    let input = Input::Promote {
        scope: PromoteScope::Key(identity_key()),
        force,
        options,
        request,
    };
    world.input(&region(at), Some(input));
    for _ in 0..600 {
        if let Some(report) = world.reports.get(&request) {
            return report[&identity_key()].clone();
        }
        world.settle(50);
    }
    panic!("the promotion does not end");
}

fn promote_safely(world: &mut World, at: &str) -> KeyResult {
    promote(world, at, Force::Safe, PromoteOptions::default())
}

fn safety(world: &World, home: &str) -> IdentitySafety {
    let state = world.state(home);
    state.identity_safety(state.identity().position())
}

fn isolate(world: &mut World, at: &str, other: &str) {
    let region = region(other);
    world.run(
        at,
        Command::SetIsolation {
            region,
            isolated: true,
        },
    );
}

/// The home `a` is lost. It made `changes` that only the last data Region has.
fn with_one_region_ahead(names: &[&str], changes: usize) -> World {
    let mut world = World::with_identity(names);
    put(&mut world, "a", "ann", "allowed");
    world.settle(2_000);
    for behind in &names[1..names.len() - 1] {
        world.cut_off(behind);
    }
    for n in 1..changes {
        put(&mut world, "a", &format!("user-{n}"), "new");
    }
    put(&mut world, "a", "ann", "revoked");
    world.settle(2_000);
    world.stop("a");
    world.net.clear();
    world.heal();
    world
}

fn is_revoked(world: &World, at: &str) -> bool {
    document(world, at, "ann").as_deref() == Some("revoked")
}

#[test]
fn a_new_home_starts_from_the_newest_records_of_any_responder() {
    // Of five, a majority promises before the Region that is ahead. 600 records are three parts.
    for (names, changes) in [
        (&["a", "b", "c"][..], 1),
        (&["a", "b", "c"], 600),
        (&["a", "b", "c", "d", "e"], 1),
    ] {
        let mut world = with_one_region_ahead(names, changes);
        let result = promote_safely(&mut world, "b");
        assert!(matches!(result, KeyResult::Promoted { .. }), "{result}");
        assert!(is_revoked(&world, "b"));
        world.settle(3_000);
        assert_equal(&world, &names[1..]);
        // One more record marks the new epoch.
        assert_eq!(world.state("b").identity().len(), changes + 1);
    }
}

#[test]
fn a_promotion_takes_the_last_changes_of_a_home_that_responds() {
    let mut world = World::with_identity(&["a", "b", "w"]);
    world.cut_off("b");
    put(&mut world, "a", "ann", "revoked");
    world.net.clear();
    world.heal();
    assert!(matches!(
        promote_safely(&mut world, "b"),
        KeyResult::Promoted { .. }
    ));
    assert!(is_revoked(&world, "b"));
}

#[test]
fn a_region_that_returns_while_the_home_is_down_catches_up_from_a_peer() {
    let mut world = with_one_region_ahead(&["a", "b", "c"], 600);
    world.restart("b");
    // Within the two seconds for which a returning node holds its requests back.
    world.settle(1_900);
    assert_equal(&world, &["b", "c"]);
    assert!(world.state("b").identity_proof().is_some());
}

#[test]
fn nothing_is_taken_from_an_isolated_home_and_the_loss_must_be_accepted() {
    let accepting = PromoteOptions {
        accepts_iam_loss: true,
        ..PromoteOptions::default()
    };
    for (force, options) in [
        (Force::Safe, accepting),
        (Force::Unsafe, PromoteOptions::default()),
    ] {
        let mut world = with_one_region_ahead(&["a", "b", "c"], 1);
        isolate(&mut world, "b", "a");
        world.settle(5_000);
        let behind = KeyResult::IdentitiesBehind {
            ahead: vec![region("c")],
            silent: vec![region("a")],
        };
        assert_eq!(promote_safely(&mut world, "b"), behind);
        assert!(!world.state("b").is_identity_home());
        assert!(matches!(
            promote(&mut world, "b", force, options),
            KeyResult::Promoted { .. }
        ));
        world.settle(3_000);
        assert!(!is_revoked(&world, "b") && !is_revoked(&world, "c"));
        assert_eq!(world.state("c").undone_identities().count(), 1);
    }
}

#[test]
fn accepting_the_loss_still_takes_what_can_be_taken() {
    let mut world = with_one_region_ahead(&["a", "b", "c"], 1);
    promote(&mut world, "b", Force::Unsafe, PromoteOptions::default());
    assert!(world.state("b").is_identity_home() && is_revoked(&world, "b"));
}

#[test]
fn the_identity_key_stays_if_the_operator_found_a_region_ahead() {
    let mut world = with_one_region_ahead(&["a", "b", "c"], 1);
    let options = PromoteOptions {
        identities_ahead: vec![region("c")],
        ..PromoteOptions::default()
    };
    let result = promote(&mut world, "b", Force::Safe, options);
    assert!(
        matches!(result, KeyResult::IdentitiesBehind { .. }),
        "{result}"
    );
    assert_eq!(world.state("b").identity_home().unwrap().0, &region("a"));
}

#[test]
fn a_forged_copy_is_refused() {
    type Forgery = fn(&mut kms_state::IdentityCopy, &mut kms_state::IdentityProof, &World);
    let forgeries: [Forgery; 5] = [
        |copy, _, _| drop(copy.records.pop()),
        |copy, _, _| copy.records[0].changed += 1,
        |copy, _, _| copy.records.push(copy.records[0].clone()),
        |copy, proof, _| {
            copy.position.sequence += 1;
            proof.position.sequence += 1;
        },
        |_, proof, world| {
            proof.signature = None;
            proof.sign(world.state("c"), &signing_key(b'c'));
        },
    ];
    for (number, forge) in forgeries.into_iter().enumerate() {
        let mut world = with_one_region_ahead(&["a", "b", "c"], 3);
        let before = world.state("b").identity().position().clone();
        let mut forged = 0;
        for _ in 0..200 {
            for mut parcel in std::mem::take(&mut world.net) {
                if let Message::SignedIdentityPart { copy, proof } = &mut parcel.2 {
                    forge(copy, proof, &world);
                    forged += 1;
                }
                world.deliver(parcel);
            }
            world.pass(50);
        }
        assert!(forged > 0);
        assert_eq!(
            *world.state("b").identity().position(),
            before,
            "forgery {number}"
        );
        world.settle(10_000);
        assert_equal(&world, &["b", "c"]);
    }
}

#[test]
fn a_rekey_voids_the_proof_until_the_home_has_signed_again() {
    let mut world = World::with_identity(&["a", "b", "c"]);
    put(&mut world, "a", "ann", "allowed");
    world.settle(2_000);
    let old = world.state("c").identity_proof().unwrap().clone();
    world.keys.push(signing_key(1));
    let change = DirectoryChange::Rekey {
        region: region("a"),
        verifying_key: signing_key(1).verifying(),
    };
    world.change_directory("a", change, Force::Safe, 1);
    world.settle(5_000);
    assert!(!world.state("b").is_signed_by_home(&old));
    let new = world.state("c").identity_proof().unwrap();
    assert!(new.position == old.position && world.state("b").is_signed_by_home(new));
}

#[test]
fn a_change_is_safe_after_one_round_trip() {
    let mut world = World::with_identity(&["a", "b", "w"]);
    put(&mut world, "a", "ann", "allowed");
    world.settle(2_000);
    world.net.clear();
    put(&mut world, "a", "ann", "revoked");
    for _ in 0..2 {
        assert_eq!(safety(&world, "a"), IdentitySafety::Pending);
        assert_eq!(world.state("a").unconfirmed_identity_changes(), Some(1));
        for parcel in std::mem::take(&mut world.net) {
            world.deliver(parcel);
        }
    }
    assert_eq!(safety(&world, "a"), IdentitySafety::Safe);
    world.restart("a");
    assert_eq!(world.state("a").unconfirmed_identity_changes(), Some(0));
}

/// Tries every set of silent Regions against the definition, by listing the majorities.
#[test]
fn a_change_is_safe_exactly_if_every_majority_that_could_promote_has_it() {
    for names in [
        &["a", "b"][..],
        &["a", "w"],
        &["a", "b", "w"],
        &["a", "b", "c", "w"],
        &["a", "b", "c", "d", "w"],
    ] {
        let subset = |bits: usize| {
            Vec::from_iter(
                (0..names.len())
                    .filter(|n| bits >> n & 1 == 1)
                    .map(|n| names[n]),
            )
        };
        for silent in (0..1 << names.len()).step_by(2).map(subset) {
            let mut world = World::with_identity(names);
            silent.iter().for_each(|name| world.cut_off(name));
            put(&mut world, "a", "ann", "revoked");
            world.settle(5_000);
            let is_safe = (0..1 << names.len()).map(subset).all(|voters| {
                let can_promote = voters.len() * 2 > names.len() && voters != ["w"];
                !can_promote || voters.iter().any(|name| is_revoked(&world, name))
            });
            let mut others = names[1..].iter().filter(|name| **name != "w").peekable();
            let outlives_home =
                others.peek().is_none() || others.any(|name| is_revoked(&world, name));
            let expected = if is_safe && outlives_home {
                IdentitySafety::Safe
            } else {
                IdentitySafety::Unconfirmed
            };
            assert_eq!(safety(&world, "a"), expected, "{silent:?} of {names:?}");
            world.heal();
            world.settle(5_000);
            assert_eq!(safety(&world, "a"), IdentitySafety::Safe);
        }
    }
}

#[test]
fn a_region_that_has_promised_a_higher_epoch_confirms_nothing() {
    let mut world = World::with_identity(&["a", "b", "w"]);
    let epoch = Epoch {
        counter: 2,
        region: region("b"),
    };
    let epochs = vec![(identity_key(), epoch)];
    world.run("b", Command::PromiseEpochs { epochs });
    put(&mut world, "a", "ann", "revoked");
    world.settle(3_000);
    assert!(is_revoked(&world, "b"));
    assert_ne!(safety(&world, "a"), IdentitySafety::Safe);
}

#[test]
fn nothing_is_called_safe_beside_a_region_of_an_earlier_level() {
    let mut world = World::with_identity(&["a", "b", "c"]);
    world.earlier_level = Some(region("c"));
    world.settle(2_000);
    put(&mut world, "a", "ann", "revoked");
    world.settle(2_000);
    assert_equal(&world, &["a", "b", "c"]);
    assert_eq!(safety(&world, "a"), IdentitySafety::Unconfirmed);
    assert_eq!(world.state("a").unconfirmed_identity_changes(), None);
    world.earlier_level = None;
    world.settle(5_000);
    assert!(world.state("c").identity_proof().is_some());
    assert_eq!(safety(&world, "a"), IdentitySafety::Safe);
}

#[test]
fn a_failback_leaves_the_identity_key_with_a_home_that_the_candidate_cannot_reach() {
    let mut world = World::with_identity(&["a", "b", "w"]);
    world.cut_off("b");
    put(&mut world, "a", "ann", "revoked");
    world.net.clear();
    world.cut = [("a", "b"), ("b", "a")]
        .map(|(from, to)| (region(from), region(to)))
        .into();
    let input = Input::Promote {
        scope: PromoteScope::AllOf(region("a")),
        force: Force::Safe,
        options: PromoteOptions {
            failback: Some(vec![identity_key()]),
            ..PromoteOptions::default()
        },
        request: 1,
    };
    world.input(&region("b"), Some(input));
    world.settle(5_000);
    let result = &world.reports[&1][&identity_key()];
    assert!(
        matches!(result, KeyResult::IdentitiesBehind { .. }),
        "{result}"
    );
}

#[test]
fn a_region_that_is_heard_and_does_not_respond_to_the_candidate_is_an_alarm() {
    let mut world = World::with_identity(&["a", "b", "c", "d", "e"]);
    world.cut.insert((region("b"), region("e")));
    assert!(matches!(
        promote_safely(&mut world, "b"),
        KeyResult::Promoted { .. }
    ));
    let regions = vec![region("e")];
    assert_eq!(
        world.alarms,
        [(region("b"), Alarm::IdentitiesUnchecked { regions })]
    );
}

#[test]
fn changes_of_an_epoch_that_a_stolen_home_has_invented_are_not_followed() {
    let mut world = World::with_identity(&["a", "b", "c"]);
    world.settle(2_000);
    put(&mut world, "a", "ann", "thief");
    let mut forged = 0;
    for _ in 0..20 {
        for mut parcel in std::mem::take(&mut world.net) {
            if let Message::SignedIdentityChanges { entries, .. } = &mut parcel.2 {
                for epoch in entries.iter_mut().flat_map(|it| &mut it.position.epoch) {
                    epoch.counter = u64::MAX;
                    forged += 1;
                }
            }
            world.deliver(parcel);
        }
        world.pass(50);
    }
    assert!(forged > 0);
    assert_eq!(document(&world, "c", "ann"), None);
}

#[test]
fn a_relay_that_begins_a_false_copy_does_not_keep_an_honest_one_out() {
    let mut world = World::with_identity(&["a", "b", "c", "d"]);
    world.cut_off("b");
    for n in 0..600 {
        put(&mut world, "a", &format!("user-{n}"), "new");
    }
    world.settle(3_000);
    world.stop("a");
    world.heal();
    let mut forged = 0;
    for _ in 0..400 {
        for mut parcel in std::mem::take(&mut world.net) {
            match &mut parcel.2 {
                Message::SignedIdentityPart { copy, .. } if parcel.0 == region("c") => {
                    copy.parts += 1;
                    forged += 1;
                    if copy.part > 0 {
                        continue;
                    }
                }
                _ => {}
            }
            world.deliver(parcel);
        }
        world.pass(50);
    }
    assert!(forged > 0);
    assert_equal(&world, &["b", "d"]);
}

#[test]
fn nothing_is_called_safe_beside_a_region_whose_level_is_unknown() {
    let mut world = World::with_identity(&["a", "b", "c"]);
    world.cut_off("c");
    world.restart("a");
    put(&mut world, "a", "ann", "revoked");
    world.settle(5_000);
    assert_eq!(safety(&world, "a"), IdentitySafety::Unconfirmed);
}

/// Creates or deletes the access keys with these numbers in one change.
fn change_access_keys(world: &mut World, at: &str, numbers: Range<usize>, creates: bool) {
    let key = |number: usize| {
        IdentityRecord::AccessKey(AccessKey {
            id: number.to_string(),
            account: "111122223333".parse().unwrap(),
            owner: AccessKeyOwner::Root,
            sealed_secret: Vec::new(),
            status: AccessKeyStatus::Active,
            created_at: Default::default(),
        })
    };
    let mut change = IdentityChange::default();
    match creates {
        true => change.puts.extend(numbers.map(key)),
        false => change.deletes.extend(numbers.map(|it| key(it).key())),
    }
    let outcome = world.run(at, Command::ChangeIdentity(Box::new(change)));
    assert_eq!(outcome, Outcome::Applied);
}

fn access_keys(world: &World, at: &str) -> usize {
    let first = IdentityKey::AccessKey(String::new());
    world.state(at).identity().from(&first).count()
}

/// Each home in turn is cut off and deletes 150 keys, which are two pages, and the next is promoted
/// as soon as the one before has returned.
#[test]
fn every_revocation_of_a_cut_off_home_is_repeated_after_its_return() {
    for homes in [
        &["a", "b"][..],
        &["a", "b", "a"],
        &["a", "b", "c", "a", "c", "b"],
    ] {
        for pause_ms in [0, 50, 3_000] {
            let mut world = World::with_identity(&["a", "b", "c"]);
            change_access_keys(&mut world, "a", 0..1_000, true);
            world.settle(3_000);
            for (round, pair) in homes.windows(2).enumerate() {
                world.cut_off(pair[0]);
                change_access_keys(&mut world, pair[0], round * 150..(round + 1) * 150, false);
                let result = promote_safely(&mut world, pair[1]);
                assert!(matches!(result, KeyResult::Promoted { .. }), "{result}");
                world.settle(500);
                world.heal();
                while world.state(pair[0]).is_identity_home() {
                    world.settle(10);
                }
                world.settle(pause_ms);
            }
            world.settle(10_000);
            assert_equal(&world, &["a", "b", "c"]);
            let left = 1_000 - (homes.len() - 1) * 150;
            assert_eq!(access_keys(&world, "a"), left, "{homes:?} {pause_ms}");
            for name in ["a", "b", "c"] {
                assert_eq!(world.state(name).undone_identities().count(), 0);
            }
            let home = world.state(homes[homes.len() - 1]);
            assert_eq!(home.former_homes().count(), 0);
        }
    }
}

#[test]
fn the_revocations_of_a_former_home_end_with_its_signing_key() {
    let mut world = World::with_identity(&["a", "b", "c"]);
    change_access_keys(&mut world, "a", 0..2, true);
    world.settle(3_000);
    world.cut_off("a");
    change_access_keys(&mut world, "a", 0..2, false);
    promote_safely(&mut world, "b");
    world.keys.push(signing_key(1));
    let change = DirectoryChange::Rekey {
        region: region("a"),
        verifying_key: signing_key(1).verifying(),
    };
    world.change_directory("b", change, Force::Safe, 7);
    world.settle(5_000);
    world.heal();
    world.settle(10_000);
    assert_equal(&world, &["a", "b", "c"]);
    promote_safely(&mut world, "a");
    world.settle(5_000);
    assert_eq!(access_keys(&world, "a"), 2);
    assert_eq!(world.state("a").undone_identities().count(), 2);
}
