//! Turns figures with a target into checks, and says which have none. Pure.

use crate::{
    application::{APP_RTO, ApplicationLog},
    checks::Check,
    definition::Time,
    figures::{CONTROL_RTO, CRYPTO_RTO, FAILED_CALLS, Measure, P99, Phase, RPO, Unit, phase_of},
    recovery::{Disturbance, Kind, LONG_MS, NOTABLE_MS, Standstill},
    requests::ClientRequest,
    stalls::{Overrun, Stall},
    wording::counted,
};

/// Why `--quick` and `--duration` leave some targets unjudged.
pub(crate) const SHORTENED: &str = "the drill was shortened";
/// Requests can fail this long after a stall, while Regions elect leaders.
pub(crate) const AFTERMATH_MS: u64 = 2_000;
/// Requests under single-Region keys do not count for an RTO, and several may come in a row.
const MAX_IDLE_INTERVALS: u64 = 5;

/// What shows whether a figure says something about the cluster.
pub struct Evidence<'a> {
    /// Every request of the drill's clients.
    pub requests: &'a [ClientRequest],
    /// What they felt of each fault.
    pub disturbances: &'a [Disturbance],
    /// The probes of the user's application.
    pub application: Option<&'a ApplicationLog>,
    /// Whether it served again only because a fault ended.
    pub needed_fault_to_end: bool,
    /// The stalls of the machine.
    pub stalls: &'a [Stall],
}

/// One check for each target that is judged.
pub fn judge(measures: &[Measure], evidence: &Evidence<'_>) -> Vec<Check> {
    let judged = measures.iter().filter_map(|measure| {
        // Not rounded, so that a narrow miss does not look like its target.
        let value = match (measure.value, measure.unit) {
            (Some(ms), Unit::Ms) => Time::from_ms(ms).to_string(),
            (Some(count), Unit::Count) => count.to_string(),
            (None, _) if measure.from_ms.is_some() => "longer than the drill".to_owned(),
            (None, _) => "no time was measured".to_owned(),
        };
        let detail = format!(
            "{value} {}, at most {}",
            match measure.name {
                APP_RTO => "without a successful probe".to_owned(),
                _ => measure.counted(),
            },
            measure.target_in_words()
        );
        let check = Check::new(
            format!("target: {}", measure.full_name()),
            measure.reached?,
            detail,
        );
        let at_best = evidence
            .application
            .and_then(|it| it.without_stalls(measure.name, evidence.stalls));
        if !check.held && at_best.is_some() && at_best <= measure.target {
            let detail = format!("the machine was too slow to judge this; {}", check.detail);
            return Some(Check::inconclusive(check.name, detail));
        }
        Some(check.unless_stalled(evidence.overrun(measure), evidence.stalls))
    });
    judged.collect()
}

/// Withdraws the targets that may have been reached only because a `hold` ended early. A missed one
/// stays missed. `holds` has the ends of those steps.
pub fn withdraw_shortened(
    measures: &mut [Measure],
    disturbances: &[Disturbance],
    holds: &[u64],
    is_fault_shortened: bool,
) {
    let is_cut_short = |it: &Standstill| {
        holds
            .iter()
            .any(|end_ms| (it.from_ms..=it.to_ms).contains(end_ms))
    };
    for measure in measures.iter_mut().filter(|it| it.reached == Some(true)) {
        let mut of_phase = disturbances
            .iter()
            .filter(|it| phase_of(it) == measure.phase);
        let is_shortened = match measure.name {
            CRYPTO_RTO => of_phase.any(|it| it.calls.values().any(is_cut_short)),
            CONTROL_RTO => of_phase.any(|it| is_cut_short(&it.changes)),
            RPO => false,
            // Counts and percentiles depend on how long a fault lasts.
            _ => measure.phase == Phase::Throughout && is_fault_shortened,
        };
        if is_shortened {
            measure.reached = None;
        }
    }
}

/// For a runbook that changed nothing: withdraws the RTOs that were reached only because the drill
/// ended the fault, or because nothing happened. Returns their names. `is_only_event` is set if
/// the drill had no fault and no planned change.
pub fn withdraw_unearned(
    measures: &mut [Measure],
    evidence: &Evidence<'_>,
    is_only_event: bool,
) -> Vec<String> {
    let (returns, faults): (Vec<_>, Vec<_>) = evidence
        .disturbances
        .iter()
        .partition(|it| it.moment.kind == Kind::Return);
    let needed_return = |it: &Standstill| {
        it.ms() >= NOTABLE_MS
            && returns
                .iter()
                .any(|end| (it.from_ms..=it.to_ms).contains(&end.moment.at_ms))
    };
    // A command may cause a fault that the drill cannot see, but its clients then feel it.
    let is_calm = is_only_event
        && evidence
            .requests
            .iter()
            .all(|it| !it.can_fail_over() || it.errors.is_empty())
        && evidence.application.is_none_or(|it| it.errors == 0);
    let mut names = Vec::new();
    for measure in measures
        .iter_mut()
        .filter(|it| it.reached == Some(true) && it.phase != Phase::Return)
    {
        let was_rescued = match measure.name {
            CRYPTO_RTO => faults.iter().any(|it| it.calls.values().any(needed_return)),
            CONTROL_RTO => faults.iter().any(|it| needed_return(&it.changes)),
            APP_RTO => evidence.needed_fault_to_end,
            _ => continue,
        };
        if was_rescued || is_calm {
            measure.reached = None;
            names.push(measure.full_name());
        }
    }
    names
}

impl Evidence<'_> {
    /// Returns a stalled period, if the target would have been reached without all such periods.
    fn overrun(&self, measure: &Measure) -> Option<Overrun> {
        let target = measure.target?;
        let too_long = |from_ms: u64, to_ms: u64| {
            let excess_ms = to_ms.checked_sub(from_ms.saturating_add(target))?;
            Some((
                Overrun {
                    from_ms,
                    to_ms,
                    excess_ms: Some(excess_ms),
                },
                1,
            ))
        };
        let failed = |from_ms: u64, to_ms, count| {
            let from_ms = from_ms.saturating_sub(AFTERMATH_MS);
            (
                Overrun {
                    from_ms,
                    to_ms,
                    excess_ms: Some(0),
                },
                count,
            )
        };
        let of_phase = self
            .disturbances
            .iter()
            .filter(|it| phase_of(it) == measure.phase);
        let requests = self.requests.iter().filter(|it| it.can_fail_over());
        // The periods that count against the target with their weights, and the weight it allows.
        let (periods, allowed): (Vec<(Overrun, u64)>, u64) = match (measure.name, measure.phase) {
            (RPO, _) => return None,
            (CRYPTO_RTO, _) => {
                let outages = of_phase.flat_map(|it| it.calls.values());
                (
                    outages
                        .filter_map(|it| too_long(it.from_ms, it.to_ms))
                        .collect(),
                    0,
                )
            }
            (CONTROL_RTO, _) => (
                of_phase
                    .filter_map(|it| too_long(it.changes.from_ms, it.changes.to_ms))
                    .collect(),
                0,
            ),
            (FAILED_CALLS, _) => {
                let bad = requests.filter(|it| it.served_by.is_none());
                (
                    bad.map(|it| failed(it.began_ms(), it.to_ms, 1)).collect(),
                    target,
                )
            }
            (P99, _) => {
                let slow = requests
                    .clone()
                    .filter_map(|it| too_long(it.began_ms(), it.to_ms));
                (slow.collect(), requests.count() as u64 / 100)
            }
            (_, Phase::Throughout) => return None,
            _ => (vec![too_long(measure.from_ms?, measure.until_ms?)?], 0),
        };
        let is_stalled = |(period, _): &(Overrun, u64)| period.excused_by(self.stalls).is_some();
        let (stalled, others): (Vec<_>, Vec<_>) = periods.into_iter().partition(is_stalled);
        let weight: u64 = others.iter().map(|(_, weight)| weight).sum();
        stalled
            .first()
            .filter(|_| weight <= allowed)
            .map(|(period, _)| *period)
    }
}

/// Returns warnings about a crypto RTO that could mislead. `rate` is in requests per second.
pub fn rto_warnings(
    measures: &[Measure],
    disturbances: &[Disturbance],
    requests: &[ClientRequest],
    rate: u32,
) -> Vec<String> {
    let mut warnings = Vec::new();
    let first_ms = disturbances.first().map_or(0, |it| it.moment.at_ms);
    let failed = requests
        .iter()
        .filter(|it| it.can_fail_over() && it.served_by.is_none());
    // A fault takes effect a moment before the drill records it.
    let early = failed.filter(|it| it.to_ms + LONG_MS < first_ms).count();
    if early > 0 {
        warnings.push(format!(
            "{} failed before the first fault; no RTO includes that time",
            counted(early, "call")
        ));
    }
    let mut missed = measures
        .iter()
        .filter(|it| it.name == CRYPTO_RTO && it.reached == Some(false));
    let pause_ms = MAX_IDLE_INTERVALS * 1_000 / u64::from(rate.max(1));
    if missed.any(|it| it.value.is_some_and(|ms| ms <= pause_ms)) {
        warnings.push(format!(
            "at {} per second, the missed crypto RTO may be only a pause between requests; raise \
             `rate` in [load]",
            counted(rate, "request")
        ));
    }
    warnings
}

/// What the verdict says nothing about: recovery times without a target.
pub fn without_target(measures: &[Measure]) -> Vec<&'static str> {
    let open = measures
        .iter()
        .filter(|measure| measure.phase == Phase::Fault && measure.target.is_none());
    let names = open.map(|measure| measure.name);
    names.filter(|name| name.ends_with("RTO")).collect()
}

#[cfg(test)]
mod tests {
    use meridian_report::Verdict::{self, Failed, Inconclusive};

    use super::*;
    use crate::html::tests::report;

    /// Each outage lasts 3 s and has two errors. The machine stalls from 30 s to 32 s.
    fn verdict(name: &'static str, unit: Unit, target: u64, starts_s: &[u64]) -> Verdict {
        let outage = |start_s: &u64| {
            let at = |offset_ms| start_s * 1_000 + offset_ms;
            [
                (at(0), at(900), false),
                (at(1_000), at(1_900), false),
                (at(2_000), at(3_000), true),
            ]
        };
        let application = crate::application::log::tests::report(&Vec::from_iter(
            starts_s.iter().flat_map(outage),
        ));
        let evidence = Evidence {
            requests: &[],
            disturbances: &[],
            application: Some(&application),
            needed_fault_to_end: false,
            stalls: &[Stall {
                from_ms: 30_000,
                to_ms: 32_000,
                lost_ms: 2_000,
            }],
        };
        let missed = Measure {
            name,
            unit,
            phase: Phase::Throughout,
            target: Some(target),
            ..report().measures.remove(0)
        };
        judge(&[missed], &evidence)[0].outcome
    }

    #[test]
    fn a_miss_is_inconclusive_only_if_the_target_holds_outside_the_stalls() {
        assert_eq!(verdict("app errors", Unit::Count, 0, &[5, 60]), Failed);
        assert_eq!(verdict("app errors", Unit::Count, 1, &[5, 30]), Failed);
        assert_eq!(
            verdict("app errors", Unit::Count, 2, &[5, 30]),
            Inconclusive
        );
        assert_eq!(verdict("app RTO", Unit::Ms, 1_000, &[5, 30]), Failed);
        assert_eq!(verdict("app RTO", Unit::Ms, 1_000, &[30]), Inconclusive);
        assert_eq!(verdict(RPO, Unit::Count, 0, &[30]), Failed);
    }
}
