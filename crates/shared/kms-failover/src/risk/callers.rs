//! Adds the replay of a Region's recent requests to its forecast.

use crate::{
    callers::{CallerFailure, CallerFix, CallerForecast, IssuerGap, RequestCounts},
    words::{counted, short_caller},
};
use kms_types::Region;
use serde::Serialize;
use std::collections::{BTreeMap, BTreeSet};

use crate::risk::forecast::{Finding, Forecast, Risk};

/// The JSON of a finding has them all.
const MAX_NAMED_CALLERS: usize = 3;

/// How far the recent requests of a Region were replayed.
#[derive(Debug, Default, Serialize)]
pub struct CallerCheck {
    /// Whether there were requests, and all were read and judged.
    pub checked: bool,
    /// The requests by their result.
    pub requests: RequestCounts,
    /// Their number by reason, and then by caller.
    pub not_judged: BTreeMap<String, BTreeMap<String, u64>>,
    /// Why requests may be missing.
    pub gaps: Vec<String>,
    /// The time of the oldest record, if the log begins within the period.
    pub log_begins: Option<String>,
}

impl Forecast {
    /// Adds the callers that would fail. `period` reads like "the last day".
    pub fn add_callers(
        &mut self,
        lost: &Region,
        mut replayed: CallerForecast,
        period: &str,
        mut check: CallerCheck,
    ) {
        let RequestCounts {
            survive,
            fail,
            not_judged,
            ..
        } = replayed.counts;
        if (survive, fail, not_judged) == (0, 0, 0) && check.gaps.is_empty() {
            check.gaps.push(format!(
                "the audit log has no use of a key in {period} that would still succeed"
            ));
        }
        self.callers = Some(CallerCheck {
            checked: not_judged == 0 && check.gaps.is_empty(),
            requests: replayed.counts,
            not_judged: replayed.not_judged,
            ..check
        });
        let replicating = self.findings.iter().filter(|it| is_replication(&it.fix));
        let replicated = BTreeSet::from_iter(replicating.flat_map(|it| it.keys.clone()));
        for CallerFix { step, failures, .. } in &mut replayed.fixes {
            // An earlier finding has the same fix, and a second ReplicateKey would fail.
            if let Some(command) = step.commands.first_mut().filter(|it| is_replication(it))
                && let Some(CallerFailure { key, region, .. }) =
                    failures.first().filter(|it| replicated.contains(&it.key))
            {
                *command = format!(
                    "aws kms describe-key --region {region} --key-id {key} >/dev/null 2>&1 || {command}"
                );
            }
        }
        self.findings.extend(
            replayed
                .issuers
                .iter()
                .map(|gap| issuer_finding(lost, gap, period)),
        );
        self.findings.extend(
            replayed
                .fixes
                .into_iter()
                .map(|fix| caller_finding(fix, period)),
        );
    }
}

fn is_replication(fix: &str) -> bool {
    fix.starts_with("aws kms replicate-key")
}

/// Names the first of `callers`, and counts the rest.
pub fn some_of(callers: impl ExactSizeIterator<Item = String>) -> String {
    let more = callers.len().saturating_sub(MAX_NAMED_CALLERS);
    let mut named = Vec::from_iter(callers.take(MAX_NAMED_CALLERS));
    named.extend((more > 0).then(|| format!("and {more} more")));
    named.join("; ")
}

fn caller_finding(fix: CallerFix, period: &str) -> Finding {
    let CallerFix {
        step,
        account,
        failures,
    } = fix;
    let named = |failure: &CallerFailure| {
        let requests = match failure.operation.as_str() {
            name @ ("Encrypt" | "Decrypt" | "Sign" | "GenerateDataKey") => {
                counted(failure.requests, name)
            }
            name => counted(failure.requests, &format!("{name} request")),
        };
        format!("{}, {requests}", short_caller(&failure.caller, &account))
    };
    let first = failures.first();
    let detail = first
        .map(|failure| failure.detail.as_str())
        .unwrap_or_default();
    let problem = format!(
        "{} in {period}: {detail}",
        some_of(failures.iter().map(named))
    );
    let remark = match (&step.by_hand, step.commands.is_empty()) {
        (Some(how), true) => format!("{} {how}", step.summary),
        (Some(how), false) => format!("In account {account}. {} {how}", step.summary),
        (None, _) => format!("In account {account}."),
    };
    // A name from a policy must not end the comment.
    let commands = format!(
        "{} # {}",
        step.commands.join(" && "),
        remark.replace(char::is_control, " ")
    );
    let cause = first.map(|failure| failure.cause);
    Finding {
        keys: failures.iter().map(|failure| failure.key).collect(),
        may_undo_revocation: step.may_undo_revocation,
        fix_account: Some(account),
        callers: failures,
        ..Finding::new(
            Risk::CallersFail,
            cause,
            problem,
            commands.trim_start().to_owned(),
        )
    }
}

fn issuer_finding(lost: &Region, gap: &IssuerGap, period: &str) -> Finding {
    let regions = Vec::from_iter(gap.missing_in.iter().map(Region::as_str)).join(", ");
    let mut problem = format!("tokens of {} are rejected in {regions}", gap.issuer);
    if !gap.failing.is_empty() {
        let named = gap
            .failing
            .iter()
            .map(|(role, count)| format!("{role}, {}", counted(*count, "request")));
        problem = format!("{} in {period}: {problem}", some_of(named));
    }
    let fix = format!(
        "copy its [[oidc_issuer]] entry from {lost} to each meridian.toml of {regions}, and restart"
    );
    Finding {
        fails: !gap.failing.is_empty(),
        may_undo_revocation: true,
        ..Finding::new(Risk::TokenIssuer, None, problem, fix)
    }
}
