//! The three results of a check.

use serde::{Deserialize, Serialize};

/// Ordered from best to worst.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Verdict {
    /// It was checked, and holds.
    Passed,
    /// It could not be checked.
    Inconclusive,
    /// It was checked, and does not hold.
    Failed,
}

impl Verdict {
    /// Returns the worst verdict. Checking nothing is inconclusive.
    pub fn overall(verdicts: impl IntoIterator<Item = Self>) -> Self {
        verdicts.into_iter().max().unwrap_or(Self::Inconclusive)
    }

    /// Returns the word that reports show.
    pub fn word(self) -> &'static str {
        match self {
            Self::Passed => "PASSED",
            Self::Inconclusive => "INCONCLUSIVE",
            Self::Failed => "FAILED",
        }
    }

    /// Returns its class in the style sheet.
    pub fn class(self) -> &'static str {
        match self {
            Self::Passed => "ok",
            Self::Inconclusive => "open",
            Self::Failed => "bad",
        }
    }
}
