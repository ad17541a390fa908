//! Measures when the machine itself stalls, so that its delays are not blamed on the cluster.
//!
//! Two threads share nothing with the cluster or its clients. One measures how long it waits for a
//! processor, and the other how long an fsync takes.

use parking_lot::Mutex;
use serde::Serialize;
use std::{
    io,
    os::unix::fs::FileExt,
    path::Path,
    sync::Arc,
    thread,
    time::{Duration, Instant},
};

const CPU_PAUSE: Duration = Duration::from_millis(50);
const DISK_PAUSE: Duration = Duration::from_millis(250);
/// A scheduler favors a thread that has slept, so the probe also queues behind the others.
const YIELDS: usize = 3;
/// Delays that are closer together belong to one stall.
const MAX_GAP_MS: u64 = 300;
const MIN_STALL_MS: u64 = 250;
/// Stalls of this length cause elections and timeouts, whose effects last longer than they do.
/// A long period needs a twentieth of its length, because short stalls add up on any machine.
const DISRUPTIVE_MS: u64 = 1_000;

/// A period in which the machine was too slow.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[cfg_attr(test, derive(serde::Deserialize))]
pub struct Stall {
    /// Its start, from the start of the drill.
    pub from_ms: u64,
    /// Its end.
    pub to_ms: u64,
    /// How much of that time a probe has waited.
    pub lost_ms: u64,
}

/// A period in which something took too long.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Overrun {
    /// Its start.
    pub from_ms: u64,
    /// Its end.
    pub to_ms: u64,
    /// By how much the limit was exceeded, if that is known.
    pub excess_ms: Option<u64>,
}

/// Holds the start and the end of each delay. The threads end after it is dropped.
#[derive(Default)]
pub struct StallMonitor(Arc<Mutex<Vec<(u64, u64)>>>);

impl StallMonitor {
    /// Watches the processors, and the disk of `directory`.
    pub fn start(&self, begin: Instant, directory: &Path) -> io::Result<()> {
        let file = tempfile::tempfile_in(directory)?;
        self.spawn(begin, CPU_PAUSE, || {
            (0..YIELDS).for_each(|_| thread::yield_now());
            Ok(())
        })?;
        self.spawn(begin, DISK_PAUSE, move || {
            file.write_all_at(&[0], 0).and_then(|()| file.sync_data())
        })
    }

    /// Returns the stalls so far.
    pub fn stalls(&self) -> Vec<Stall> {
        merge(self.0.lock().clone())
    }

    /// A probe counts as delayed if it takes longer than the pause before it.
    fn spawn(
        &self,
        begin: Instant,
        pause: Duration,
        probe: impl Fn() -> io::Result<()> + Send + 'static,
    ) -> io::Result<()> {
        let delays = Arc::downgrade(&self.0);
        let watch = move || {
            let mut done = begin.elapsed();
            loop {
                let due = done + pause;
                thread::sleep(pause);
                // Without a probe, a missed target counts as a failure.
                let (Ok(()), Some(delays)) = (probe(), delays.upgrade()) else {
                    return;
                };
                done = begin.elapsed();
                if done > due + pause {
                    let mut delays = delays.lock();
                    delays.push((due.as_millis() as u64, done.as_millis() as u64));
                }
            }
        };
        thread::Builder::new()
            .name("stall-probe".into())
            .spawn(watch)
            .map(drop)
    }
}

impl Stall {
    /// Returns the share of its lost time that falls into a period.
    pub fn lost_between(&self, from_ms: u64, to_ms: u64) -> u64 {
        let overlap_ms = self
            .to_ms
            .min(to_ms)
            .saturating_sub(self.from_ms.max(from_ms));
        self.lost_ms * overlap_ms / (self.to_ms - self.from_ms).max(1)
    }
}

impl Overrun {
    /// Returns the time lost to stalls in this period, if that can explain the overrun.
    pub fn excused_by(self, stalls: &[Stall]) -> Option<u64> {
        // A stall that begins after the limit cannot be why it was missed, but each one moves it.
        let limit_ms = self.to_ms.saturating_sub(self.excess_ms.unwrap_or(0));
        let mut lost_ms = 0;
        for stall in stalls {
            if stall.from_ms <= limit_ms + lost_ms {
                lost_ms += stall.lost_between(self.from_ms, self.to_ms);
            }
        }
        let disruptive_ms = DISRUPTIVE_MS.max(self.to_ms.saturating_sub(self.from_ms) / 20);
        (lost_ms >= self.excess_ms.unwrap_or(u64::MAX).clamp(1, disruptive_ms)).then_some(lost_ms)
    }
}

fn merge(mut delays: Vec<(u64, u64)>) -> Vec<Stall> {
    delays.sort_unstable();
    let mut stalls: Vec<Stall> = Vec::new();
    for (from_ms, to_ms) in delays {
        match stalls
            .last_mut()
            .filter(|last| from_ms <= last.to_ms + MAX_GAP_MS)
        {
            Some(last) => {
                last.lost_ms += to_ms.saturating_sub(from_ms.max(last.to_ms));
                last.to_ms = last.to_ms.max(to_ms);
            }
            None => stalls.push(Stall {
                from_ms,
                to_ms,
                lost_ms: to_ms - from_ms,
            }),
        }
    }
    stalls.retain(|stall| stall.lost_ms >= MIN_STALL_MS);
    stalls
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn close_delays_add_up_once_and_a_single_short_one_is_no_stall() {
        let stalls = merge(vec![
            (1_200, 1_400),
            (0, 100),
            (1_000, 1_100),
            (1_250, 1_300),
        ]);
        assert_eq!(
            stalls,
            [Stall {
                from_ms: 1_000,
                to_ms: 1_400,
                lost_ms: 300
            }]
        );
    }

    #[test]
    fn a_stall_excuses_only_an_overrun_that_it_overlaps_and_can_explain() {
        let stalls = merge(vec![(1_000, 1_300), (20_000, 22_000)]);
        let excused = |from_ms, to_ms, excess_ms| {
            Overrun {
                from_ms,
                to_ms,
                excess_ms,
            }
            .excused_by(&stalls)
        };
        assert_eq!(excused(0, 15_000, Some(7_000)), None);
        assert_eq!(excused(0, 8_200, Some(200)), Some(300));
        assert_eq!(excused(2_000, 10_200, Some(200)), None);
        assert_eq!(excused(0, 90_000, None), None);
        assert_eq!(excused(15_000, 30_000, None), Some(2_000));
        // The limit passes just before the second stall begins, and just after.
        assert_eq!(excused(10_000, 30_000, Some(10_001)), None);
        assert_eq!(excused(10_000, 30_000, Some(9_999)), Some(2_000));
        // The first stall moves the limit past the start of the second.
        assert_eq!(excused(0, 22_000, Some(2_200)), Some(2_300));
    }
}
