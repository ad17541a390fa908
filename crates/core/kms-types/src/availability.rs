//! The verdict on whether a Region serves requests.

use serde::Serialize;

/// Whether a Region serves requests, from best to worst.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Availability {
    /// Every node serves, and nothing needs attention.
    Healthy,
    /// The evidence does not suffice for another verdict.
    #[default]
    Unknown,
    /// At least one node serves, but something needs attention.
    Degraded,
    /// No node serves.
    Down,
}

impl Availability {
    /// Returns the name that JSON output uses.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Healthy => "healthy",
            Self::Unknown => "unknown",
            Self::Degraded => "degraded",
            Self::Down => "down",
        }
    }
}
