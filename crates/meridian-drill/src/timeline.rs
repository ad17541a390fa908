//! What happened when, in milliseconds since the drill began.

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
pub struct FaultWindow {
    /// In words.
    pub what: String,
    /// Its begin.
    pub from_ms: u64,
    /// Its end; absent while it is in force.
    pub to_ms: Option<u64>,
    /// The fault as `meridian local faults` lists it. Absent for faults of processes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub fault: Option<meridian_local::fault::FaultRecord>,
}
