//! Puts a judgement into words. Nothing here decides a verdict, a claim or a cause.

mod sentences;

use kms_failover::outage::{RequestBucket, UnmetRequest};
use kms_os::table::escape_text;
use meridian_report::Verdict::{self, Passed};
use serde::Serialize;
use std::collections::BTreeSet;

use super::{
    data::DataReport,
    judge::{
        ClaimState, Judgement, ProbeLatency,
        statement::{CheckKind, SkippedTarget, Statement},
    },
    log::ApplicationLog,
    recovery::{FaultRecovery, RecoveryState},
};
use crate::{
    checks::Check,
    definition::Claim,
    targets::SHORTENED,
    wording::{counted, time},
};

/// Begins the line of the summary that stands for the table of claims.
pub(crate) const CLAIMS_SUMMARY: &str = "Of the claims about your application, ";

/// How the application fared.
#[derive(Debug, Clone, Default, Serialize)]
pub struct ApplicationReport {
    /// What the drill saw.
    #[serde(flatten)]
    pub log: ApplicationLog,
    /// What it makes of that.
    #[serde(flatten)]
    pub judged: RenderedJudgement,
}

/// A judgement as a report shows it.
#[derive(Debug, Clone, Default, Serialize)]
pub struct RenderedJudgement {
    /// The verdict as the headline states it: one sentence per line.
    pub summary: String,
    /// What the drill has shown, refuted or not checked.
    pub claims: Vec<ClaimResult>,
    /// The ARNs of the callers of the application's successful KMS requests.
    pub identities: Vec<String>,
    /// The causes of its failures, with their fixes.
    pub findings: Vec<Finding>,
    /// How it fared during each fault.
    pub recovery: Vec<FaultRecovery>,
    /// Its data without each lost Region.
    pub data: Vec<DataReport>,
    /// How long its probes took.
    pub latency: Option<ProbeLatency>,
    /// The services that it has called.
    pub services: BTreeSet<String>,
    /// Its requests over time.
    pub requests: Vec<RequestBucket>,
    /// They decide the drill's verdict, and the report lists them with its own.
    #[serde(skip)]
    pub checks: Vec<Check>,
    /// Problems that no check covers.
    #[serde(skip)]
    pub warnings: Vec<String>,
    /// The targets that were not judged, each with the reason.
    #[serde(skip)]
    pub not_judged: Vec<(String, &'static str)>,
    /// What needed a lost Region.
    #[serde(skip)]
    pub unmet: Vec<UnmetRequest>,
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

/// The cause of a failure, and its usual fix.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Finding {
    /// A stable name, such as `no-failover`.
    pub cause: &'static str,
    /// What the drill saw.
    pub detail: String,
    /// What to do.
    pub fix: &'static str,
}

/// Words a judgement.
pub fn render(judgement: Judgement) -> RenderedJudgement {
    let claims = Vec::from_iter(judgement.claims.iter().map(|it| ClaimResult {
        claim: it.claim,
        state: it.state,
        waived: it.is_waived,
        evidence: words(&it.evidence),
    }));
    let findings = Vec::from_iter(judgement.findings.iter().map(|it| Finding {
        cause: it.cause.name(),
        detail: words(&it.seen),
        fix: it.cause.fix(),
    }));
    let checks = judgement
        .checks
        .iter()
        .map(|(kind, verdict, statement)| Check {
            outcome: *verdict,
            ..Check::new(check_name(*kind), *verdict == Passed, words(statement))
        });
    // Without an application, the causes are those of the runbook, and have no place of their own.
    let advice = findings.iter().filter(|_| claims.is_empty());
    let advice = advice.map(|it| format!("{}. {}", it.detail, it.fix));
    let skipped = judgement.skipped.iter().map(|it| match it {
        SkippedTarget::RecoveryAfterFailedRestart => ("app recovery", "the restart failed"),
        SkippedTarget::RecoveryInShortenedDrill => ("app recovery", SHORTENED),
        SkippedTarget::RecoveryWithoutApplication => ("app recovery", "there is no application"),
        SkippedTarget::DataInOtherServices => {
            ("app unreadable", "other AWS services hold some of the data")
        }
    });
    RenderedJudgement {
        summary: summary(&judgement, &claims),
        checks: checks.collect(),
        warnings: judgement.warnings.iter().map(words).chain(advice).collect(),
        not_judged: skipped.map(|(name, why)| (name.to_owned(), why)).collect(),
        claims,
        findings,
        identities: judgement.identities,
        recovery: judgement.recovery,
        data: judgement.data,
        latency: judgement.latency,
        services: judgement.services,
        requests: judgement.requests,
        unmet: judgement.unmet,
    }
}

fn words(statement: &Statement) -> String {
    escape_text(sentences::sentence(statement).trim_end_matches('.'))
}

fn check_name(kind: CheckKind) -> String {
    let name = match kind {
        CheckKind::RecoveryTarget => "target: app recovery",
        CheckKind::UnreadableTarget => "target: app unreadable",
        CheckKind::FailoverCommand => "the failover command succeeds",
        CheckKind::Restart => "the application restarts",
        CheckKind::UserCheck => "the check succeeds",
        CheckKind::UsesLostRegion => "the application uses the lost Region",
        CheckKind::NoPromotion => "the runbook promotes no key",
        CheckKind::NoDependency => "no request depends on a lost Region",
        CheckKind::Claim(claim) => return format!("claim: {}", claim.name()),
        CheckKind::WorksInTheEnd => "the application works in the end",
        CheckKind::UsesCluster => "the application uses this cluster",
    };
    name.to_owned()
}

fn summary(judgement: &Judgement, claims: &[ClaimResult]) -> String {
    let mut lines = Vec::from_iter(judgement.problems.iter().map(words));
    let warnings = judgement.warnings.iter();
    lines.extend(warnings.map(|it| format!("WARNING: {}", words(it))));
    if judgement.ignored_requests > 0 {
        let requests = counted(judgement.ignored_requests, "request");
        lines.push(format!("The drill ignored {requests} of other programs"));
    }
    lines.extend(judgement.latency.map(|it| {
        let [before, during] = [it.before_ms, it.during_ms].map(time);
        format!("A probe took {before} before the fault, and {during} during it")
    }));
    if !judgement.services.is_empty() {
        let names = Vec::from_iter(judgement.services.iter().map(|it| escape_text(it)));
        lines.push(format!("The drill saw it call {}", names.join(", ")));
    }
    if judgement.is_on_deployment {
        lines.push("On a deployment, the verdict covers only the probe and the check".to_owned());
    }
    lines.push(format!("{CLAIMS_SUMMARY}{}", claims_in_words(claims)));
    lines.join(".\n") + "."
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
        self.state.verdict()
    }

    /// Returns the warning for a claim that is neither checked nor waived.
    pub fn warning(&self) -> Option<String> {
        let is_open = self.state == ClaimState::NotChecked && !self.waived;
        is_open.then(|| format!("{} is not checked: {}", self.claim.name(), self.evidence))
    }
}

/// Returns a phrase such as "refuted: writes; not checked: starts, permissions".
pub(crate) fn claims_in_words(claims: &[ClaimResult]) -> String {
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

impl ApplicationReport {
    /// Whether it served again only because a fault ended.
    pub fn needed_fault_to_end(&self) -> bool {
        self.judged
            .recovery
            .iter()
            .any(FaultRecovery::needed_fault_to_end)
            || self.log.restarts.iter().any(|it| it.error.is_some())
    }

    /// Returns each fault and command: its time, what it was, and how the application fared.
    pub fn timeline(&self) -> Vec<(u64, &str, String)> {
        let faults = self.judged.recovery.iter().map(|it| {
            let words = match it.state {
                RecoveryState::Unaffected if self.log.has_no_probe => {
                    "some of its requests succeeded".to_owned()
                }
                _ => sentences::fared(it),
            };
            (it.from_ms, it.fault.as_str(), words)
        });
        let event = |what, good, from_ms: u64, to_ms: u64, error: &Option<String>| {
            let result = if error.is_some() { "failed" } else { good };
            (
                from_ms,
                what,
                format!("{result} after {}", time(to_ms - from_ms)),
            )
        };
        let back = self.log.returned.iter();
        let restarts = self.log.restarts.iter();
        let restarts = restarts.chain(back.clone().flat_map(|it| &it.restart));
        let restarts =
            restarts.map(|it| event("restart", "served", it.from_ms, it.to_ms, &it.error));
        let checks = self.log.checks.iter().chain(back.flat_map(|it| &it.check));
        let checks = checks.map(|it| ("check", it));
        let commands = checks.chain(self.log.failover.iter().map(|it| ("failover", it)));
        let commands =
            commands.map(|(what, it)| event(what, "succeeded", it.from_ms, it.to_ms, &it.error));
        let mut all = Vec::from_iter(faults.chain(restarts).chain(commands));
        all.sort();
        all
    }
}
