//! The three results of a check, and the result of a command (docs/reference/exit-codes.md).

use serde::{Deserialize, Serialize};
use std::process::ExitCode;

/// How a command has ended. The values are the exit codes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CommandResult {
    /// The change is made, or everything was checked and holds.
    Good = 0,
    /// The change is not complete, or a check has failed.
    Bad = 1,
    /// The command line is invalid.
    Misuse = 2,
    /// No check has failed, but one was skipped.
    Unchecked = 3,
}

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

/// Collects the checks of a command that have failed or were skipped. Neither can be taken back.
#[derive(Debug, Default)]
#[must_use]
pub struct Checks {
    failed: Vec<String>,
    skipped: Vec<String>,
}

/// Why the checks of a command have not passed.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum CheckError {
    /// Others may have been skipped.
    #[error("{0}")]
    Failed(String),
    /// None has failed.
    #[error("{0}")]
    Skipped(String),
}

impl Checks {
    /// Adds a check that was made.
    pub fn fail_if(mut self, has_failed: bool, why: impl Into<String>) -> Self {
        self.failed.extend(has_failed.then(|| why.into()));
        self
    }

    /// Adds a check that applies, and may not have been made.
    pub fn skip_if(mut self, was_skipped: bool, why: impl Into<String>) -> Self {
        self.skipped.extend(was_skipped.then(|| why.into()));
        self
    }

    /// A failed check outranks a skipped one.
    pub fn verdict(&self) -> Verdict {
        match (self.failed.is_empty(), self.skipped.is_empty()) {
            (false, _) => Verdict::Failed,
            (true, false) => Verdict::Inconclusive,
            (true, true) => Verdict::Passed,
        }
    }

    /// Succeeds only if no check has failed or was skipped.
    pub fn conclude(self) -> Result<(), CheckError> {
        match self.verdict() {
            Verdict::Passed => Ok(()),
            Verdict::Inconclusive => Err(CheckError::Skipped(self.skipped.join("; "))),
            Verdict::Failed => Err(CheckError::Failed(self.failed.join("; "))),
        }
    }
}

impl From<Verdict> for CommandResult {
    fn from(verdict: Verdict) -> Self {
        match verdict {
            Verdict::Passed => Self::Good,
            Verdict::Inconclusive => Self::Unchecked,
            Verdict::Failed => Self::Bad,
        }
    }
}

impl From<CommandResult> for ExitCode {
    fn from(result: CommandResult) -> Self {
        Self::from(result as u8)
    }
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
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_sequence_with_a_skipped_check_is_good_and_a_failed_one_outranks_it() {
        use Verdict::{Failed, Inconclusive, Passed};
        let all = [Passed, Inconclusive, Failed];
        for number in 0..81 {
            let sequence = [1, 3, 9, 27].map(|digit| all[number / digit % 3]);
            let checks = sequence.iter().fold(Checks::default(), |checks, verdict| {
                checks
                    .fail_if(*verdict == Failed, "")
                    .skip_if(*verdict == Inconclusive, "")
            });
            let code = match (sequence.contains(&Failed), sequence.contains(&Inconclusive)) {
                (true, _) => 1,
                (false, true) => 3,
                (false, false) => 0,
            };
            assert_eq!(CommandResult::from(checks.verdict()) as u8, code);
            assert_eq!(checks.conclude().is_ok(), code == 0);
        }
    }
}
