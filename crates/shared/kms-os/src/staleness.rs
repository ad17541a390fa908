//! How the gateway of a local cluster asks a node to hide recent changes from one request.
//!
//! Both sides use this module. A production node ignores the header.

use serde::{Deserialize, Serialize};

/// In a request, holds a [`Staleness`] as JSON. In a response, says that it changed the result.
/// The gateway cannot sign it, so its name does not begin with `x-meridian-`.
pub const HEADER: &str = "x-simulate-stale";

/// Selects the changes that a request does not see.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Staleness {
    /// Changes from this Unix time on are hidden.
    pub since_ms: u64,
    /// A change is hidden from only this many requests that depend on it.
    pub requests: Option<u32>,
    /// Every second request that depends on a change sees it.
    pub alternate: bool,
}
