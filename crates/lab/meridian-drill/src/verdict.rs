//! The field `verdict` of a report, whose values are older than [`Verdict::Inconclusive`].

use meridian_report::Verdict;
use serde::{Deserialize, Serialize};

/// How a run ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum RunStatus {
    /// Every check held.
    Passed,
    /// A check failed, or was inconclusive.
    Failed,
    /// A signal ended it before everything was checked.
    Interrupted,
}

impl RunStatus {
    /// The word for a time whose end was not seen. An interrupted drill has not waited for it.
    pub fn missing_value(self) -> &'static str {
        match self {
            Self::Interrupted => "unknown",
            Self::Passed | Self::Failed => "never",
        }
    }

    /// Returns the word that reports show. Reports of earlier versions have no `outcome`.
    pub fn word(self, outcome: Option<Verdict>) -> &'static str {
        match self {
            Self::Passed => Verdict::Passed.word(),
            Self::Failed => outcome.unwrap_or(Verdict::Failed).word(),
            Self::Interrupted => "INTERRUPTED",
        }
    }
}
