//! The configured times of elections, and how they grow on a slow machine.

use serde::Deserialize;
use std::{collections::VecDeque, time::Duration};
use tokio::time::Instant;

/// A step of consensus waits for a write on two nodes, each behind a write that is in progress.
const DELAYS_PER_STEP: u32 = 4;
/// Timers are this late on any busy machine.
const NORMAL_LATENESS: Duration = Duration::from_millis(50);
/// A machine is starved if so many timers were late within the window. One pause is no evidence.
const LATE_TIMERS: usize = 3;
const LATENESS_WINDOW: Duration = Duration::from_secs(10);

/// The `[election]` table of a node's configuration.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct ElectionTiming {
    /// A leader that is silent for this long is considered lost, and an election begins within the
    /// same time again. Use one value for all nodes of a Region.
    pub timeout_ms: u64,
    /// The most that slow disks, a starved machine and failed elections add to a timeout. Zero
    /// keeps all timeouts fixed.
    pub max_extension_ms: u64,
}

/// A value of [`ElectionTiming`] that is out of range.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum TimingError {
    /// `timeout_ms`.
    #[error("[election] timeout_ms is {0}, it must be between 100 and 5000")]
    Timeout(u64),
    /// `max_extension_ms`.
    #[error("[election] max_extension_ms is {0}, it must be at most 10000")]
    Extension(u64),
}

impl Default for ElectionTiming {
    fn default() -> Self {
        Self {
            timeout_ms: 300,
            max_extension_ms: 5_000,
        }
    }
}

impl ElectionTiming {
    /// Refuses values that are out of range.
    pub fn check(self) -> Result<(), TimingError> {
        match (self.timeout_ms, self.max_extension_ms) {
            (100..=5_000, ..=10_000) => Ok(()),
            (100..=5_000, extension_ms) => Err(TimingError::Extension(extension_ms)),
            (timeout_ms, _) => Err(TimingError::Timeout(timeout_ms)),
        }
    }

    /// How long a leader may be silent.
    pub fn timeout(self) -> Duration {
        Duration::from_millis(self.timeout_ms)
    }

    /// What to add to a timeout where a write or a wakeup takes `delay`, after a number of
    /// elections that gave no lasting leader.
    pub fn extension(self, delay: Duration, failed_elections: u32) -> Duration {
        let backoff = self.timeout() * ((1 << failed_elections.min(8)) - 1);
        let extension = delay
            .saturating_mul(DELAYS_PER_STEP)
            .saturating_add(backoff);
        extension.min(Duration::from_millis(self.max_extension_ms))
    }
}

/// The most recent timers that fired late.
#[derive(Debug, Default)]
pub(crate) struct TimerLateness(VecDeque<(Instant, Duration)>);

impl TimerLateness {
    pub(crate) fn record(&mut self, now: Instant, lateness: Duration) {
        if lateness > NORMAL_LATENESS {
            self.0.push_front((now, lateness));
            self.0.truncate(LATE_TIMERS);
        }
    }

    /// The delay that keeps recurring, or zero.
    pub(crate) fn estimate(&self, now: Instant) -> Duration {
        let oldest = self.0.get(LATE_TIMERS - 1);
        let is_recurring = oldest.is_some_and(|(at, _)| now - *at < LATENESS_WINDOW);
        let least = self.0.iter().map(|(_, lateness)| *lateness).min();
        least.filter(|_| is_recurring).unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);

    #[test]
    fn timeouts_grow_only_with_evidence_and_only_up_to_the_limit() {
        let timing = ElectionTiming::default();
        assert_eq!(timing.extension(Duration::ZERO, 0), Duration::ZERO);
        assert_eq!(timing.extension(400 * MS, 0), 1_600 * MS);
        assert_eq!(timing.extension(Duration::ZERO, 2), 900 * MS);
        assert_eq!(timing.extension(Duration::MAX, u32::MAX), 5_000 * MS);
        let fixed = ElectionTiming {
            max_extension_ms: 0,
            ..timing
        };
        assert_eq!(fixed.extension(400 * MS, 3), Duration::ZERO);
    }

    #[test]
    fn only_repeated_pauses_count_and_they_are_forgotten() {
        let now = Instant::now();
        let mut lateness = TimerLateness::default();
        for late_ms in [9_000, 1, 300, 400] {
            assert_eq!(lateness.estimate(now), Duration::ZERO);
            lateness.record(now, late_ms * MS);
        }
        assert_eq!(lateness.estimate(now), 300 * MS);
        assert_eq!(lateness.estimate(now + LATENESS_WINDOW), Duration::ZERO);
    }
}
