//! No promotion undoes an IAM change that was safe, or that a responding Region had.

use kms_sim::{Bug, IdentityCoverage, run_identities};
use std::collections::{BTreeMap, BTreeSet};

#[test]
fn b8_a_revoked_access_key_stays_revoked() {
    let seeds = match std::env::var_os("MERIDIAN_TEST_FULL") {
        Some(_) => 600,
        None => 12,
    };
    let mut coverage = BTreeMap::from(IdentityCoverage::ALL.map(|situation| (situation, 0)));
    let mut violations = Vec::new();
    // In seed 313, a third promotion returns to the branch of the first.
    for seed in BTreeSet::from_iter((1..=seeds).chain([313])) {
        let report = run_identities(seed, None);
        if let Some(violation) = report.violation {
            violations.push(format!("seed {seed}, {:?}: {violation}", report.shape));
        }
        for (situation, times) in report.coverage {
            *coverage.entry(situation).or_default() += times;
        }
    }
    println!("{seeds} seeds: {coverage:?}");
    assert!(violations.is_empty(), "{}", violations.join("\n"));
    assert!(coverage.values().all(|times| *times > 0), "{coverage:?}");
}

/// `tests/run` runs modules of this name with the other seeded bugs.
mod seeded_bugs {
    use super::{Bug, run_identities};

    fn assert_found(name: &str, rule: &str, words: &str) {
        let bug = Bug::all()
            .into_iter()
            .find(|bug| format!("{bug:?}") == name);
        assert!(bug.is_some(), "build with the feature `seeded-bugs`");
        let found = (1..=60).find_map(|seed| {
            let violation = run_identities(seed, bug).violation?;
            (violation.rule == rule && violation.text.contains(words)).then_some((seed, violation))
        });
        println!("{name}: {found:?}");
        assert!(found.is_some(), "{name} is not found");
    }

    #[test]
    fn a_promotion_that_ignores_newer_identities_loses_a_safe_change() {
        assert_found("PromoteStaleIdentities", "B8", "safe change");
    }

    #[test]
    fn a_forged_copy_that_is_accepted_is_found() {
        assert_found("AcceptForgedIdentities", "K1", "forged copy");
    }

    #[test]
    fn a_confirmation_after_a_promise_loses_a_safe_change() {
        assert_found("ConfirmAfterPromise", "B8", "safe change");
    }
}
