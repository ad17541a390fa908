//! The field `verdict` of a report.

use meridian_report::Verdict;
use serde::{Deserialize, Serialize};

/// How a run ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum RunStatus {
    /// Every check held.
    Passed,
    /// A check failed.
    Failed,
    /// None failed, but one could not be made.
    Inconclusive,
    /// A signal ended it before everything was checked.
    Interrupted,
}

impl From<Verdict> for RunStatus {
    fn from(verdict: Verdict) -> Self {
        match verdict {
            Verdict::Passed => Self::Passed,
            Verdict::Failed => Self::Failed,
            Verdict::Inconclusive => Self::Inconclusive,
        }
    }
}

impl RunStatus {
    /// The word for a time whose end was not seen. An interrupted drill has not waited for it.
    pub fn missing_value(self) -> &'static str {
        match self {
            Self::Interrupted => "unknown",
            Self::Passed | Self::Failed | Self::Inconclusive => "never",
        }
    }

    /// Returns the word that reports show.
    pub fn word(self) -> &'static str {
        match self {
            Self::Passed => Verdict::Passed.word(),
            Self::Failed => Verdict::Failed.word(),
            Self::Inconclusive => Verdict::Inconclusive.word(),
            Self::Interrupted => "INTERRUPTED",
        }
    }
}
