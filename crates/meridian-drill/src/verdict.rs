//! What a drill says in one word.

use serde::{Deserialize, Serialize};

use crate::terminal::Colour;

/// The one word.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Verdict {
    /// Every check held, and every target was reached.
    Passed,
    /// Some were not.
    Failed,
    /// A signal ended it before everything was looked at.
    Interrupted,
}

impl Verdict {
    /// As reports show it.
    pub fn word(self) -> &'static str {
        match self {
            Self::Passed => "PASSED",
            Self::Failed => "FAILED",
            Self::Interrupted => "INTERRUPTED",
        }
    }

    /// Its colour.
    pub fn colour(self) -> Colour {
        match self {
            Self::Passed => Colour::Good,
            Self::Failed => Colour::Bad,
            Self::Interrupted => Colour::Doubtful,
        }
    }
}
