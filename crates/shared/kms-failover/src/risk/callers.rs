//! Adds the replay of a Region's recent requests to its forecast.

use crate::{
    callers::{CallerFailure, CallerFix, CallerForecast, IssuerGap, RequestCounts},
    mend::Step,
    words::{counted, short_caller},
};
use kms_types::Region;
use serde::Serialize;
use std::collections::BTreeMap;

use crate::risk::forecast::{Finding, Forecast, Risk};

/// The JSON of a finding has them all.
const MAX_NAMED_CALLERS: usize = 3;

/// How far the recent requests of a Region were replayed.
#[derive(Debug, Default, Serialize)]
pub struct CallerCheck {
    /// Whether all requests were read and judged.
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
        replayed: CallerForecast,
        period: &str,
        check: CallerCheck,
    ) {
        self.callers = Some(CallerCheck {
            checked: replayed.counts.not_judged == 0 && check.gaps.is_empty(),
            requests: replayed.counts,
            not_judged: replayed.not_judged,
            ..check
        });
        self.set_planned_fixes(replayed.wanted);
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

    /// Takes the steps of each of [`Self::wanted`]. Keys whose fixes read alike share a finding.
    fn set_planned_fixes(&mut self, planned: Vec<Vec<Step>>) {
        let unplanned = Vec::from_iter(self.findings.extract_if(.., |it| !it.wanted.is_empty()));
        let wanted = unplanned
            .iter()
            .flat_map(|finding| finding.wanted.iter().map(move |it| (finding, it)));
        for ((finding, wanted), steps) in wanted.zip(planned) {
            let account = wanted.key.account.to_string();
            let fix = one_line(steps.iter(), &account);
            let fix = fix.replace(&wanted.key.key.to_string(), "KEY");
            if let Some(new) = self.finding(
                finding.kind,
                finding.precise_cause,
                finding.problem.clone(),
                fix,
            ) {
                new.keys.insert(wanted.key.key);
                new.fix_account = Some(account);
                new.access = steps.into_iter().find_map(|it| it.access);
            }
        }
        for finding in self.findings.iter_mut().filter(|it| it.keys.len() == 1) {
            let key = finding.keys.first().map(ToString::to_string);
            finding.fix = finding.fix.replace("KEY", &key.unwrap_or_default());
        }
    }
}

/// Returns the commands of some steps, and a comment with the rest.
fn one_line<'a>(steps: impl Iterator<Item = &'a Step> + Clone, account: &str) -> String {
    let commands = Vec::from_iter(
        steps
            .clone()
            .flat_map(|it| &it.commands)
            .map(String::as_str),
    );
    let place = (!commands.is_empty()).then(|| format!("In account {account}."));
    let manual = steps.filter_map(|it| Some(format!("{} {}", it.summary, it.by_hand.as_ref()?)));
    let remark = Vec::from_iter(place.into_iter().chain(manual)).join(" ");
    // A name from a policy must not end the comment.
    let line = format!(
        "{} # {}",
        commands.join(" && "),
        remark.replace(char::is_control, " ")
    );
    // The word stands for a key's id in a fix. The shell reads the same text without it.
    line.trim_start().replace("KEY", "K''EY")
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
    let fix = one_line([&step].into_iter(), &account);
    let cause = first.map(|failure| failure.cause);
    Finding {
        keys: failures.iter().map(|failure| failure.key).collect(),
        may_undo_revocation: step.may_undo_revocation,
        access: step.access,
        fix_account: Some(account),
        callers: failures,
        ..Finding::new(Risk::CallersFail, cause, problem, fix)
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
