//! What a drill claims about the user's application.

use clap::ValueEnum;
use serde::{Deserialize, Serialize};

/// One thing that an application must do in an outage.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ValueEnum)]
#[serde(rename_all = "kebab-case")]
pub enum Claim {
    /// It keeps serving.
    Serving,
    /// It encrypts or signs.
    Writes,
    /// It reads its earlier data.
    EarlierData,
    /// It starts.
    Starts,
    /// It does so with its own permissions.
    Permissions,
    /// When the Region is back, it serves, and reads what it wrote meanwhile.
    Return,
}

impl Claim {
    /// Returns the name that `--waive` takes.
    pub fn name(self) -> &'static str {
        match self {
            Self::Serving => "serving",
            Self::Writes => "writes",
            Self::EarlierData => "earlier-data",
            Self::Starts => "starts",
            Self::Permissions => "permissions",
            Self::Return => "return",
        }
    }
}
