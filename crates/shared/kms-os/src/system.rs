//! The system clock and the system's random number generator.
//!
//! Neither is for seeded choices, and the clock is not for measuring durations.

use kms_types::{Entropy, Timestamp};
use rand::{TryRng, rngs::SysRng};
use std::{
    sync::Arc,
    time::{SystemTime, UNIX_EPOCH},
};

/// Supplies the time of request signatures. Tests replace it.
pub type Clock = Arc<dyn Fn() -> Timestamp + Send + Sync>;

/// The wall clock.
#[expect(
    clippy::disallowed_methods,
    reason = "the one place that reads the calendar clock"
)]
pub fn now() -> Timestamp {
    let since_epoch = SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .unwrap_or_default();
    Timestamp::from_millis(u64::try_from(since_epoch.as_millis()).unwrap_or(u64::MAX))
}

/// The operating system's generator.
#[derive(Debug, Clone, Copy, Default)]
pub struct OsEntropy;

impl Entropy for OsEntropy {
    #[expect(
        clippy::expect_used,
        reason = "without randomness every key would be wrong: nothing may go on"
    )]
    fn fill(&mut self, bytes: &mut [u8]) {
        SysRng
            .try_fill_bytes(bytes)
            .expect("the operating system supplies random bytes");
    }
}
