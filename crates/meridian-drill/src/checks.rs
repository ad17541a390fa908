//! What a drill promises, and whether it held.

use serde::Serialize;

/// One promise.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Check {
    /// The promise.
    pub name: String,
    /// True if it held.
    pub held: bool,
    /// What was seen.
    pub detail: String,
}

/// The promises of a run, in the order they were looked at.
#[derive(Debug, Clone, Default)]
pub struct Checks(Vec<Check>);

impl Checks {
    /// Adds a check.
    pub fn add(&mut self, name: impl Into<String>, held: bool, detail: impl Into<String>) {
        self.0.push(Check {
            name: name.into(),
            held,
            detail: detail.into(),
        });
    }

    /// Adds a check that holds if `problems` is empty.
    pub fn none(&mut self, name: impl Into<String>, problems: &[String], fine: impl Into<String>) {
        let detail = if problems.is_empty() {
            fine.into()
        } else {
            problems.join("; ")
        };
        self.add(name, problems.is_empty(), detail);
    }

    /// Adds checks that were judged elsewhere.
    pub fn extend(&mut self, checks: Vec<Check>) {
        self.0.extend(checks);
    }

    /// The list.
    pub fn into_list(self) -> Vec<Check> {
        self.0
    }
}
