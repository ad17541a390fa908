//! Every figure of a drill: from which event it is counted, until which, and its target beside it.
//! Pure.

use serde::Serialize;
use std::collections::BTreeMap;

use crate::{
    definition::{Targets, Time},
    ledger::Missing,
    observer::Counts,
    recovery::{Disturbance, Kind, Standstill},
    verdict::RunStatus,
};

/// Times in milliseconds; absent if the moment never came.
#[derive(Debug, Clone, Default, Serialize)]
pub struct Figures {
    /// From a fault until it was noticed.
    pub detection_ms: Option<u64>,
    /// The longest time that the clients of any Region had no success after a fault.
    pub crypto_rto_ms: Option<u64>,
    /// The same after a fault was mended.
    pub crypto_rto_at_return_ms: Option<u64>,
    /// The longest time between two successes of the clients of each Region, from the first fault
    /// to the end.
    pub longest_gap_ms: BTreeMap<String, u64>,
    /// From the command until a new primary led every key.
    pub promotion_ms: Option<u64>,
    /// The longest time that no shared change was acknowledged after a fault.
    pub control_rto_ms: Option<u64>,
    /// The same after a fault was mended.
    pub control_rto_at_return_ms: Option<u64>,
    /// From the start of nodes until all of their Region served.
    pub restart_ms: Option<u64>,
    /// From the end of the last fault until all Regions agreed.
    pub catch_up_ms: Option<u64>,
    /// Half of the clients' operations took no longer.
    pub p50_ms: Option<u64>,
    /// 99 of 100 of the clients' operations took no longer.
    pub p99_ms: Option<u64>,
    /// Rotations that a `rotate-under-faults` step saw complete.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rotations: Option<u64>,
}

/// The recovery point: what was acknowledged and what of it is gone.
#[derive(Debug, Clone, Default, Serialize)]
pub struct Rpo {
    /// Changes acknowledged in the whole drill.
    pub acknowledged: usize,
    /// Changes without an answer, which may or may not hold.
    pub unknown: usize,
    /// Changes that a check could not read, because the machine stalled.
    pub unread: usize,
    /// Changes that the service refused.
    pub refused: u64,
    /// On-demand rotations that were acknowledged and not complete when the first fault began.
    pub rotations_in_progress_at_loss: usize,
    /// Those of them that a promotion gave up, as rule 7 allows; nothing was encrypted under their
    /// material.
    pub rotations_given_up: usize,
    /// Acknowledged changes that were missing at a check before the last.
    pub missing_during_loss: Vec<Missing>,
    /// Acknowledged changes that were missing in the end.
    pub missing_after_return: Vec<Missing>,
}

impl Rpo {
    /// How many acknowledged changes were missing, at any check.
    pub fn missing(&self) -> usize {
        self.missing_during_loss.len() + self.missing_after_return.len()
    }
}

/// A stretch of time that a step has seen begin and end.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Stretch {
    /// The event from which it counts.
    pub from: String,
    /// Its begin.
    pub from_ms: u64,
    /// Its end.
    pub to_ms: u64,
}

impl Stretch {
    fn ms(&self) -> u64 {
        self.to_ms.saturating_sub(self.from_ms)
    }
}

/// What the steps have measured. Of several the longest counts.
#[derive(Debug, Clone, Default)]
pub struct Stretches {
    /// From a fault until it was noticed.
    pub detection: Option<Stretch>,
    /// From the command until another primary led every key.
    pub promotion: Option<Stretch>,
    /// The same for keys that return to their former primary.
    pub failback: Option<Stretch>,
    /// From the start of nodes until all of their Region served.
    pub restart: Option<Stretch>,
    /// From the end of the last fault until all Regions agreed.
    pub catch_up: Option<Stretch>,
}

/// Keeps `new`, if it is the longer one.
pub fn keep_longest(kept: &mut Option<Stretch>, new: Stretch) {
    if kept.as_ref().is_none_or(|kept| kept.ms() < new.ms()) {
        *kept = Some(new);
    }
}

/// To which part of a drill a figure belongs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Phase {
    /// After something broke, or moved as planned.
    Fault,
    /// After it was mended.
    Return,
    /// All the time.
    Throughout,
}

/// What a figure is a number of.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Unit {
    /// Milliseconds.
    Ms,
    /// Changes, or calls.
    Count,
}

/// One figure.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Measure {
    /// What it is called; the glossary has it.
    pub name: &'static str,
    /// Where it belongs.
    pub phase: Phase,
    /// How much; absent if the moment until which it counts never came.
    pub value: Option<u64>,
    /// Of what.
    pub unit: Unit,
    /// The event from which it counts.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub from: Option<String>,
    /// When that was.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub from_ms: Option<u64>,
    /// The event until which it counts, or what is counted.
    pub until: &'static str,
    /// When that was.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub until_ms: Option<u64>,
    /// The most that it may be.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub target: Option<u64>,
    /// Whether it is no more than that. Absent if that was not judged.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reached: Option<bool>,
}

impl Measure {
    /// Its name, with the phase where two figures have the same.
    pub fn full_name(&self) -> String {
        match (self.phase, self.name) {
            (Phase::Return, CRYPTO_RTO | CONTROL_RTO) => format!("{} at the return", self.name),
            _ => self.name.to_owned(),
        }
    }

    /// Whether it describes the user's application, and not Meridian's own clients.
    pub fn is_of_application(&self) -> bool {
        [crate::application::APP_ERRORS, crate::application::APP_RTO].contains(&self.name)
    }

    /// Whether it has a target that this run cannot judge.
    pub fn is_unjudged(&self) -> bool {
        self.target.is_some() && self.reached.is_none()
    }

    /// Its value as a person reads it.
    pub fn value_in_words(&self, status: RunStatus) -> String {
        match (self.value, self.unit) {
            (None, _) => status.missing_value().to_owned(),
            (Some(count), Unit::Count) => count.to_string(),
            (Some(ms), Unit::Ms) if ms < 1_000 => format!("{ms} ms"),
            (Some(ms), Unit::Ms) => format!("{:.1} s", ms as f64 / 1_000.0),
        }
    }

    /// Its target as a person writes it.
    pub fn target_in_words(&self) -> String {
        match (self.target, self.unit) {
            (None, _) => "-".to_owned(),
            (Some(count), Unit::Count) => count.to_string(),
            (Some(ms), Unit::Ms) => Time::from_ms(ms).to_string(),
        }
    }

    /// What is counted, or until when.
    pub fn counted(&self) -> String {
        match self.phase {
            Phase::Throughout => self.until.to_owned(),
            Phase::Fault | Phase::Return => format!("until {}", self.until),
        }
    }

    pub(crate) fn with_target(mut self, target: Option<u64>) -> Self {
        self.target = target;
        // A moment that never came misses every target.
        self.reached = target.map(|most| self.value.is_some_and(|value| value <= most));
        self
    }
}

pub(crate) const CRYPTO_RTO: &str = "crypto RTO";
pub(crate) const CONTROL_RTO: &str = "control RTO";
pub(crate) const RPO: &str = "RPO";
pub(crate) const FAILED_CALLS: &str = "failed calls";
pub(crate) const P99: &str = "p99 of calls";

/// What the figures are made of.
#[derive(Debug, Clone, Copy)]
pub struct Seen<'a> {
    /// What the steps have measured.
    pub stretches: &'a Stretches,
    /// What clients felt.
    pub disturbances: &'a [Disturbance],
    /// Half of the clients' operations took no longer, and 99 of 100.
    pub waited_ms: [Option<u64>; 2],
    /// Changes.
    pub rpo: &'a Rpo,
    /// Calls.
    pub counts: &'a Counts,
}

/// Every figure that the drill has, in the order in which things happened. One that has a target is
/// there in any case.
pub fn measures(seen: &Seen<'_>, targets: &Targets) -> Vec<Measure> {
    let Seen {
        stretches,
        disturbances,
        waited_ms: [p50, p99],
        rpo,
        counts,
    } = seen;
    let ms = |time: Option<Time>| time.map(Time::as_ms);
    let calls = ms(targets.crypto_rto.or(targets.rto));
    let changes = ms(targets.control_rto.or(targets.rto));
    let stretch = |name, phase, until, stretch: &Option<Stretch>| Measure {
        name,
        phase,
        value: stretch.as_ref().map(Stretch::ms),
        unit: Unit::Ms,
        from: stretch.as_ref().map(|stretch| stretch.from.clone()),
        from_ms: stretch.as_ref().map(|stretch| stretch.from_ms),
        until,
        until_ms: stretch.as_ref().map(|stretch| stretch.to_ms),
        target: None,
        reached: None,
    };
    let number = |name, unit, value, until| Measure {
        name,
        phase: Phase::Throughout,
        value,
        unit,
        from: None,
        from_ms: None,
        until,
        until_ms: None,
        target: None,
        reached: None,
    };
    let steps = |phase| match phase {
        Phase::Fault => vec![
            stretch("detection", phase, "it is noticed", &stretches.detection)
                .with_target(ms(targets.detection)),
            stretch(
                "promotion",
                phase,
                "another Region leads every key",
                &stretches.promotion,
            ),
        ],
        Phase::Return => vec![
            stretch("restart", phase, "every node serves", &stretches.restart),
            stretch("catch-up", phase, "all Regions agree", &stretches.catch_up),
            stretch(
                "failback",
                phase,
                "the former primary leads again",
                &stretches.failback,
            ),
        ],
        Phase::Throughout => vec![
            number("p50 of calls", Unit::Ms, *p50, "what clients waited"),
            number(P99, Unit::Ms, *p99, "what clients waited").with_target(ms(targets.p99)),
            number(
                FAILED_CALLS,
                Unit::Count,
                Some(counts.failed_operations),
                "served by no Region",
            )
            .with_target(targets.failed_calls),
            number(
                RPO,
                Unit::Count,
                Some(rpo.missing() as u64),
                "acknowledged changes missing",
            )
            .with_target(targets.rpo.map(|most| most as u64)),
        ],
    };
    let all = [Phase::Fault, Phase::Return, Phase::Throughout]
        .into_iter()
        .flat_map(|phase| {
            let of_phase = || disturbances.iter().filter(move |d| phase_of(d) == phase);
            let calls = worst(of_phase(), |d| {
                d.calls.values().copied().max_by_key(|gap| gap.severity())
            })
            .map(|worst| standstill(CRYPTO_RTO, phase, worst).with_target(calls));
            let changes = worst(of_phase(), |d| Some(d.changes))
                .map(|worst| standstill(CONTROL_RTO, phase, worst).with_target(changes));
            calls.into_iter().chain(changes).chain(steps(phase))
        });
    // With unread changes, the RPO is only a lower bound. That can miss a target, but not reach it.
    all.filter(|it| it.name != RPO || rpo.unread == 0 || it.reached == Some(false))
        .filter(|measure| measure.value.is_some() || measure.target.is_some() || is_rto(measure))
        .collect()
}

fn is_rto(measure: &Measure) -> bool {
    matches!(measure.name, CRYPTO_RTO | CONTROL_RTO)
}

pub(crate) fn phase_of(disturbance: &Disturbance) -> Phase {
    match disturbance.moment.kind {
        Kind::Fault | Kind::Planned => Phase::Fault,
        Kind::Return => Phase::Return,
    }
}

/// The longest standstill, with the disturbance that it followed.
fn worst<'a>(
    disturbances: impl Iterator<Item = &'a Disturbance>,
    of: impl Fn(&Disturbance) -> Option<Standstill>,
) -> Option<(&'a Disturbance, Standstill)> {
    disturbances
        .filter_map(|disturbance| Some((disturbance, of(disturbance)?)))
        .max_by_key(|(_, standstill)| standstill.severity())
}

fn standstill(
    name: &'static str,
    phase: Phase,
    (disturbance, standstill): (&Disturbance, Standstill),
) -> Measure {
    let moment = &disturbance.moment;
    let from = match standstill.from_ms.saturating_sub(moment.at_ms) {
        0 => moment.what.clone(),
        later_ms => format!("{}, {later_ms} ms later", moment.what),
    };
    let until = match name {
        CRYPTO_RTO => "all clients are served",
        _ => "a shared change is acknowledged",
    };
    Measure {
        name,
        phase,
        value: standstill.ended.then(|| standstill.ms()),
        unit: Unit::Ms,
        from: Some(from),
        from_ms: Some(standstill.from_ms),
        until,
        until_ms: standstill.ended.then_some(standstill.to_ms),
        target: None,
        reached: None,
    }
}

/// The same figures by the names that they have in reports of version 2.
pub fn by_name(measures: &[Measure], longest_gap_ms: BTreeMap<String, u64>) -> Figures {
    let value = |name: &str| {
        let found = measures.iter().find(|measure| measure.full_name() == name);
        found.and_then(|measure| measure.value)
    };
    Figures {
        detection_ms: value("detection"),
        crypto_rto_ms: value(CRYPTO_RTO),
        crypto_rto_at_return_ms: value("crypto RTO at the return"),
        longest_gap_ms,
        promotion_ms: value("promotion"),
        control_rto_ms: value(CONTROL_RTO),
        control_rto_at_return_ms: value("control RTO at the return"),
        restart_ms: value("restart"),
        catch_up_ms: value("catch-up"),
        p50_ms: value("p50 of calls"),
        p99_ms: value(P99),
        rotations: None,
    }
}

#[cfg(test)]
mod generated_tests;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::recovery::Moment;

    fn disturbance(kind: Kind, calls_ms: u64, changes_ms: u64) -> Disturbance {
        let standstill = |ms| Standstill {
            from_ms: 1_000,
            to_ms: 1_000 + ms,
            ended: true,
        };
        Disturbance {
            moment: Moment {
                at_ms: 1_000,
                kind,
                what: format!("{kind:?}"),
            },
            calls: BTreeMap::from([
                ("us-east-1".parse().unwrap(), standstill(calls_ms)),
                ("eu-west-1".parse().unwrap(), standstill(10)),
            ]),
            changes: standstill(changes_ms),
        }
    }

    pub(super) fn measured(disturbances: &[Disturbance], targets: &Targets) -> Vec<Measure> {
        let counts = Counts {
            failed_operations: 2,
            ..Counts::default()
        };
        let seen = Seen {
            stretches: &Stretches::default(),
            disturbances,
            waited_ms: [Some(4), Some(90)],
            rpo: &Rpo::default(),
            counts: &counts,
        };
        measures(&seen, targets)
    }

    fn reached(measures: &[Measure]) -> Vec<(String, bool)> {
        let judged = measures
            .iter()
            .filter_map(|measure| Some((measure.full_name(), measure.reached?)));
        judged.collect()
    }

    #[test]
    fn loss_and_return_have_figures_of_their_own() {
        let felt = [
            disturbance(Kind::Fault, 300, 700),
            disturbance(Kind::Fault, 200, 800),
            disturbance(Kind::Return, 4_000, 20),
        ];
        let figures = by_name(&measured(&felt, &Targets::default()), BTreeMap::new());
        assert_eq!(
            (figures.crypto_rto_ms, figures.control_rto_ms),
            (Some(300), Some(800))
        );
        assert_eq!(
            (
                figures.crypto_rto_at_return_ms,
                figures.control_rto_at_return_ms
            ),
            (Some(4_000), Some(20))
        );
    }

    #[test]
    fn rto_is_a_target_for_calls_and_shared_changes_at_the_loss_and_at_the_return() {
        let targets = Targets {
            rto: Some(Time::from_ms(5_000)),
            ..Targets::default()
        };
        let felt = [
            disturbance(Kind::Fault, 5_000, 5_001),
            disturbance(Kind::Return, 6_000, 1),
        ];
        let expected = [
            ("crypto RTO", true),
            ("control RTO", false),
            ("crypto RTO at the return", false),
            ("control RTO at the return", true),
        ];
        let seen = reached(&measured(&felt, &targets));
        assert_eq!(
            seen,
            expected.map(|(name, reached)| (name.to_owned(), reached))
        );
    }

    #[test]
    fn moment_that_never_came_misses_its_target() {
        let targets = Targets {
            detection: Some(Time::from_ms(60_000)),
            rto: Some(Time::from_ms(60_000)),
            ..Targets::default()
        };
        let mut felt = disturbance(Kind::Fault, 10, 10);
        felt.changes.ended = false;
        let measures = measured(&[felt], &targets);
        let expected = [
            ("crypto RTO", true),
            ("control RTO", false),
            ("detection", false),
        ];
        assert_eq!(
            reached(&measures),
            expected.map(|(name, reached)| (name.to_owned(), reached))
        );
        assert_eq!(measures[1].value_in_words(RunStatus::Failed), "never");
    }

    #[test]
    fn numbers_are_the_most_that_is_allowed() {
        let targets = Targets {
            rpo: Some(0),
            failed_calls: Some(1),
            ..Targets::default()
        };
        let expected = [("failed calls".to_owned(), false), ("RPO".to_owned(), true)];
        assert_eq!(reached(&measured(&[], &targets)), expected);
    }

    #[test]
    fn longest_stretch_is_kept() {
        let stretch = |to_ms| Stretch {
            from: "x".into(),
            from_ms: 10,
            to_ms,
        };
        let mut kept = None;
        for to_ms in [20, 50, 30] {
            keep_longest(&mut kept, stretch(to_ms));
        }
        assert_eq!(kept, Some(stretch(50)));
    }

    #[test]
    fn no_rpo_is_reported_if_changes_could_not_be_read() {
        for unread in [0, 1] {
            let seen = Seen {
                stretches: &Stretches::default(),
                disturbances: &[],
                waited_ms: [None; 2],
                rpo: &Rpo {
                    unread,
                    ..Rpo::default()
                },
                counts: &Counts::default(),
            };
            let all = measures(
                &seen,
                &Targets {
                    rpo: Some(0),
                    ..Targets::default()
                },
            );
            assert_eq!(all.iter().any(|it| it.name == RPO), unread == 0);
        }
    }
}
