//! What clients felt of each fault, of its end, and of planned changes: how long nothing was served
//! after it. Pure: times of successes in, stretches without any out.

use kms_types::Region;
use serde::Serialize;
use std::collections::{BTreeMap, BTreeSet};

use crate::timeline::{Event, FaultWindow};

/// Between two calls there is always some time. What is shorter than this is no standstill that
/// anybody has to read about.
pub const NOTABLE_MS: u64 = 150;
/// Later a busy machine may keep a client waiting for a moment, which is no doing of the fault. So
/// long it does not.
pub const LONG_MS: u64 = 1_000;

/// What may keep clients waiting.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Kind {
    /// Something breaks.
    Fault,
    /// It is mended, and comes back.
    Return,
    /// Leadership moves, as planned.
    Planned,
}

/// A moment from which times are counted.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Moment {
    /// Milliseconds since the drill's begin.
    pub at_ms: u64,
    /// What it may do to clients.
    pub kind: Kind,
    /// The fault that begins or ends, or the change, in words.
    pub what: String,
}

/// A moment, and what was not served after it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Disturbance {
    /// What happened.
    #[serde(flatten)]
    pub moment: Moment,
    /// The longest standstill of the clients of each Region.
    pub calls: BTreeMap<Region, Standstill>,
    /// The longest standstill of shared changes.
    pub changes: Standstill,
}

/// A stretch without any success. It begins with the disturbance or later: what was not served
/// before is not its doing.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize)]
pub struct Standstill {
    /// Its begin.
    pub from_ms: u64,
    /// The first success after it; the end of the drill, if there was none.
    pub to_ms: u64,
    /// False if nothing was served any more.
    pub ended: bool,
}

impl Kind {
    /// What it does to clients begins by then: a fault is felt at once, and what comes back when it
    /// serves.
    fn soon_ms(self) -> u64 {
        match self {
            Self::Fault | Self::Planned => 2_000,
            Self::Return => 5_000,
        }
    }
}

impl Standstill {
    /// Its length.
    pub fn ms(self) -> u64 {
        self.to_ms.saturating_sub(self.from_ms)
    }

    /// Orders outages by length. One that has not ended is worse than any that has.
    pub fn severity(self) -> (bool, u64) {
        (!self.ended, self.ms())
    }
}

/// Successes in the order of their times.
#[derive(Debug, Clone, Default)]
pub struct Successes {
    /// Of the clients at home in each Region.
    pub calls: BTreeMap<Region, Vec<u64>>,
    /// Of shared changes.
    pub changes: Vec<u64>,
    /// The Regions whose clients have had a failure since their last success.
    pub failing_calls: BTreeSet<Region>,
    /// Whether a shared change has failed since the last success.
    pub are_changes_failing: bool,
    /// Whether a signal ended the record, so that requests under way are missing from it.
    pub is_interrupted: bool,
}

/// The moments of a drill in their order: begins and ends of faults, and what was planned.
pub fn moments(faults: &[FaultWindow], planned: &[Moment]) -> Vec<Moment> {
    let begins = faults.iter().map(|fault| Moment {
        at_ms: fault.from_ms,
        kind: Kind::Fault,
        what: fault.what.clone(),
    });
    // A fault that ends as another begins has made way for it: nothing is mended.
    let replaced = |at_ms| faults.iter().any(|other| other.from_ms == at_ms);
    let ends = faults.iter().filter_map(|fault| {
        let at_ms = fault.to_ms.filter(|at_ms| !replaced(*at_ms))?;
        let what = fault.what.clone();
        let kind = Kind::Return;
        Some(Moment { at_ms, kind, what })
    });
    let mut all: Vec<Moment> = begins.chain(ends).chain(planned.iter().cloned()).collect();
    all.sort_by_key(|moment| moment.at_ms);
    // One command may end several faults.
    all.dedup_by(|next, kept| {
        let same = next.at_ms == kept.at_ms && next.kind == kept.kind;
        if same {
            kept.what = format!("{}; {}", kept.what, next.what);
        }
        same
    });
    all
}

/// What stood still after each of the moments. A standstill belongs to the last moment before its
/// begin, if it begins soon after it or is a long one, and counts to its own end, however late.
pub fn felt(moments: Vec<Moment>, successes: &Successes, end_ms: u64) -> Vec<Disturbance> {
    let mut next: Vec<u64> = moments.iter().skip(1).map(|moment| moment.at_ms).collect();
    next.push(end_ms);
    let of = |moment: &Moment, next_ms, times: &[u64], is_failing: bool| {
        let min_tail_ms = match (is_failing, successes.is_interrupted) {
            // A pause between requests.
            (false, false) => u64::MAX,
            (true, true) => 0,
            // One failure is no outage yet, and requests that hang have not failed yet.
            (true, false) | (false, true) => LONG_MS,
        };
        longest(
            times,
            moment,
            next_ms,
            end_ms.max(moment.at_ms),
            min_tail_ms,
        )
    };
    let disturbance = |(moment, next_ms): (Moment, u64)| Disturbance {
        calls: successes
            .calls
            .iter()
            .map(|(region, times)| {
                let is_failing = successes.failing_calls.contains(region);
                (region.clone(), of(&moment, next_ms, times, is_failing))
            })
            .collect(),
        changes: of(
            &moment,
            next_ms,
            &successes.changes,
            successes.are_changes_failing,
        ),
        moment,
    };
    moments.into_iter().zip(next).map(disturbance).collect()
}

/// The timeline with the end of every standstill on it that a figure of the report may be made of.
pub fn with_ends(mut timeline: Vec<Event>, disturbances: &[Disturbance]) -> Vec<Event> {
    for Disturbance {
        moment,
        calls,
        changes,
    } in disturbances
    {
        let after = match moment.kind {
            Kind::Fault => "after the fault",
            Kind::Return => "after the return",
            Kind::Planned => "after the planned change",
        };
        let mut ended = |standstill: &Standstill, what: &str| {
            if standstill.ended && standstill.ms() >= NOTABLE_MS {
                let since_ms = standstill.to_ms.saturating_sub(moment.at_ms);
                timeline.push(Event {
                    at_ms: standstill.to_ms,
                    event: format!(
                        "{what} again after {} ms, {since_ms} ms {after}",
                        standstill.ms()
                    ),
                });
            }
        };
        for (region, standstill) in calls {
            ended(standstill, &format!("clients of {region} are served"));
        }
        ended(changes, "a shared change is acknowledged");
    }
    timeline.sort_by_key(|event| event.at_ms);
    timeline
}

/// The longest stretch without any of `times` that begins after `moment` and before `next_ms`.
/// The time after the last of them counts if it is at least `min_tail_ms` long.
fn longest(
    times: &[u64],
    moment: &Moment,
    next_ms: u64,
    end_ms: u64,
    min_tail_ms: u64,
) -> Standstill {
    let from_ms = moment.at_ms;
    let before = times.partition_point(|at_ms| *at_ms <= from_ms);
    let mut begin_ms = from_ms;
    let mut longest = Standstill {
        from_ms,
        to_ms: from_ms,
        ended: true,
    };
    // What was under way at the end is served after it, and still ends the last stretch.
    let after = times.iter().skip(before).map(|at_ms| (*at_ms, true));
    for (to_ms, ended) in after.chain([(end_ms, false)]) {
        let stretch = Standstill {
            from_ms: begin_ms,
            to_ms,
            ended,
        };
        let is_felt = match ended {
            true => begin_ms - from_ms <= moment.kind.soon_ms() || stretch.ms() >= LONG_MS,
            false => begin_ms == from_ms || stretch.ms() >= min_tail_ms,
        };
        if is_felt && stretch.ms() > 0 && stretch.severity() > longest.severity() {
            longest = stretch;
        }
        begin_ms = to_ms;
        if begin_ms >= next_ms {
            break;
        }
    }
    longest
}

#[cfg(test)]
mod tests {
    use super::*;

    fn fault(what: &str, from_ms: u64, to_ms: Option<u64>) -> FaultWindow {
        let what = what.to_owned();
        FaultWindow {
            what,
            from_ms,
            to_ms,
            fault: None,
        }
    }

    /// After a fault.
    fn longest(times: &[u64], at_ms: u64, next_ms: u64, end_ms: u64) -> Standstill {
        let moment = Moment {
            at_ms,
            kind: Kind::Fault,
            what: String::new(),
        };
        super::longest(times, &moment, next_ms, end_ms, LONG_MS)
    }

    fn every(step_ms: usize, from_ms: u64, to_ms: u64) -> Vec<u64> {
        (from_ms..=to_ms).step_by(step_ms).collect()
    }

    #[test]
    fn gap_at_the_return_is_no_figure_of_the_loss() {
        let region: Region = "us-east-1".parse().unwrap();
        // Nothing for 200 ms after the loss at 1000, and for 900 ms after the return at 5000.
        let times = [
            every(50, 0, 950),
            every(50, 1_200, 5_000),
            every(50, 5_900, 9_000),
        ]
        .concat();
        let successes = Successes {
            calls: BTreeMap::from([(region.clone(), times.clone())]),
            changes: times,
            ..Successes::default()
        };
        let faults = [fault("killed", 1_000, Some(5_000))];
        let felt = felt(moments(&faults, &[]), &successes, 9_000);
        let seen: Vec<_> = felt
            .iter()
            .map(|d| (d.moment.kind, d.calls[&region].ms(), d.changes.ms()))
            .collect();
        assert_eq!(seen, [(Kind::Fault, 200, 200), (Kind::Return, 900, 900)]);
    }

    #[test]
    fn standstill_counts_from_the_fault_and_not_from_the_last_success() {
        let stretch = longest(&[100, 900, 1_400, 1_450], 1_000, 5_000, 1_460);
        let expected = Standstill {
            from_ms: 1_000,
            to_ms: 1_400,
            ended: true,
        };
        assert_eq!(stretch, expected);
    }

    #[test]
    fn standstill_that_outlasts_the_next_moment_keeps_its_length() {
        assert_eq!(longest(&[900, 7_000], 1_000, 2_000, 8_000).ms(), 6_000);
    }

    #[test]
    fn short_wait_long_after_a_fault_is_not_its_doing_and_a_long_one_is() {
        let quiet = every(50, 1_050, 30_000);
        let waited = |ms: u64| [quiet.clone(), every(50, 30_000 + ms, 40_000)].concat();
        let longest_ms = |times: &[u64]| longest(times, 1_000, 40_000, 40_000).ms();
        assert_eq!(longest_ms(&waited(900)), 50);
        assert_eq!(longest_ms(&waited(1_500)), 1_500);
    }

    #[test]
    fn time_between_the_last_call_and_the_end_is_no_standstill() {
        let stretch = longest(&[1_050, 1_100], 1_000, 1_300, 1_300);
        assert_eq!((stretch.ms(), stretch.ended), (50, true));
        let stretch = longest(&[900], 1_000, 1_300, 1_300);
        assert_eq!((stretch.ms(), stretch.ended), (300, false));
    }

    #[test]
    fn an_interrupt_leaves_an_outage_open_after_a_failure_or_a_long_silence() {
        let has_ended = |are_changes_failing, end_ms| {
            let successes = Successes {
                changes: vec![1_003],
                are_changes_failing,
                is_interrupted: true,
                ..Successes::default()
            };
            let moments = moments(&[fault("errors", 1_000, None)], &[]);
            felt(moments, &successes, end_ms)[0].changes.ended
        };
        assert!(has_ended(false, 1_800));
        assert!(!has_ended(true, 1_800));
        assert!(!has_ended(false, 2_500));
    }

    #[test]
    fn nothing_served_until_the_end_never_ended() {
        let stretch = longest(&[900], 1_000, 8_000, 8_000);
        assert_eq!((stretch.ms(), stretch.ended), (7_000, false));
        let served_late = longest(&[900, 8_100], 1_000, 8_000, 8_000);
        assert_eq!((served_late.ms(), served_late.ended), (7_100, true));
    }

    #[test]
    fn moments_are_in_order_and_one_command_is_one_of_them() {
        let faults = [
            fault("a", 10, Some(50)),
            fault("b", 20, Some(50)),
            fault("c", 30, None),
        ];
        let planned = Moment {
            at_ms: 25,
            kind: Kind::Planned,
            what: "p".into(),
        };
        let seen: Vec<_> = moments(&faults, &[planned])
            .into_iter()
            .map(|moment| (moment.at_ms, moment.kind, moment.what))
            .collect();
        let expected = [
            (10, Kind::Fault, "a"),
            (20, Kind::Fault, "b"),
            (25, Kind::Planned, "p"),
            (30, Kind::Fault, "c"),
            (50, Kind::Return, "a; b"),
        ];
        assert_eq!(
            seen,
            expected.map(|(at, kind, what)| (at, kind, what.to_owned()))
        );
    }

    #[test]
    fn fault_that_makes_way_for_another_is_not_mended() {
        let faults = [fault("frozen", 10, Some(20)), fault("killed", 20, None)];
        let kinds: Vec<Kind> = moments(&faults, &[]).iter().map(|m| m.kind).collect();
        assert_eq!(kinds, [Kind::Fault, Kind::Fault]);
    }
}
