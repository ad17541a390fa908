//! A model of the failover agent at its least careful: it remembers no refusal.

use crate::address::RegionNumber;
use kms_ops::Error;

/// How long the agent waits for a Region before it also asks the next one.
const SILENCE_MS: u64 = 300;

/// The Regions to which an agent can still send a request.
#[derive(Clone, Copy)]
pub(super) struct Failover {
    intended: RegionNumber,
    current: RegionNumber,
}

impl Failover {
    pub(super) fn new(intended: RegionNumber) -> Self {
        Self {
            intended,
            current: intended,
        }
    }

    pub(super) fn region(self) -> RegionNumber {
        self.current
    }

    pub(super) fn is_fallback(self) -> bool {
        self.current != self.intended
    }

    /// Moves to the next of `regions` Regions. Returns `None` once all have been asked.
    pub(super) fn next(self, regions: usize) -> Option<Self> {
        let current = (self.current + 1) % regions;
        (current != self.intended).then_some(Self { current, ..self })
    }
}

/// Returns whether the error has a 5xx status, on which the agent fails over.
pub(super) fn is_outage(error: &Error) -> bool {
    matches!(
        error,
        Error::KeyUnavailable { .. } | Error::Unavailable(_) | Error::Internal(_)
    )
}

/// Returns whether the agent fails over after waiting this long for a response.
pub(super) fn is_silence(waited_ms: u64) -> bool {
    waited_ms >= SILENCE_MS
}
