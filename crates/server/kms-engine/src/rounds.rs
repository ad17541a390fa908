//! When the tasks that look at something again and again do so: all at the same moments.
//!
//! To wake a process costs more than most of them spend on looking, and a dozen timers that drift
//! apart wake it a dozen times. Not for what the simulation runs, which has a clock of its own.

use rustix::time::{ClockId, clock_gettime};
use std::time::Duration;

/// Completes at the next whole multiple of `period` on the machine's monotonic clock: after at most
/// that long, and possibly at once.
pub async fn next_round(period: Duration) {
    let now = Duration::try_from(clock_gettime(ClockId::Monotonic)).unwrap_or_default();
    tokio::time::sleep(until_multiple(now, period)).await;
}

fn until_multiple(now: Duration, period: Duration) -> Duration {
    let past = now.as_nanos().checked_rem(period.as_nanos());
    period - Duration::from_nanos_u128(past.unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tasks_that_begin_apart_look_together_and_none_twice_in_a_round() {
        let ms = Duration::from_millis;
        let next = |now, period| ms(now) + until_multiple(ms(now), ms(period));
        assert_eq!(next(7_010, 1_000), ms(8_000));
        assert_eq!(next(7_990, 1_000), ms(8_000));
        assert_eq!(next(7_600, 500), ms(8_000));
        assert_eq!(next(8_000, 1_000), ms(9_000));
    }
}
