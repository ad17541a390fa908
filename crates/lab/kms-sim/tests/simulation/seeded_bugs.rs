//! Every bug that the simulation finds, by one of a few seeds; the same seed is good without the
//! bug.
//!
//! What is known of each, and the few that only `kms-model` finds, is in
//! docs/internals/verification.md.

#![allow(clippy::unwrap_used, clippy::panic, reason = "helpers of tests")]

use kms_sim::{Bug, Clients, Fault, Options, Shape, Show, run};
use parking_lot::Mutex;
use std::{collections::BTreeSet, time::Duration};

/// Most seeds until a bug is found. The first one that the table names usually does.
const MOST_SEEDS: u64 = 6;

/// What runs are like, besides their seeds.
const ORDINARY: Options = Options {
    seed: 0,
    shape: Shape::FULL,
    chaos_ms: 20_000,
    show: Show::Nothing,
    bug: None,
    favour: None,
    clients: Some(Clients::Ordinary),
    hostile: None,
    lease: kms_raft::LEASE,
};
const SHARING: Options = Options {
    clients: Some(Clients::Sharing),
    ..ORDINARY
};
const CONTEST: Options = Options {
    favour: Some(Fault::Contest),
    chaos_ms: 8_000,
    ..SHARING
};
const SHORT_CONTEST: Options = Options {
    chaos_ms: 5_000,
    ..CONTEST
};
const EVICTING: Options = Options {
    favour: Some(Fault::Eviction),
    ..SHARING
};
const EVICTING_SHORT: Options = Options {
    chaos_ms: 8_000,
    ..EVICTING
};
const MOVING: Options = Options {
    chaos_ms: 8_000,
    favour: Some(Fault::RegionMoved),
    ..SHARING
};
const MOVING_ORDINARY: Options = Options {
    chaos_ms: 8_000,
    favour: Some(Fault::RegionMoved),
    ..ORDINARY
};
const DELETING: Options = Options {
    chaos_ms: 8_000,
    clients: Some(Clients::Deleting),
    favour: Some(Fault::DaysPass),
    ..ORDINARY
};
const CROWDED: Options = Options {
    shape: Shape::ONE_REGION,
    clients: Some(Clients::Crowded),
    ..ORDINARY
};
const HOSTILE: Options = Options {
    hostile: Some(3),
    ..ORDINARY
};
const ROLLED_BACK: Options = Options {
    shape: Shape::ONE_REGION,
    chaos_ms: 8_000,
    favour: Some(Fault::Rollback),
    ..ORDINARY
};
/// Without leases, so that every call waits for a confirmation.
const DELAYED: Options = Options {
    lease: Duration::ZERO,
    favour: Some(Fault::Delay),
    ..CROWDED
};
const PAUSED: Options = Options {
    favour: Some(Fault::Pause),
    ..CROWDED
};
const OVERTAKEN: Options = Options {
    favour: Some(Fault::Overtaken),
    ..CROWDED
};
const TORN: Options = Options {
    favour: Some(Fault::TornWrite),
    ..CROWDED
};
const POWER_CUTS: Options = Options {
    chaos_ms: 12_000,
    favour: Some(Fault::PowerCut),
    ..CROWDED
};
const FULL_DISKS: Options = Options {
    favour: Some(Fault::DiskFull),
    ..CROWDED
};
/// Leases that outlast an election, so that faults fall into them.
const LONG_LEASES: Options = Options {
    lease: Duration::from_millis(1_500),
    favour: Some(Fault::Reordering),
    ..CROWDED
};
const PAUSED_HOLDERS: Options = Options {
    favour: Some(Fault::Pause),
    ..LONG_LEASES
};
/// Leases that are shorter than the delays of late messages.
const LATE_LEASES: Options = Options {
    lease: Duration::from_millis(300),
    ..LONG_LEASES
};
const JUMPING_HOLDERS: Options = Options {
    lease: Duration::from_millis(400),
    favour: Some(Fault::ClockJump),
    ..CROWDED
};

fn assert_found(name: &str, first: u64, how: Options) {
    let bug = Bug::all()
        .into_iter()
        .find(|bug| format!("{bug:?}") == name)
        .unwrap();
    // A change of timing changes what every seed does. A wider search then finds the new ones.
    let seeds = std::env::var_os("MERIDIAN_SEARCH_SEEDS")
        .map_or(MOST_SEEDS, |count| count.to_string_lossy().parse().unwrap());
    for seed in first..first + seeds {
        let options = Options { seed, ..how };
        let found = run(Options {
            bug: Some(bug),
            ..options
        });
        if let Some(violation) = found.violation {
            println!(
                "{name}: seed {seed}, {} simulated ms: {violation}",
                found.simulated_ms
            );
            return assert_good(options);
        }
    }
    panic!("{name} is not found in {seeds} seeds: search further with MERIDIAN_SEARCH_SEEDS");
}

/// Several bugs are found by one seed, and a seed is the same run each time: the first makes it.
fn assert_good(options: Options) {
    static BEGUN: Mutex<BTreeSet<String>> = Mutex::new(BTreeSet::new());
    let is_first = BEGUN.lock().insert(format!("{options:?}"));
    if is_first {
        assert_eq!(run(options).violation, None, "without a bug: {options:?}");
    }
}

macro_rules! bugs {
    ($($test:ident: $bug:literal, $seed:literal, $how:expr;)*) => {
        $(#[test]
        fn $test() {
            assert_found($bug, $seed, $how);
        })*

        /// Every bug has its line in docs/internals/verification.md, which names a seed if this
        /// list finds it.
        #[test]
        fn the_documentation_says_who_finds_each_bug() {
            let found = [$(($bug, $seed)),*];
            let text = include_str!("../../../../../docs/internals/verification.md");
            let (_, table) = text.split_once("## Seeded bugs of the simulation").unwrap();
            for bug in Bug::all().iter().map(|bug| format!("{bug:?}")) {
                let line = table.lines().find(|line| line.starts_with(&format!("| {bug} |")));
                let line = line.unwrap_or_else(|| panic!("{bug} has no line"));
                match found.iter().find(|(name, _)| *name == bug) {
                    Some((_, seed)) => assert!(line.contains(&format!("seed {seed},")), "{line}"),
                    None => assert!(!line.contains("seed"), "{line}"),
                }
            }
        }
    };
}

bugs! {
    believe_without_proof: "BelieveWithoutProof", 1, HOSTILE;
    skip_admission: "SkipAdmission", 1, ROLLED_BACK;
    answer_before_sync: "AnswerBeforeSync", 1, ORDINARY;
    ignore_failed_write: "IgnoreFailedWrite", 1, FULL_DISKS;
    forget_vote: "ForgetVote", 1, TORN;
    skip_directory_sync: "SkipDirectorySync", 2, ORDINARY;
    keep_torn_tail: "KeepTornTail", 6, TORN;
    ignore_truncation: "IgnoreTruncation", 27, OVERTAKEN;
    trust_stored_state: "TrustStoredState", 5, ORDINARY;
    purge_before_durable: "PurgeBeforeDurable", 129, POWER_CUTS;
    read_locally: "ReadLocally", 1, CROWDED;
    leader_reads_locally: "LeaderReadsLocally", 1, PAUSED;
    share_confirmation: "ShareConfirmation", 22, DELAYED;
    read_before_applied: "ReadBeforeApplied", 5, CROWDED;
    commit_past_holder: "CommitPastHolder", 1, LONG_LEASES;
    forget_earlier_leases: "ForgetEarlierLeases", 24, LONG_LEASES;
    no_drift_margin: "NoDriftMargin", 17, LONG_LEASES;
    holder_ignores_entries: "HolderIgnoresEntries", 1, LONG_LEASES;
    lease_by_stopped_clock: "LeaseByStoppedClock", 44, PAUSED_HOLDERS;
    lease_by_calendar: "LeaseByCalendar", 18, JUMPING_HOLDERS;
    lease_from_answer: "LeaseFromAnswer", 53, LATE_LEASES;
    retry_as_new: "RetryAsNew", 13, CROWDED;
    fastest_clock: "FastestClock", 4, CROWDED;
    activate_without_barrier: "ActivateWithoutBarrier", 1, CONTEST;
    use_before_commit: "UseBeforeCommit", 1, CONTEST;
    adopt_own_record: "AdoptOwnRecord", 92, CONTEST;
    promote_without_majority: "PromoteWithoutMajority", 1, CONTEST;
    active_before_installed: "ActiveBeforeInstalled", 1, CONTEST;
    accept_lower_epoch: "AcceptLowerEpoch", 1, CONTEST;
    equal_epoch_of_another: "EqualEpochOfAnother", 17, CONTEST;
    forget_promise: "ForgetPromise", 1, CONTEST;
    evict_without_commit: "EvictWithoutCommit", 1, EVICTING_SHORT;
    reuse_version: "ReuseVersion", 1, CONTEST;
    acknowledge_unheld: "AcknowledgeUnheld", 1, CONTEST;
    stale_acknowledgement: "StaleAcknowledgement", 11, EVICTING;
    count_every_acceptance: "CountEveryAcceptance", 10, CONTEST;
    destroy_before_deadline: "DestroyBeforeDeadline", 10, DELETING;
    destroy_with_replicas: "DestroyWithReplicas", 3, DELETING;
    evicted_keeps_material: "EvictedKeepsMaterial", 1, EVICTING_SHORT;
    drop_old_material: "DropOldMaterial", 1, SHORT_CONTEST;
    skip_survey: "SkipSurvey", 3, MOVING;
    directory_without_old_majority: "DirectoryWithoutOldMajority", 10, MOVING_ORDINARY;
    member_comes_back: "MemberComesBack", 10, MOVING;
}
