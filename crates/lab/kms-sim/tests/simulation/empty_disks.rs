//! Two histories never serve as one Region, whichever disks are emptied or put back.

use kms_sim::{Bug, run_empty_disks};

fn seeds() -> std::ops::RangeInclusive<u64> {
    match std::env::var_os("MERIDIAN_TEST_FULL") {
        Some(_) => 1..=500,
        None => 1..=20,
    }
}

#[test]
fn a5_two_histories_never_serve_as_one_region() {
    let mut founded_again = 0;
    for seed in seeds() {
        let report = run_empty_disks(seed, None);
        assert_eq!(report.violation, None, "seed {seed}");
        assert!(report.reads > 0, "seed {seed}");
        founded_again += usize::from(report.histories > 1);
    }
    assert!(founded_again > 0, "no seed had two histories to keep apart");
}

fn assert_found(name: &str, symptom: &str) {
    let is_named = |bug: &Bug| format!("{bug:?}") == name;
    let bug = Bug::all().into_iter().find(is_named);
    assert!(bug.is_some(), "build with the feature `seeded-bugs`");
    let mut violations = (1..=100).filter_map(|seed| run_empty_disks(seed, bug).violation);
    assert!(violations.any(|violation| violation.text.contains(symptom)));
}

#[test]
fn founding_with_a_majority_is_found() {
    assert_found("FoundWithMajority", "founded although a node held its data");
}

#[test]
fn ignoring_the_history_is_found() {
    assert_found("IgnoreHistory", "two histories serve as one Region");
}
