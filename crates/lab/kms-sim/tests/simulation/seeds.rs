//! A few seeds with everything that can go wrong, and whether a seed is a run.

#![allow(clippy::unwrap_used, clippy::panic, reason = "helpers of tests")]

use kms_sim::{Clients, Fault, Options, Shape, Summary, Sweep, run, sweep};
use std::thread::available_parallelism;
use std::time::Duration;

/// Runs the first seeds, as many at a time as there are cores. Each has to keep every rule.
fn good_runs(seeds: u64, options: Options) -> Summary {
    let seeds = Sweep {
        from: 1,
        seeds,
        limit: Duration::MAX,
        threads: available_parallelism().map_or(1, usize::from),
        options,
    };
    let summary = sweep(seeds, true, &mut |_, _| {});
    if let Some(report) = summary.failed.first()
        && let Some(violation) = &report.violation
    {
        let seed = report.seed;
        let recent = report.recent.join("\n");
        panic!(
            "seed {seed}: {violation}\n{recent}\ncargo run -p kms-sim --release -- --seed {seed} \
             --trace"
        );
    }
    assert_eq!(summary.seeds, seeds.seeds);
    summary
}

fn how_often(summary: &Summary, fault: Fault) -> u64 {
    summary.faults.get(&fault).copied().unwrap_or_default()
}

#[test]
fn the_same_seed_gives_the_same_trace() {
    let options = Options {
        chaos_ms: 8_000,
        ..Options::of_seed(3)
    };
    let first = run(options);
    let second = run(options);
    assert!(first.trace.0 > 5_000, "{:?}", first.trace);
    assert_eq!(first.trace, second.trace);
    assert_eq!(first.calls, second.calls);
    let other = run(Options { seed: 4, ..options });
    assert_ne!(first.trace, other.trace);
}

/// On another thread as well: nothing is left over in one.
#[test]
fn the_same_seed_gives_the_same_trace_on_another_thread() {
    let options = Options {
        chaos_ms: 4_000,
        ..Options::of_seed(5)
    };
    let elsewhere = std::thread::spawn(move || run(options).trace)
        .join()
        .unwrap();
    let _before = run(Options { seed: 6, ..options });
    assert_eq!(run(options).trace, elsewhere);
}

#[test]
fn one_region_keeps_its_promises() {
    let summary = good_runs(
        44,
        Options {
            shape: Shape::ONE_REGION,
            ..Options::of_seed(0)
        },
    );
    let succeeded = summary.calls.succeeded;
    assert!(succeeded > 5_000, "{succeeded}");
}

/// B1: holders are paused, cut off and killed within their leases, and leaders follow each other.
#[test]
fn no_holder_of_a_long_lease_serves_a_stale_view() {
    let summary = good_runs(
        8,
        Options {
            shape: Shape::ONE_REGION,
            clients: Some(Clients::Crowded),
            chaos_ms: 20_000,
            lease: Duration::from_millis(1_500),
            favour: Some(Fault::Reordering),
            ..Options::of_seed(0)
        },
    );
    let judged = summary.histories.1;
    assert!(judged > 1_000, "{judged}");
}

/// Faults meet Regions at rest, and calls those that wake.
#[test]
fn a_region_that_rests_between_calls_keeps_its_promises() {
    let summary = good_runs(
        6,
        Options {
            shape: Shape::ONE_REGION,
            clients: Some(Clients::Seldom),
            chaos_ms: 42_000,
            ..Options::of_seed(0)
        },
    );
    let succeeded = summary.calls.succeeded;
    assert!(succeeded > 200, "{succeeded}");
}

/// A5: whoever is set back takes no part, nobody else is refused, and nothing is lost.
#[test]
fn nodes_that_are_set_back_take_no_part() {
    let summary = good_runs(
        12,
        Options {
            shape: Shape::ONE_REGION,
            favour: Some(Fault::Rollback),
            ..Options::of_seed(0)
        },
    );
    let attempts = how_often(&summary, Fault::Rollback);
    assert!(attempts > 20, "{attempts}");
}

/// Rules 12 and 13: a Region that is lost for ever comes back as another one, with keys that only
/// it held given up.
#[test]
fn regions_that_are_lost_for_ever_come_back_with_nothing() {
    let summary = good_runs(
        8,
        Options {
            favour: Some(Fault::RegionReplaced),
            clients: Some(Clients::Ordinary),
            chaos_ms: 20_000,
            ..Options::of_seed(0)
        },
    );
    let replaced = how_often(&summary, Fault::RegionReplaced);
    assert!(replaced > 20, "{replaced}");
}

/// K5: all clocks of a Region jump by days, and nothing falls due by them.
#[test]
fn regions_whose_clocks_are_all_wrong_end_no_waiting_period() {
    let summary = good_runs(
        6,
        Options {
            favour: Some(Fault::RegionClocks),
            chaos_ms: 15_000,
            ..Options::of_seed(0)
        },
    );
    let jumps = how_often(&summary, Fault::RegionClocks);
    assert!(jumps > 20, "{jumps}");
}

#[test]
fn three_regions_and_a_witness_keep_their_promises() {
    let is_long =
        std::env::var_os("MERIDIAN_TEST_FULL").is_some_and(|full| !full.is_empty() && full != "0");
    let summary = good_runs(
        if is_long { 100 } else { 10 },
        Options {
            chaos_ms: 20_000,
            ..Options::of_seed(0)
        },
    );
    let succeeded = summary.calls.succeeded;
    let judged = summary.histories.1;
    // Not each: some clients do little but delete.
    assert!(succeeded > 5_000, "{succeeded}");
    assert!(judged > 2_500, "{judged}");
}

/// Whatever part it has: the witness, or a Region that leads some keys and has copies of others.
#[test]
fn what_a_hostile_region_says_harms_nobody() {
    for hostile in [0, 3] {
        let options = Options {
            hostile: Some(hostile),
            chaos_ms: 15_000,
            ..Options::of_seed(0)
        };
        let summary = good_runs(2, options);
        assert!(summary.lies > 50, "{}", summary.lies);
    }
}

#[test]
#[cfg(not(tokio_unstable))]
fn seeds_control_tokio() {
    panic!("RUSTFLAGS replaces the flags of .cargo/config.toml: add `--cfg tokio_unstable` to it");
}

#[test]
fn a_region_serves_while_disks_are_slow_or_hung() {
    let seeds = std::env::var_os("MERIDIAN_TEST_FULL").map_or(32, |_| 1_000);
    let failed = |seed| Some((seed, kms_sim::run_slow_disks(seed).err()?));
    assert_eq!((0..seeds).filter_map(failed).collect::<Vec<_>>(), []);
}
