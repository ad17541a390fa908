//! Decides whether the application recovered while a fault lasted. Pure.

use meridian_report::Verdict;
use serde::Serialize;
use std::collections::BTreeSet;

use crate::{stalls::Stall, targets::AFTERMATH_MS, timeline::FaultWindow};

/// After a failure, probes must succeed for this long.
pub(super) const MIN_STABLE_MS: u64 = 5_000;
/// A probe hangs if it takes twice as long as the slowest successful one, and this much more.
const HANG_MARGIN_MS: u64 = 1_000;
/// A shorter period, such as that between two `heal` steps, need not contain a probe.
const MIN_PERIOD_MS: u64 = 1_000;

/// One probe, with times since the start of the drill.
#[derive(Debug, Clone, Serialize)]
#[cfg_attr(test, derive(serde::Deserialize))]
pub(super) struct Sample {
    pub(super) from_ms: u64,
    /// `u64::MAX` while it is under way.
    pub(super) to_ms: u64,
    pub(super) error: Option<String>,
}

/// The application's state when a fault ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum RecoveryState {
    /// No probe failed.
    Unaffected,
    /// Probes failed, and then kept succeeding for long enough.
    Recovered,
    /// They succeeded again, but not yet for long enough.
    Unconfirmed,
    /// The last probe failed.
    Down,
    /// A probe was hanging.
    Waiting,
    /// No probe began and ended during the fault.
    Unobserved,
}

/// How the application fared during one fault.
#[derive(Debug, Clone, Serialize)]
pub struct FaultRecovery {
    /// The fault.
    pub fault: String,
    /// Since when the same faults were active.
    pub from_ms: u64,
    /// The end of the fault.
    pub to_ms: u64,
    /// The state at that time.
    pub state: RecoveryState,
    /// From the first failed probe to the success after the last one, or to the end of the fault.
    pub took_ms: u64,
    /// How often it failed again after it had seemed to recover.
    pub relapses: usize,
    /// `false` if the fault let some requests pass, so that a success may be luck.
    pub is_steady: bool,
}

impl Sample {
    /// Whether it overlaps a stall or its aftermath. A short stall cannot explain a long wait.
    pub(super) fn is_excused(&self, stalls: &[Stall]) -> bool {
        let near = stalls
            .iter()
            .filter(|it| it.from_ms <= self.to_ms && self.from_ms <= it.to_ms + AFTERMATH_MS);
        near.map(|it| it.lost_ms).sum::<u64>() > self.to_ms.saturating_sub(self.from_ms) / 10
    }
}

/// Returns the probes as they might have been without the stalls.
pub(super) fn without_stalls(samples: &[Sample], stalls: &[Stall]) -> Vec<Sample> {
    let excuse = |it: &Sample| Sample {
        error: it.error.clone().filter(|_| !it.is_excused(stalls)),
        ..*it
    };
    samples.iter().map(excuse).collect()
}

/// Judges the time before each end of a fault. Faults that are still active end at `now_ms`.
pub(super) fn recoveries(
    samples: &[Sample],
    faults: &[FaultWindow],
    now_ms: u64,
) -> Vec<FaultRecovery> {
    let end_of = |fault: &FaultWindow| fault.to_ms.unwrap_or(now_ms).min(now_ms);
    let mut previous_ms = 0;
    let judged = BTreeSet::from_iter(faults.iter().map(end_of))
        .into_iter()
        .filter_map(|to_ms| {
            // Beside a long fault, such as latency, a Region's return must not count as recovery.
            let active = faults
                .iter()
                .filter(|it| it.from_ms < to_ms && end_of(it) >= to_ms);
            let is_steady = active.clone().all(FaultWindow::is_steady);
            let newest = active.max_by_key(|it| it.from_ms)?;
            let from_ms = newest
                .from_ms
                .max(std::mem::replace(&mut previous_ms, to_ms));
            Some(FaultRecovery {
                is_steady,
                ..FaultRecovery::of(samples, &newest.what, from_ms, to_ms)
            })
        });
    judged
        .filter(|it| {
            it.state != RecoveryState::Unobserved || it.to_ms - it.from_ms >= MIN_PERIOD_MS
        })
        .collect()
}

/// Returns `true` if the active faults must last longer before the target can be judged.
pub(super) fn needs_more_time(
    samples: &[Sample],
    faults: &[FaultWindow],
    stalls: &[Stall],
    rto_ms: Option<u64>,
    now_ms: u64,
) -> bool {
    let mut at_best = recoveries(&without_stalls(samples, stalls), faults, now_ms);
    let mut measured = recoveries(samples, faults, now_ms);
    // Another kind of steady fault may have another cause, so an earlier failure does not end it.
    if let Some(now) = measured
        .last()
        .filter(|it| it.to_ms == now_ms && it.is_steady)
        .cloned()
    {
        at_best.retain(|it| it.fault == now.fault);
        measured.retain(|it| it.fault == now.fault);
    }
    // A short wait beyond the RTO gets past a stall, but a busy machine stalls all the time.
    let is_overdue = |it: &FaultRecovery| {
        it.verdict(rto_ms) == Verdict::Failed && it.took_ms > rto_ms.unwrap_or(0) + MIN_STABLE_MS
    };
    if measured.iter().any(is_overdue)
        || at_best
            .iter()
            .any(|it| it.verdict(rto_ms) == Verdict::Failed)
    {
        return false;
    }
    let mut both = measured.into_iter().chain(at_best);
    both.any(|it| {
        let is_idle = it.state == RecoveryState::Unobserved
            && now_ms - it.from_ms > rto_ms.unwrap_or(MIN_STABLE_MS);
        it.to_ms == now_ms && it.verdict(rto_ms) == Verdict::Inconclusive && !is_idle
    })
}

impl FaultRecovery {
    fn of(samples: &[Sample], fault: &str, from_ms: u64, to_ms: u64) -> Self {
        let mut first_failure_ms = None;
        let mut up_since_ms = None;
        let mut slowest_ms = 0;
        let mut relapses = 0;
        let mut stable_ms = MIN_STABLE_MS;
        for sample in samples
            .iter()
            .filter(|it| from_ms < it.to_ms && it.to_ms <= to_ms)
        {
            if sample.error.is_some() {
                if let (Some(since_ms), Some(_)) = (up_since_ms.take(), first_failure_ms) {
                    // A service that fails now and then must not pass by one lucky stretch.
                    stable_ms = stable_ms.max(2 * sample.to_ms.saturating_sub(since_ms));
                    relapses += 1;
                }
                first_failure_ms.get_or_insert(sample.from_ms.max(from_ms));
            } else if sample.from_ms >= from_ms {
                up_since_ms.get_or_insert(sample.to_ms);
                slowest_ms = slowest_ms.max(sample.to_ms - sample.from_ms);
            }
        }
        let pending_ms = samples
            .iter()
            .find(|it| it.to_ms > to_ms)
            .map(|it| it.from_ms.max(from_ms));
        let hanging_ms =
            pending_ms.filter(|since_ms| since_ms + 2 * slowest_ms + HANG_MARGIN_MS < to_ms);
        let (state, took_ms) = match (first_failure_ms, up_since_ms, hanging_ms) {
            (Some(first_ms), None, _) => (RecoveryState::Down, to_ms - first_ms),
            (_, _, Some(since_ms)) => (RecoveryState::Waiting, to_ms - since_ms),
            (None, None, None) => (RecoveryState::Unobserved, 0),
            (None, Some(_), None) => (RecoveryState::Unaffected, 0),
            (Some(first_ms), Some(up_ms), None) if to_ms - up_ms < stable_ms => {
                (RecoveryState::Unconfirmed, up_ms - first_ms)
            }
            (Some(first_ms), Some(up_ms), None) => (RecoveryState::Recovered, up_ms - first_ms),
        };
        let fault = Vec::from_iter(fault.split_whitespace()).join(" ");
        Self {
            fault,
            from_ms,
            to_ms,
            state,
            took_ms,
            relapses,
            is_steady: true,
        }
    }

    /// Inconclusive if the fault ended too early to tell.
    pub(super) fn verdict(&self, rto_ms: Option<u64>) -> Verdict {
        match (self.state, rto_ms) {
            (_, Some(rto_ms)) if self.took_ms > rto_ms => Verdict::Failed,
            (RecoveryState::Unaffected | RecoveryState::Recovered, _) => Verdict::Passed,
            (RecoveryState::Down, None) => Verdict::Failed,
            (RecoveryState::Unconfirmed, None) if self.relapses > 0 => Verdict::Failed,
            _ => Verdict::Inconclusive,
        }
    }

    /// Whether the application was out of service until the fault ended.
    pub fn needed_fault_to_end(&self) -> bool {
        matches!(self.state, RecoveryState::Down | RecoveryState::Waiting)
    }
}
