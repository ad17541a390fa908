//! What a drill claims about the user's application.

use clap::ValueEnum;
use meridian_report::Verdict;
use serde::{Deserialize, Serialize};

/// Begins the line of the summary that stands for the table.
pub(crate) const SUMMARY: &str = "Of the claims about your application, ";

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

/// What the drill has found of a claim.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum ClaimState {
    /// The application itself did it, in each kind of steady fault.
    Shown,
    /// It did not, or could not.
    Refuted,
    /// The drill has seen neither.
    NotChecked,
    /// The application does nothing that it is about.
    NotApplicable,
}

/// One row of the verdict.
#[derive(Debug, Clone, Serialize)]
pub struct ClaimResult {
    /// The claim.
    pub claim: Claim,
    /// What was found.
    pub state: ClaimState,
    /// Whether it was not checked, and the user accepts that.
    pub waived: bool,
    /// What shows or refutes it, or else what would check it.
    pub evidence: String,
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

impl ClaimResult {
    /// Returns its state for a person.
    pub fn word(&self) -> &'static str {
        match self.state {
            ClaimState::Shown => "shown",
            ClaimState::Refuted => "refuted",
            ClaimState::NotChecked if self.waived => "waived",
            ClaimState::NotChecked => "not checked",
            ClaimState::NotApplicable => "not applicable",
        }
    }

    /// Returns the verdict that it stands for, unless it is waived.
    pub fn verdict(&self) -> Verdict {
        match self.state {
            ClaimState::Shown | ClaimState::NotApplicable => Verdict::Passed,
            ClaimState::Refuted => Verdict::Failed,
            ClaimState::NotChecked => Verdict::Inconclusive,
        }
    }

    /// Returns the warning for a claim that is neither checked nor waived.
    pub fn warning(&self) -> Option<String> {
        let is_open = self.state == ClaimState::NotChecked && !self.waived;
        is_open.then(|| format!("{} is not checked: {}", self.claim.name(), self.evidence))
    }
}

/// Returns a phrase such as "refuted: writes; not checked: starts, permissions".
pub(crate) fn in_words(claims: &[ClaimResult]) -> String {
    use ClaimState::{NotApplicable, NotChecked, Refuted};
    let kinds = [
        (Refuted, false),
        (NotChecked, false),
        (NotChecked, true),
        (NotApplicable, false),
    ];
    let groups = kinds.into_iter().filter_map(|kind| {
        let same = claims.iter().filter(|it| (it.state, it.waived) == kind);
        let word = same.clone().next()?.word();
        let names = Vec::from_iter(same.map(|it| it.claim.name()));
        Some(format!("{word}: {}", names.join(", ")))
    });
    match Vec::from_iter(groups).join("; ") {
        all if all.is_empty() && !claims.is_empty() => "every claim is shown".to_owned(),
        all => all,
    }
}
