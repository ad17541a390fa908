//! Rule 12: a Region that was lost goes on as a new incarnation, from an earlier state of its own
//! (docs/adr/0035-backups.md).

use kms_crypto::VerifyingKey;
use kms_state::{
    DirectoryChange, RegionRole, Restoration, RestoredKeys, RestoredPlace, State, Voter,
};
use kms_types::{Incarnation, KeyState};

use super::world::{World, key_id, material_id, region};
use kms_region::{DirectoryResult, Force, KeyResult, Losses};

const ALL: [&str; 4] = ["a", "b", "c", "w"];

fn voter(n: u8) -> Voter {
    Voter {
        incarnation: Incarnation::from_random([n; 16]),
        verifying_key: VerifyingKey([0; 32]),
        role: RegionRole::Data,
    }
}

fn renew(name: &str, n: u8) -> DirectoryChange {
    DirectoryChange::Renew {
        region: region(name),
        voter: voter(n),
        nodes: vec!["127.0.0.1:1".into()],
    }
}

/// The disks of `name` are gone: the others, commanded at `at`, agree on its new incarnation, and
/// it goes on from `backup`.
pub(super) fn lose_and_renew(
    world: &mut World,
    name: &str,
    at: &str,
    backup: &State,
    force: Force,
) {
    world.stop(name);
    let incarnation = 77 + u8::try_from(world.directory(at).generation).unwrap();
    let request = u64::from(incarnation);
    world.change_directory(at, renew(name, incarnation), force, request);
    world.settle(12_000);
    let result = &world.directory_reports[&request];
    assert!(
        matches!(result, DirectoryResult::Changed { .. }),
        "{result}"
    );
    // It counts as holding what it is still asking for (C1), until it has it.
    world.safe = false;
    let with = Restoration {
        history: kms_types::HistoryId::from_random([9; 16]),
        voter: voter(incarnation),
        place: RestoredPlace::Among(Box::new(world.directory(at))),
        domain_keys: Vec::new(),
        clocks: world.now,
        keys: RestoredKeys::AsTheyWere,
    };
    let restored = backup.restored(&with).unwrap().unwrap();
    assert!(!restored.has_vote() && restored.is_survey_open());
    world.go_on_from(name, restored);
}

#[test]
fn rule_12_a_renewed_region_gets_what_it_lacks_and_votes_after_it_has_read() {
    let mut world = World::replicated(&ALL);
    let backup = world.state("c").clone();
    let second = world.rotate("a").unwrap();
    world.settle(2_000);
    assert!(world.holds("c", second));
    lose_and_renew(&mut world, "c", "b", &backup, Force::Safe);
    let own = region("c");
    assert_eq!(
        world.key("c").state(&own),
        KeyState::Unavailable,
        "not before it knows the present record"
    );
    world.settle(3_000);
    assert!(world.state("c").has_vote());
    assert!(world.assert_converged().is_active_member(&own));
    assert!(world.holds("c", 1) && world.holds("c", second));
    assert_eq!(world.key("c").state(&own), KeyState::Enabled);
    // From now on it holds what it counts as holding, and is waited for like any other.
    world.safe = true;
    let third = world.rotate("a").unwrap();
    world.settle(3_000);
    assert_eq!(world.assert_converged().current, Some(material_id(third)));
    assert!(world.holds("c", third));
    world.assert_settled();
}

#[test]
fn rule_12_a_renewed_region_leaves_a_key_that_came_to_it_after_the_backup() {
    let mut world = World::new(&ALL);
    let backup = world.state("c").clone();
    world.replicate("a", "c");
    world.settle(2_000);
    assert!(world.committed("a").is_active_member(&region("c")));
    lose_and_renew(&mut world, "c", "b", &backup, Force::Safe);
    world.settle(8_000);
    let record = world.assert_converged();
    assert!(!record.is_member(&region("c")) && !record.is_destroyed());
    world.safe = true;
    // It can be brought back like to any Region.
    world.replicate("a", "c");
    world.settle(3_000);
    assert!(world.assert_converged().is_active_member(&region("c")) && world.holds("c", 1));
}

#[test]
fn rule_12_a_key_that_only_the_lost_region_had_is_given_up_however_often_it_is_renewed() {
    let mut world = World::new(&ALL);
    let backup = world.state("c").clone();
    world.replicate("a", "c");
    world.settle(2_000);
    world.promote("c", Force::Safe, 1);
    world.settle(2_000);
    world.evict("c", "a", 2);
    world.settle(2_000);
    assert!(world.committed("b").members.keys().eq([&region("c")]));
    lose_and_renew(&mut world, "c", "b", &backup, Force::Safe);
    world.settle(2_000);
    // The others wait for it to do so, and it is lost again before it does.
    let again = world.state("c").clone();
    assert!(again.has_vote() && !world.committed("c").is_destroyed());
    lose_and_renew(&mut world, "c", "b", &again, Force::Safe);
    world.settle(60_000);
    assert!(world.assert_converged().is_given_up());
    world.assert_settled();
}

#[test]
fn c8_a_renewed_region_drops_a_key_that_was_taken_from_it_after_the_backup() {
    let mut world = World::replicated(&ALL);
    let backup = world.state("c").clone();
    world.evict("a", "c", 1);
    world.settle(2_000);
    lose_and_renew(&mut world, "c", "b", &backup, Force::Safe);
    world.settle(3_000);
    assert_eq!(world.key("c").state(&region("c")), KeyState::Unavailable);
    assert!(!world.holds("c", 1));
}

#[test]
fn c2_a_renewed_region_leads_its_own_keys_again_in_a_higher_epoch() {
    // No other Region holds the key. A removal would have given it up.
    let mut world = World::new(&["a", "b", "w"]);
    let backup = world.state("a").clone();
    let changed = world.committed("a").set_automatic_rotation(None).unwrap();
    let version = changed.version.clone();
    world.propose("a", changed, None);
    world.settle(1_000);
    assert_eq!(world.committed("b").version, version);
    lose_and_renew(&mut world, "a", "b", &backup, Force::Safe);
    world.settle(25_000);
    let record = world.assert_converged();
    assert!(record.version.epoch.counter > version.epoch.counter);
    assert!(record.primary == region("a") && !record.is_destroyed() && world.holds("a", 1));
    world.assert_settled();
    world.safe = true;
    let second = world.rotate("a").unwrap();
    world.settle(2_000);
    assert_eq!(world.assert_converged().current, Some(material_id(second)));
}

#[test]
fn c2_a_renewed_region_proposes_nothing_before_it_has_read_what_was_agreed_on() {
    let mut world = World::new(&["a", "b", "w"]);
    let backup = world.state("a").clone();
    world.rotate("a").unwrap();
    world.settle(1_000);
    lose_and_renew(&mut world, "a", "b", &backup, Force::Safe);
    // It reaches nobody, and its backup says that it leads the key.
    world.cut_off("a");
    world.net.clear();
    let before = world.committed("a");
    assert!(world.rotate("a").is_err());
    world.settle(60_000);
    let register = world.state("a").register(&key_id()).unwrap().clone();
    assert!(register.committed.as_deref() == Some(&before) && !register.has_outstanding());
}

#[test]
fn rule_12_a_key_with_another_holder_gets_another_primary_before_its_own_is_renewed() {
    let mut world = World::replicated(&ALL);
    world.stop("a");
    world.change_directory("b", renew("a", 77), Force::Safe, 1);
    let refused = DirectoryResult::StillPrimary {
        region: region("a"),
        keys: 1,
    };
    assert_eq!(world.directory_reports[&1], refused);
}

#[test]
fn rule_12_a_primary_comes_back_for_a_key_whose_other_holder_has_no_copy() {
    let mut world = World::new(&ALL);
    let [first, other] = ["a", "c"].map(|name| world.state(name).clone());
    world.replicate("a", "c");
    world.settle(2_000);
    lose_and_renew(&mut world, "c", "b", &other, Force::Safe);
    // The primary is lost, too, before the other one could leave the key.
    world.stop("a");
    world.settle(5_000);
    world.promote("c", Force::Safe, 1);
    world.settle(2_000);
    assert_eq!(*world.result(1), KeyResult::NotActiveMember);
    world.change_directory("b", renew("a", 88), Force::Safe, 2);
    let refused = DirectoryResult::StillPrimary {
        region: region("a"),
        keys: 1,
    };
    assert_eq!(world.directory_reports[&2], refused);
    world.losses = Losses::Accepted;
    lose_and_renew(&mut world, "a", "b", &first, Force::Safe);
    world.settle(30_000);
    let record = world.assert_converged();
    assert!(record.members.keys().eq([&region("a")]) && world.holds("a", 1));
    world.assert_settled();
}

#[test]
fn rule_12_without_a_majority_a_renewal_is_forced() {
    let mut world = World::replicated(&["a", "b"]);
    let backup = world.state("b").clone();
    lose_and_renew(&mut world, "b", "a", &backup, Force::Unsafe);
    world.settle(3_000);
    assert!(world.directory("a").forced == 1 && world.state("b").has_vote());
    assert!(world.assert_converged().is_active_member(&region("b")));
}

#[test]
fn rule_7_a_replica_whose_activation_nobody_committed_can_follow_its_lost_primary() {
    let mut world = World::new(&ALL);
    let own = region("c");
    world.replicate("a", "c");
    // The primary is lost the moment that the others have accepted it as active.
    let accepted = |world: &World, name: &str| {
        let register = world.state(name).register(&key_id());
        let accepted = register.and_then(|register| register.accepted.clone());
        accepted.is_some_and(|record| record.is_active_member(&own))
    };
    while !(accepted(&world, "c") && accepted(&world, "w")) {
        let parcels = std::mem::take(&mut world.net);
        assert!(!parcels.is_empty() || world.now.as_millis() < 1_100_000);
        for parcel in parcels {
            world.deliver(parcel);
        }
        world.pass(10);
    }
    world.stop("a");
    world.net.clear();
    assert!(!world.committed("c").is_active_member(&own));
    world.promote("c", Force::Safe, 1);
    world.settle(3_000);
    assert!(
        matches!(world.result(1), KeyResult::Promoted { .. }),
        "{:?}",
        world.result(1)
    );
    assert!(world.committed("c").primary == own && world.holds("c", 1));
}

#[test]
fn case_17_who_was_not_lost_after_all_is_told_and_speaks_no_more() {
    let mut world = World::replicated(&ALL);
    world.change_directory("b", renew("c", 77), Force::Safe, 1);
    world.settle(5_000);
    assert!(!world.state("c").is_in_directory() && world.state("c").is_excluded());
    // Nor does it come back by a change of its own.
    world.change_directory("c", renew("b", 78), Force::Safe, 2);
    assert_eq!(world.directory_reports[&2], DirectoryResult::NotVoter);
}

#[test]
fn who_founds_a_deployment_anew_gives_up_no_key_that_others_may_bring_back() {
    let mut world = World::new(&["a", "b"]);
    world.settle(2_000);
    let with = Restoration {
        history: kms_types::HistoryId::from_random([9; 16]),
        voter: voter(77),
        place: RestoredPlace::Alone,
        domain_keys: Vec::new(),
        clocks: world.now,
        keys: RestoredKeys::AsTheyWere,
    };
    let knows = |state: &State| state.register(&key_id()).is_some();
    for (name, holds) in [("a", true), ("b", false)] {
        assert!(knows(world.state(name)));
        let restored = world.state(name).restored(&with).unwrap().unwrap();
        assert_eq!(knows(&restored), holds, "{name}");
    }
}
