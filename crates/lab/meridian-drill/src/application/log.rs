//! The application's probes and commands, and their figures.

use serde::Serialize;
use std::collections::BTreeMap;

use super::recovery::Sample;
use crate::{
    definition::{Targets, Time},
    figures::{Measure, Phase, Unit},
    stalls::Stall,
};

/// Further kinds of errors are counted, but not listed.
const MAX_ERROR_KINDS: usize = 20;

/// The name of the figure that counts failed probes.
pub const APP_ERRORS: &str = "app errors";
/// The name of the application's longest time without a success.
pub const APP_RTO: &str = "app RTO";

/// One `restart-app` step.
#[derive(Debug, Clone, Serialize)]
#[cfg_attr(test, derive(serde::Deserialize))]
pub struct RestartAttempt {
    /// When the new process was started.
    pub from_ms: u64,
    /// When a probe succeeded, or the drill gave up.
    pub to_ms: u64,
    /// Why it gave up.
    pub error: Option<String>,
    /// How the old process had ended, if it did so by itself.
    pub had_ended: Option<String>,
    /// Whether a probe succeeded although the command was stopped, so that nothing was restarted.
    #[serde(default)]
    pub outlived_command: bool,
}

/// The application after the lost Regions have returned.
#[derive(Debug, Clone, Default, Serialize)]
#[cfg_attr(test, derive(serde::Deserialize))]
pub struct RegionReturn {
    /// When the drill began to look.
    pub from_ms: u64,
    /// Whether it was serving then.
    pub serves: bool,
    /// The restart that lets it choose its usual Region again.
    pub restart: Option<RestartAttempt>,
    /// The check that followed.
    pub check: Option<CommandRun>,
}

/// A run of the user's check or failover command during a fault.
#[derive(Debug, Clone, Serialize)]
#[cfg_attr(test, derive(serde::Deserialize))]
pub struct CommandRun {
    /// When it was first started.
    pub from_ms: u64,
    /// When it last ended.
    pub to_ms: u64,
    /// How often it failed.
    pub failures: u64,
    /// Why it failed in the end.
    pub error: Option<String>,
}

/// What the drill saw of the application itself.
#[derive(Debug, Clone, Default, Serialize)]
pub struct ApplicationLog {
    /// The URL or the command that was probed.
    pub probe: String,
    /// The probes since the first step.
    pub probes: u64,
    /// Those of them that failed.
    pub errors: u64,
    /// The failed probes by reason.
    pub reasons: BTreeMap<String, u64>,
    /// The longest time from the start of a probe to the next success; absent without recovery.
    pub rto_ms: Option<u64>,
    /// The periods with failed probes.
    pub outages: Vec<Outage>,
    /// The application's successful KMS requests; absent where the drill cannot see them.
    pub kms_calls: Option<u64>,
    /// How the application's process ended, if it did so by itself.
    pub ended: Option<String>,
    /// The end of its output, if the drill started it.
    pub output: Option<String>,
    /// Its restarts.
    pub restarts: Vec<RestartAttempt>,
    /// The runs of its check.
    pub checks: Vec<CommandRun>,
    /// The run of its failover command.
    pub failover: Option<CommandRun>,
    /// What it did after the outage; absent if no Region was lost and has returned.
    pub returned: Option<RegionReturn>,
    /// Why one of the user's profiles has the cluster's identity instead of its role.
    #[serde(skip)]
    pub(super) role_problem: Option<String>,
    /// Whether a probe succeeded after the drill had stopped it for good.
    #[serde(skip)]
    pub(super) outlives_command: bool,
    #[serde(skip)]
    pub(super) has_no_probe: bool,
    #[serde(skip)]
    pub(super) samples: Vec<Sample>,
    /// Also those from the drill's preparation, in which the application may fill a cache.
    #[serde(skip)]
    pub(super) all_samples: Vec<Sample>,
}

/// The time from the start of a failed probe to the end of the next successful one.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Outage {
    /// Its start.
    pub from_ms: u64,
    /// Its end, or that of the drill.
    pub to_ms: u64,
    /// The failed probes in it.
    pub errors: u64,
}

impl ApplicationLog {
    pub(super) fn new(probe: &str, samples: &[Sample], since_ms: u64, end_ms: u64) -> Self {
        let mut report = Self {
            probe: probe.to_owned(),
            all_samples: samples.to_vec(),
            ..Self::default()
        };
        let samples: Vec<&Sample> = samples
            .iter()
            .filter(|sample| sample.to_ms >= since_ms)
            .collect();
        report.samples = samples.iter().copied().cloned().collect();
        report.probes = samples.len() as u64;
        let mut longest_ms = 0;
        for period in samples.split_inclusive(|sample| sample.error.is_none()) {
            let (Some(first), Some(last)) = (period.first(), period.last()) else {
                continue;
            };
            let to_ms = if last.error.is_none() {
                last.to_ms
            } else {
                end_ms
            };
            longest_ms = longest_ms.max(to_ms.saturating_sub(first.from_ms));
            report.rto_ms = last.error.is_none().then_some(longest_ms);
            let errors = period
                .iter()
                .filter(|sample| sample.error.is_some())
                .count() as u64;
            report.errors += errors;
            report.outages.extend((errors > 0).then_some(Outage {
                from_ms: first.from_ms,
                to_ms,
                errors,
            }));
        }
        for reason in samples.iter().filter_map(|sample| sample.error.as_ref()) {
            if report.reasons.len() < MAX_ERROR_KINDS || report.reasons.contains_key(reason) {
                *report.reasons.entry(reason.clone()).or_default() += 1;
            }
        }
        report
    }

    /// Returns the figure of this name, without the probes that a stall excuses.
    pub fn without_stalls(&self, name: &str, stalls: &[Stall]) -> Option<u64> {
        let length = |period: &[Sample]| {
            let ends = period
                .iter()
                .skip(1)
                .map(|it| it.from_ms)
                .chain(period.last().map(|it| it.to_ms));
            let counted = period
                .iter()
                .zip(ends)
                .filter(|(it, _)| !it.is_excused(stalls));
            counted
                .map(|(it, end_ms)| end_ms.saturating_sub(it.from_ms))
                .sum()
        };
        let errors = self
            .samples
            .iter()
            .filter(|it| it.error.is_some() && !it.is_excused(stalls));
        match name {
            APP_ERRORS => Some(errors.count() as u64),
            APP_RTO => self.rto_ms.and(
                self.samples
                    .split_inclusive(|it| it.error.is_none())
                    .map(length)
                    .max(),
            ),
            _ => None,
        }
    }

    /// Returns the application's two figures.
    pub fn measures(&self, targets: &Targets) -> [Measure; 2] {
        let measure = |name, unit, value, until| Measure {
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
        [
            measure(
                APP_ERRORS,
                Unit::Count,
                Some(self.errors),
                "failed probes of your application",
            )
            .with_target(targets.app_errors),
            measure(
                APP_RTO,
                Unit::Ms,
                self.rto_ms,
                "its longest time without a success",
            )
            .with_target(targets.app_rto.map(Time::as_ms)),
        ]
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    pub(crate) fn report(probes: &[(u64, u64, bool)]) -> ApplicationLog {
        let sample = |&(from_ms, to_ms, is_ok): &(u64, u64, bool)| Sample {
            from_ms,
            to_ms,
            error: (!is_ok).then(|| "HTTP 500".to_owned()),
        };
        ApplicationLog::new(
            "",
            &probes.iter().map(sample).collect::<Vec<_>>(),
            100,
            9_000,
        )
    }

    #[test]
    fn an_outage_lasts_from_the_first_failure_to_the_next_success() {
        let report = report(&[
            (0, 10, false),
            (100, 110, true),
            (200, 210, false),
            (300, 310, false),
            (400, 450, true),
        ]);
        assert_eq!(
            (report.probes, report.errors, report.rto_ms),
            (4, 2, Some(250))
        );
        assert_eq!(
            report.outages,
            [Outage {
                from_ms: 200,
                to_ms: 450,
                errors: 2
            }]
        );
    }

    #[test]
    fn a_stall_excuses_only_the_probes_that_it_overlaps_and_the_next_two_seconds() {
        let probes = (10..=70).map(|tenths| (tenths * 100, tenths * 100 + 10, tenths == 70));
        let report = report(&Vec::from_iter(probes));
        let stalls = [Stall {
            from_ms: 2_050,
            to_ms: 2_650,
            lost_ms: 600,
        }];
        assert_eq!(
            (report.errors, report.without_stalls(APP_ERRORS, &stalls)),
            (60, Some(34))
        );
        assert_eq!(
            (report.rto_ms, report.without_stalls(APP_RTO, &stalls)),
            (Some(6_010), Some(3_410))
        );
    }

    #[test]
    fn a_slow_success_counts_as_recovery_time() {
        let report = report(&[(100, 110, true), (200, 5_200, true)]);
        assert_eq!((report.errors, report.rto_ms), (0, Some(5_000)));
    }

    #[test]
    fn without_a_final_success_there_is_no_recovery() {
        for probes in [&[][..], &[(100, 110, true), (200, 210, false)]] {
            assert_eq!(report(probes).rto_ms, None);
        }
    }
}
