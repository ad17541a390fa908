//! No request succeeds after its Region has confirmed a stop, or after the deadline of a bound.

use kms_sim::{Bug, run_key_stops};

#[test]
fn b6_b7_a_stopped_key_is_not_used() {
    let wanted = match std::env::var_os("MERIDIAN_TEST_FULL") {
        Some(_) => 1_000,
        None => 60,
    };
    let mut seed = 0;
    let mut stops = 0;
    let mut refused = 0;
    let mut refused_by_bound = 0;
    let mut refused_after_failover = 0;
    while stops < wanted {
        seed += 1;
        let report = run_key_stops(seed, None);
        assert_eq!(report.violation, None, "seed {seed}");
        assert!(report.served > 0, "seed {seed}");
        stops += report.stops;
        refused += report.refused_after_confirmation;
        refused_by_bound += report.refused_by_bound;
        refused_after_failover += report.refused_after_failover;
    }
    println!("{stops} stops, {refused} refused after confirmation, {refused_by_bound} by a bound");
    println!("{refused_after_failover} of the refused requests had failed over");
    assert!(refused > 0 && refused_by_bound > 0 && refused_after_failover > 0);
}

#[test]
fn seeded_bugs_are_found() {
    for (name, invariant) in [
        ("LastOrderWins", "B6"),
        ("StopLeaseFromMinority", "B7"),
        ("StopLeaseFromReply", "B7"),
    ] {
        let bug = Bug::all()
            .into_iter()
            .find(|bug| format!("{bug:?}") == name);
        assert!(bug.is_some(), "build with the feature `seeded-bugs`");
        let is_found = |seed: &u64| {
            run_key_stops(*seed, bug)
                .violation
                .is_some_and(|found| found.rule == invariant)
        };
        let seed = (1..=30).find(is_found);
        println!("{name}: seed {seed:?}");
        assert!(seed.is_some(), "{name} is not found");
    }
}
