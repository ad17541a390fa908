//! What is wrong with a node on purpose, as its supervisor sends it: a line of JSON on its standard
//! input for each change, and a flag at its start ([ADR 0016](../../../../docs/adr/0016-faults.md)).
//!
//! The node reads it as `kms_engine::disturbance::Disturbance`. The type is written down on both
//! sides, so that this crate does not wait for the whole node to compile; a test of `meridian`
//! holds the two together.

use kms_types::Region;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// Everything that is wrong with a node.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Disturbance {
    /// How far its clock is ahead of the machine's; negative if behind.
    pub skew_ms: i64,
    /// Its files cannot grow.
    pub disk_full: bool,
    /// By Region: how long key material from there waits before it is installed, and how long the
    /// node waits before it asks for promises, in milliseconds.
    pub slow_replication_ms: BTreeMap<Region, u64>,
    /// How much longer each write to the Raft log or the audit log takes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub disk_delay_ms: Option<u64>,
    /// The node keeps earlier versions of its state, to simulate eventual consistency.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub keeps_versions: bool,
}

impl Disturbance {
    /// As nodes read it.
    pub fn line(&self) -> String {
        // A map with Regions as keys is always JSON.
        serde_json::to_string(self).unwrap_or_default()
    }
}
