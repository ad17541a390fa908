//! The clocks of the nodes: simulated time, plus what is wrong with each.

use kms_engine::clock::Clock;
use kms_types::{NodeId, Timestamp};
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};
use std::time::Duration;

/// When every simulation begins.
const START_MS: u64 = 1_770_000_000_000;

/// Simulated time, the same for all.
#[derive(Debug, Clone, Default)]
pub(crate) struct WorldClock {
    now_ms: Arc<AtomicU64>,
    /// Days that everybody skipped.
    skipped_ms: Arc<AtomicU64>,
}

impl WorldClock {
    /// Milliseconds since the start.
    pub(crate) fn now_ms(&self) -> u64 {
        self.now_ms.load(Ordering::Relaxed)
    }

    pub(crate) fn set(&self, now_ms: u64) {
        self.now_ms.store(now_ms, Ordering::Relaxed);
    }

    /// All calendars move on at once, as if everybody had slept.
    pub(crate) fn skip(&self, ms: u64) {
        self.skipped_ms.fetch_add(ms, Ordering::Relaxed);
    }

    /// What a right clock shows.
    pub(crate) fn calendar_ms(&self) -> u64 {
        START_MS + self.now_ms() + self.skipped_ms.load(Ordering::Relaxed)
    }
}

/// One node's clocks.
#[derive(Debug, Clone)]
pub(crate) struct NodeClock {
    world: WorldClock,
    /// How far its calendar is ahead; negative when behind.
    skew_ms: Arc<AtomicI64>,
    /// How many microseconds it counts in a millisecond since its boot.
    pace_us: u64,
    /// By the time of its process, which a pause stops.
    #[cfg(feature = "seeded-bugs")]
    started: tokio::time::Instant,
}

impl NodeClock {
    /// To be made in the node's runtime. Of three nodes one is as slow as serving leases allow, but
    /// for the length of a step, and one as fast.
    pub(crate) fn new(world: WorldClock, skew_ms: Arc<AtomicI64>, node: NodeId) -> Self {
        Self {
            world,
            skew_ms,
            pace_us: 850 + 150 * (node % 3),
            #[cfg(feature = "seeded-bugs")]
            started: tokio::time::Instant::now(),
        }
    }
}

impl Clock for NodeClock {
    fn now(&self) -> Timestamp {
        let skew_ms = self.skew_ms.load(Ordering::Relaxed);
        Timestamp::from_millis(self.world.calendar_ms().saturating_add_signed(skew_ms))
    }

    fn since_boot(&self) -> Duration {
        Duration::from_micros(self.world.now_ms() * self.pace_us)
    }

    #[cfg(feature = "seeded-bugs")]
    fn while_running(&self) -> Duration {
        self.started.elapsed()
    }
}
