//! Every scenario at bound 1: all rules hold in every state, and every goal is reached.

#![allow(clippy::unwrap_used, reason = "helpers of tests")]

use kms_model::{Limits, Report, Scenario, Search, run, scenario};
use std::time::Duration;

/// Goals of these lie further away than those of the others.
const FAR: [&str; 4] = ["contest", "members", "regained", "force"];

/// In the long test run enough to exhaust most of them, otherwise to reach every goal;
/// docs/internals/verification.md has the larger runs.
fn limits(name: &str) -> Limits {
    let is_long = std::env::var_os("MERIDIAN_TEST_FULL")
        .is_some_and(|full| !full.is_empty() && full != "0")
        || FAR.contains(&name);
    Limits {
        states: if is_long { 300_000 } else { 100_000 },
        // The search yields to all other tests, so its duration says nothing.
        time: Duration::MAX,
        threads: 1,
    }
}

fn explored(name: &str) -> Report {
    let report = run(
        scenario(name, 1).unwrap(),
        None,
        Search::Breadth,
        limits(name),
        &mut |_| {},
    );
    println!("{report}");
    assert!(report.is_good(), "{report}");
    report
}

macro_rules! scenarios {
    ($($test:ident: $name:literal,)*) => {
        $(#[test]
        fn $test() {
            explored($name);
        })*

        #[test]
        fn every_scenario_has_its_test() {
            let names: Vec<&str> = kms_model::scenarios(1).iter().map(|scenario| scenario.name).collect();
            assert_eq!(names, [$($name),*]);
        }
    };
}

scenarios! {
    rotation_promotion_and_loss: "loss",
    rotation_given_up: "abort",
    rotation_with_crashes_and_repeats: "rotation",
    two_candidates: "candidates",
    two_candidates_during_a_rotation: "contest",
    a_promotion_that_stops_midway: "deserted",
    evict_and_rejoin: "members",
    evict_and_rejoin_during_a_rotation: "rejoin",
    join_during_a_rotation: "join",
    handoff_with_crashes: "handoff",
    deletion_and_cancellation: "deletion",
    return_after_months: "late",
    tombstone_against_a_higher_version: "destroyed",
    restore_of_one_region: "restore",
    restore_of_several_regions: "reunion",
    unsafe_promotion_and_merge: "force",
    slow_log: "slow-log",
    envelopes_with_other_bytes: "tamper",
    two_changes_of_the_directory: "directory",
    one_of_two_removes_the_other: "pair",
    a_witness_with_an_empty_disk: "replace",
    a_member_with_an_empty_disk: "comeback",
    a_member_that_the_primary_still_counts: "estranged",
    the_only_holder_is_lost: "unheld",
    one_of_two_holders_is_lost: "successor",
    imported_material: "imports",
    a_member_with_its_backup: "renewal",
    the_only_holder_with_its_backup: "regained",
    a_witness_that_lies: "lying-witness",
    a_replica_that_lies: "lying-replica",
    a_region_that_lies_about_keys_of_others: "lying-stranger",
    a_primary_that_lies: "lying-primary",
}

#[test]
fn the_same_scenario_has_the_same_states_every_time() {
    let first = explored("rejoin");
    let second = explored("rejoin");
    assert!(first.exhausted);
    assert_eq!(
        (first.unique, first.states, first.depth),
        (second.unique, second.states, second.depth)
    );
}

#[test]
fn a_random_search_ends_at_either_limit_and_is_never_exhaustive() {
    for (states, time) in [(1_000, Duration::MAX), (usize::MAX, Duration::ZERO)] {
        let limits = Limits {
            states,
            time,
            threads: 1,
        };
        let search = Search::Random { seed: 7 };
        let report = run(
            scenario("join", 1).unwrap(),
            None,
            search,
            limits,
            &mut |_| {},
        );
        assert!(report.broken.is_empty() && !report.exhausted, "{report}");
    }
}

/// What the lies are worth where they are believed.
#[test]
fn one_lie_that_is_believed_destroys_a_key() {
    for name in ["lying-witness", "lying-replica", "lying-stranger"] {
        let credulous = Scenario {
            credulous: true,
            ..scenario(name, 1).unwrap()
        };
        let report = run(credulous, None, Search::Breadth, limits(name), &mut |_| {});
        assert!(!report.is_good(), "{name}: {report}");
    }
}
