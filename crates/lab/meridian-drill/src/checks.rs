//! What a drill promises, and whether it held.

use meridian_report::Verdict;
use serde::Serialize;

use crate::stalls::{Overrun, Stall};

/// One promise.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Check {
    /// The promise.
    pub name: String,
    /// True if it held.
    pub held: bool,
    /// What was seen.
    pub detail: String,
    /// Tells an inconclusive check from a failed one.
    pub outcome: Verdict,
}

impl Check {
    /// Returns a check that has passed or failed.
    pub fn new(name: impl Into<String>, held: bool, detail: impl Into<String>) -> Self {
        Self {
            name: name.into(),
            held,
            detail: detail.into(),
            outcome: if held {
                Verdict::Passed
            } else {
                Verdict::Failed
            },
        }
    }

    /// Returns a check that holds if `problems` is empty.
    pub fn none(name: impl Into<String>, problems: &[String], fine: impl Into<String>) -> Self {
        match problems {
            [] => Self::new(name, true, fine),
            _ => Self::new(name, false, problems.join("; ")),
        }
    }

    /// Returns a check that could not be made.
    pub fn inconclusive(name: impl Into<String>, detail: impl Into<String>) -> Self {
        Self {
            outcome: Verdict::Inconclusive,
            ..Self::new(name, false, detail)
        }
    }

    /// Makes a failure inconclusive if it is an `overrun` during which the machine stalled.
    pub fn unless_stalled(self, overrun: Option<Overrun>, stalls: &[Stall]) -> Self {
        match overrun
            .and_then(|it| it.excused_by(stalls))
            .filter(|_| !self.held)
        {
            Some(lost_ms) => {
                let why =
                    format!("the machine was too slow to judge this: it stalled for {lost_ms} ms");
                Self::inconclusive(self.name, format!("{why}; {}", self.detail))
            }
            None => self,
        }
    }
}

/// The promises of a run, in the order they were looked at.
#[derive(Debug, Clone, Default)]
pub struct Checks(Vec<Check>);

impl Checks {
    /// Adds a check.
    pub fn add(&mut self, name: impl Into<String>, held: bool, detail: impl Into<String>) {
        self.0.push(Check::new(name, held, detail));
    }

    /// Adds a check that holds if `problems` is empty.
    pub fn none(&mut self, name: impl Into<String>, problems: &[String], fine: impl Into<String>) {
        self.0.push(Check::none(name, problems, fine));
    }

    /// Adds checks that were judged elsewhere.
    pub fn extend(&mut self, checks: impl IntoIterator<Item = Check>) {
        self.0.extend(checks);
    }

    /// The list.
    pub fn into_list(self) -> Vec<Check> {
        self.0
    }
}
