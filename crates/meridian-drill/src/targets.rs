//! Turns figures with a target into checks, and says which have none. Pure.

use crate::{
    application::Outage,
    checks::Check,
    figures::{CONTROL_RTO, CRYPTO_RTO, FAILED_CALLS, Measure, P99, Phase, RPO, Unit, phase_of},
    recovery::{Disturbance, Standstill},
    requests::ClientRequest,
    stalls::{Overrun, Stall},
};

/// What shows whether a figure says something about the cluster.
pub struct Evidence<'a> {
    /// Every request of the drill's clients.
    pub requests: &'a [ClientRequest],
    /// The outages of the user's application.
    pub app_outages: &'a [Outage],
    /// The stalls of the machine.
    pub stalls: &'a [Stall],
}

/// One check for each target that is judged.
pub fn judge(measures: &[Measure], evidence: &Evidence<'_>) -> Vec<Check> {
    let judged = measures.iter().filter_map(|measure| {
        let detail = format!(
            "{} {}, at most {}",
            measure.in_words(measure.value),
            measure.counted(),
            measure.target_in_words()
        );
        let check = Check::new(
            format!("target: {}", measure.full_name()),
            measure.reached?,
            detail,
        );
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

impl Evidence<'_> {
    /// Returns the period in which a target was missed, if a slow machine can cause that.
    fn overrun(&self, measure: &Measure) -> Option<Overrun> {
        let target = measure.target?;
        let periods_of = |is_bad: &dyn Fn(&ClientRequest) -> bool| {
            let bad = self
                .requests
                .iter()
                .filter(|it| it.can_fail_over() && is_bad(it));
            bad.map(|it| (it.began_ms(), it.to_ms)).collect()
        };
        let periods: Vec<(u64, u64)> = match (measure.name, measure.phase) {
            (RPO, _) => return None,
            (FAILED_CALLS, _) => periods_of(&|it| it.served_by.is_none()),
            (P99, _) => periods_of(&|it| it.took_us > target.saturating_mul(1_000)),
            (_, Phase::Throughout) => self
                .app_outages
                .iter()
                .map(|it| (it.from_ms, it.to_ms))
                .collect(),
            _ => vec![(measure.from_ms?, measure.until_ms.unwrap_or(u64::MAX))],
        };
        let time = measure.value.filter(|_| measure.unit == Unit::Ms);
        Some(Overrun {
            from_ms: periods.iter().map(|(from_ms, _)| *from_ms).min()?,
            to_ms: periods.iter().map(|(_, to_ms)| *to_ms).max()?,
            excess_ms: time.map(|ms| ms.saturating_sub(target)),
        })
    }
}

/// What the verdict says nothing about: recovery times without a target.
pub fn without_target(measures: &[Measure]) -> Vec<&'static str> {
    let open = measures
        .iter()
        .filter(|measure| measure.phase == Phase::Fault && measure.target.is_none());
    let names = open.map(|measure| measure.name);
    names.filter(|name| name.ends_with("RTO")).collect()
}
