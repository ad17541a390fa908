//! The identity, random numbers and counters of one injected fault.

use kms_types::Entropy;
use parking_lot::Mutex;
use rand::{RngExt, SeedableRng, rngs::StdRng};
use std::{
    sync::{
        Arc, OnceLock,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::{Duration, Instant},
};

/// Identifies a fault until its cluster stops.
pub type FaultId = u64;

/// Shared by the list of faults and the code that carries the fault out.
#[derive(Debug, Clone)]
pub struct FaultMeter(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    id: FaultId,
    injected: Instant,
    lasted: OnceLock<Duration>,
    hits: AtomicU64,
    matches: AtomicU64,
    rng: Mutex<StdRng>,
}

impl FaultMeter {
    /// Starts measuring a fault that is injected now.
    pub fn new(id: FaultId, seed: u64) -> Self {
        Self(Arc::new(Shared {
            id,
            injected: Instant::now(),
            lasted: OnceLock::new(),
            hits: AtomicU64::new(0),
            matches: AtomicU64::new(0),
            rng: Mutex::new(StdRng::seed_from_u64(seed)),
        }))
    }

    pub(crate) fn id(&self) -> FaultId {
        self.0.id
    }

    pub(crate) fn age(&self) -> Duration {
        self.0.injected.elapsed()
    }

    pub(crate) fn hit(&self) {
        self.0.hits.fetch_add(1, Relaxed);
    }

    pub(crate) fn hits(&self) -> u64 {
        self.0.hits.load(Relaxed)
    }

    pub(crate) fn count_match(&self) {
        self.0.matches.fetch_add(1, Relaxed);
    }

    pub(crate) fn matches(&self) -> u64 {
        self.0.matches.load(Relaxed)
    }

    /// Records that the fault has ended at this age. The first call counts.
    pub(crate) fn end_at(&self, age: Duration) {
        self.0.lasted.get_or_init(|| age);
    }

    /// Returns `None` while the fault is active.
    pub(crate) fn lasted(&self) -> Option<Duration> {
        self.0.lasted.get().copied()
    }
}

impl PartialEq for FaultMeter {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }
}

impl Entropy for FaultMeter {
    fn fill(&mut self, bytes: &mut [u8]) {
        self.0.rng.lock().fill(bytes);
    }
}
