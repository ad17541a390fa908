//! The sentences and numbers that every form of a report shares.

use kms_failover::{
    account::{Account, IamName},
    traffic::Sources,
};
use std::collections::BTreeSet;

pub(crate) use kms_failover::words::{counted, number};

use super::{Callers, Conclusion, Finding, Report, Totals};
use crate::twin_file::Twin;

/// What no replay of the recorded calls can show.
pub(super) const NOT_REPLAYED: &str = "Never checked: whether callers can get credentials in the \
                                       failover Region, and whether IAM's changes have reached it.";

/// The first sentence counts the causes that it takes to explain this share of the calls.
const MOST_OF: f64 = 0.95;
const NAMED_CALLERS: usize = 3;
const NAMED_SOURCES: usize = 10;

pub(super) fn sentence(report: &Report<'_>, account: &Account) -> String {
    let Report {
        lost, to, totals, ..
    } = report;
    let found = match (totals.stop, totals.survive) {
        (0, 0) => "no successful call was judged".to_owned(),
        (0, survive) if report.verdict == Conclusion::Inconclusive => {
            format!("{} would succeed in {to}", counted(survive, "judged call"))
        }
        (0, survive) => format!(
            "no failures found; {} would succeed in {to}",
            counted(survive, "call")
        ),
        _ => format!("{}; {}", who_stops(report, account), main_causes(report)),
    };
    let mut clauses = Vec::new();
    if report.verdict == Conclusion::Inconclusive {
        clauses.push("inconclusive".to_owned());
    }
    if let calls @ 1.. = report.unjudged_calls() {
        clauses.push(format!(
            "{} of {} could not be judged",
            number(calls),
            counted(totals.recorded, "call")
        ));
    }
    if let skipped @ 1.. = report.sources.skipped {
        clauses.push(format!(
            "{} of {} could not be read",
            number(skipped),
            counted(report.sources.total, "source")
        ));
    }
    clauses.extend(report.unchecked.iter().map(|check| check.problem().into()));
    clauses.push(found);
    format!("Lose {lost}: {}.", clauses.join("; "))
}

/// One line for each skipped source, each reason not to judge calls, and each check not made.
pub(super) fn unjudged(report: &Report<'_>) -> Vec<String> {
    let calls = report.not_judged.iter().map(|(reason, callers)| {
        let calls = counted(callers.calls, "call");
        match callers.principals.is_empty() {
            true => format!("Not judged, {calls}: {reason}."),
            false => format!(
                "Not judged, {calls}: {reason} ({}).",
                report.some_of(callers)
            ),
        }
    });
    let checks = report
        .unchecked
        .iter()
        .map(|check| format!("Not checked: {}. {}", check.problem(), check.advice()));
    skipped(report.sources)
        .into_iter()
        .chain(calls)
        .chain(checks)
        .collect()
}

pub(crate) fn skipped(sources: &Sources) -> Vec<String> {
    let named = sources.reasons.iter().take(NAMED_SOURCES);
    let mut lines: Vec<String> = named
        .map(|(name, reason)| format!("Skipped {name}: {reason}.").replace(char::is_control, " "))
        .collect();
    if let more @ 1.. = sources.skipped.saturating_sub(lines.len() as u64) {
        lines.push(format!(
            "Skipped {} more; see the JSON output.",
            number(more)
        ));
    }
    lines
}

/// One line for each kind of record that cannot affect the verdict.
pub(super) fn left_aside(report: &Report<'_>) -> Vec<String> {
    let describes = (
        "DescribeKey by callers that never use the key",
        report.totals.only_describe,
    );
    let kinds = report
        .left_aside
        .iter()
        .map(|(what, count)| (what.as_str(), *count));
    kinds
        .chain([describes])
        .filter(|(_, count)| *count > 0)
        .map(|(what, count)| format!("Not relevant: {what} ({}).", number(count)))
        .collect()
}

fn who_stops(report: &Report<'_>, account: &Account) -> String {
    let principals = report
        .causes
        .iter()
        .flat_map(|finding| finding.callers.principals.keys().copied());
    let is_own_role =
        |arn: &&str| IamName::of(arn).kind == "role" && account.identities.contains_key(*arn);
    let (roles, others): (BTreeSet<&str>, BTreeSet<&str>) = principals.partition(is_own_role);
    let all = counted(account.role_count() as u64, "role");
    match (roles.len(), others.len() as u64) {
        (0, others) => format!("{} would fail", counted(others, "caller")),
        (roles, 0) => format!("{roles} of {all} would fail"),
        (roles, others) => format!(
            "{roles} of {all} and {} would fail",
            counted(others, "other caller")
        ),
    }
}

fn main_causes(report: &Report<'_>) -> String {
    let stop = report.totals.stop;
    let mut causes = BTreeSet::new();
    let mut explained = 0;
    for finding in &report.causes {
        causes.insert(finding.cause);
        // A call is explained once all its causes are.
        let calls = report
            .calls
            .iter()
            .filter(|call| call.error.is_some() && call.causes.is_subset(&causes));
        explained = calls.map(|call| call.count).fold(0, u64::saturating_add);
        if explained as f64 >= stop as f64 * MOST_OF {
            break;
        }
    }
    let verb = if causes.len() == 1 {
        "explains"
    } else {
        "explain"
    };
    format!(
        "{} {verb} {} of the {} that would fail",
        counted(causes.len() as u64, "cause"),
        percent(explained, stop),
        counted(stop, "call")
    )
}

pub(super) fn fidelity(report: &Report<'_>) -> String {
    let Totals {
        recorded,
        reproduced,
        contradicted,
        ..
    } = report.totals;
    let caveat = match report.sources.skipped {
        0 => "",
        _ => " This excludes the calls in skipped sources.",
    };
    format!(
        "Replay fidelity: with {} available, the twin matches the recorded result for {} of {} \
         ({}); {} differed, and {} could not be replayed.{caveat}",
        report.lost,
        number(reproduced),
        counted(recorded, "call"),
        percent(reproduced, recorded),
        number(contradicted),
        number(
            recorded
                .saturating_sub(reproduced)
                .saturating_sub(contradicted)
        ),
    )
}

pub(super) fn gaps(twin: &Twin, days: f64) -> Vec<String> {
    let of_records = [
        (
            twin.traffic.is_sample,
            "The records are a sample: counts and peaks are too low, and rare calls are missing.",
        ),
        (
            twin.traffic.peaks.is_empty(),
            "The records contain no peak request rates to compare with quotas.",
        ),
        (
            twin.traffic.undated > 0,
            "Some times could not be read, so daily counts and peaks are unreliable; export times \
             in the form 2026-01-31T10:00:00Z.",
        ),
        (
            days < 0.9 && twin.traffic.undated == 0,
            "The records cover less than a day; daily counts are not extrapolated.",
        ),
    ];
    let of_records = of_records
        .into_iter()
        .filter(|(holds, _)| *holds)
        .map(|(_, gap)| gap.to_owned());
    twin.account
        .gaps
        .iter()
        .cloned()
        .chain(of_records)
        .collect()
}

impl Report<'_> {
    /// Without what all of the account's own have in common.
    pub(super) fn short<'p>(&self, principal: &'p str) -> &'p str {
        kms_failover::words::short_caller(principal, &self.account.to_string())
    }

    pub(super) fn some_of(&self, callers: &Callers<'_>) -> String {
        let all = callers.heaviest();
        let named: Vec<&str> = all
            .iter()
            .take(NAMED_CALLERS)
            .map(|(principal, _)| self.short(principal))
            .collect();
        match all.len() - named.len() {
            0 => named.join(", "),
            more => format!("{} and {more} more", named.join(", ")),
        }
    }
}

impl Finding<'_> {
    pub(super) fn when(&self) -> &'static str {
        match self.can_be_mended_after_loss {
            true => "possible during an outage",
            false => "needed before an outage",
        }
    }

    pub(super) fn seen(&self) -> String {
        Vec::from_iter(self.errors.iter().copied()).join(", ")
    }
}

/// Rounded down: 100 % means all.
fn percent(part: u64, whole: u64) -> String {
    format!(
        "{} %",
        (part as f64 * 1_000.0 / whole.max(1) as f64).floor() / 10.0
    )
}
