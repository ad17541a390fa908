//! What happened when, in milliseconds since the drill began.

use meridian_local::fault::{Fault, FaultRecord};
use serde::Serialize;

/// One line of the timeline.
#[derive(Debug, Clone, Serialize)]
pub struct Event {
    /// Milliseconds since the drill's begin.
    pub at_ms: u64,
    /// What happened.
    pub event: String,
}

/// A fault and its time.
#[derive(Debug, Clone, Default, Serialize)]
#[cfg_attr(test, derive(serde::Deserialize))]
pub struct FaultWindow {
    /// In words.
    pub what: String,
    /// Its begin.
    pub from_ms: u64,
    /// Its end; absent while it is in force.
    pub to_ms: Option<u64>,
    /// The fault as `meridian local faults` lists it. Absent for faults of processes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub fault: Option<FaultRecord>,
}

impl FaultWindow {
    /// Whether it was in force at that time.
    pub fn is_active_at(&self, at_ms: u64) -> bool {
        (self.from_ms..self.to_ms.unwrap_or(u64::MAX)).contains(&at_ms)
    }

    /// Returns `false` for a fault that lets some of its requests pass, as flapping does.
    pub fn is_steady(&self) -> bool {
        match self.fault.as_ref().map(|it| &it.fault) {
            Some(Fault::Call(it)) => {
                it.flap_ms.or(it.skip).or(it.times).is_none() && it.share_ppm == 1_000_000
            }
            _ => true,
        }
    }
}
