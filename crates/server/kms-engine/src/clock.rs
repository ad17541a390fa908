//! Where this process reads the time: one trait, so that tests and local clusters can move it.
//!
//! What the core decides never depends on it directly; it sees Region time, which only log entries
//! move.

use crate::disturbance::Disturbances;
use kms_types::Timestamp;
use std::time::Duration;

/// A clock that shows calendar time.
pub trait Clock: Send + Sync + 'static {
    /// The time now.
    fn now(&self) -> Timestamp;

    /// What the machine's clock shows, whatever fault of it is being rehearsed.
    fn of_machine(&self) -> Timestamp {
        self.now()
    }

    /// Time that nobody sets, and that goes on while the machine is suspended.
    fn since_boot(&self) -> Duration {
        kms_os::platform::since_boot()
    }

    /// Time that stands still with the machine, for the known bug that goes by it.
    #[cfg(feature = "seeded-bugs")]
    fn while_running(&self) -> Duration {
        self.since_boot()
    }
}

/// The operating system's clock, CLOCK_REALTIME. May jump either way; Region time is the median of
/// several.
#[derive(Debug, Clone, Copy, Default)]
pub struct SystemClock;

impl Clock for SystemClock {
    fn now(&self) -> Timestamp {
        kms_os::system::now()
    }
}

/// The system's clock, as wrong as the node's disturbance says.
#[derive(Debug, Clone)]
pub struct SkewedClock(pub Disturbances);

impl Clock for SkewedClock {
    fn now(&self) -> Timestamp {
        let now = SystemClock.now();
        let skew_ms = self.0.borrow().skew_ms;
        Timestamp::from_millis(now.as_millis().saturating_add_signed(skew_ms))
    }

    fn of_machine(&self) -> Timestamp {
        SystemClock.now()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disturbance::Disturbance;
    use tokio::sync::watch;

    #[test]
    fn a_skewed_clock_follows_its_skew_both_ways_and_stops_at_zero() {
        let (skew, disturbances) = watch::channel(Disturbance::default());
        let clock = SkewedClock(disturbances);
        for skew_ms in [90_000, -90_000, 0] {
            skew.send_modify(|disturbance| disturbance.skew_ms = skew_ms);
            let ahead = clock.now().as_millis() as i64 - SystemClock.now().as_millis() as i64;
            assert!(
                (ahead - skew_ms).abs() < 1000,
                "{ahead} instead of {skew_ms}"
            );
        }
        skew.send_modify(|disturbance| disturbance.skew_ms = i64::MIN);
        assert_eq!(clock.now().as_millis(), 0);
    }

    #[test]
    fn the_system_clock_is_past_the_day_this_was_written() {
        assert!(SystemClock.now() > Timestamp::parse_iso("2025-01-01T00:00:00Z").unwrap());
    }
}
