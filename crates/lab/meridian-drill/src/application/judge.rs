//! The verdict on the user's application and runbook, as a pure function of the recorded run.

#[cfg(test)]
mod claim_tests;
mod comeback;
mod commands;
mod dependencies;
mod proof;
mod readability;
#[cfg(test)]
mod recorded_tests;
pub(super) mod statement;
#[cfg(test)]
mod tests;

use kms_failover::outage::{
    FailureCause, MIN_HANG_MS, RequestBucket, RequestSource, UnmetRequest, is_named, loss_at,
};
use meridian_report::Verdict::{self, Failed, Inconclusive, Passed};
use serde::Serialize;
use std::{collections::BTreeSet, ops::Range};

use super::{
    data::DataReport,
    evidence::GatewayEvidence,
    hold::{HeldOutage, UserCommands, job_of},
    log::{ApplicationLog, CommandRun},
    recovery::{FaultRecovery, RecoveryState, recoveries, without_stalls},
};
use crate::{
    definition::{ApplicationPlan, Claim, Targets, Time},
    stalls::Stall,
    timeline::FaultWindow,
};
use statement::{CauseFound, CheckKind, SkippedTarget, Statement, diagnose};

const MAX_FINDINGS: usize = 10;

/// Everything that the verdict depends on.
pub struct RecordedRun<'a> {
    /// The application's commands, and what the user wants shown.
    pub plan: &'a ApplicationPlan,
    /// The application's probes and restarts.
    pub application: Option<&'a ApplicationLog>,
    /// The requests and ciphertexts, or why the drill could not see them.
    pub evidence: Result<&'a GatewayEvidence, &'a str>,
    /// Every fault.
    pub faults: &'a [FaultWindow],
    /// The stalls of the machine.
    pub stalls: &'a [Stall],
    /// The drill's targets.
    pub targets: &'a Targets,
    /// Whether the drill plays by AWS's rules.
    pub aws_rules: bool,
    /// Whether it runs on a deployment, where it sees no requests.
    pub is_on_deployment: bool,
    /// Whether a command has promoted a key of a lost Region, or tried to.
    pub has_promoted: bool,
    /// Whether `--quick` or `--duration` has shortened a fault.
    pub is_shortened: bool,
    /// The end of the recording.
    pub end_ms: u64,
}

/// The result, without any wording.
#[derive(Debug, Default)]
pub struct Judgement {
    /// They decide the drill's verdict.
    pub(super) checks: Vec<(CheckKind, Verdict, Statement)>,
    /// What the headline begins with.
    pub(super) problems: Vec<Statement>,
    /// Problems that no check covers.
    pub(super) warnings: Vec<Statement>,
    pub(super) skipped: Vec<SkippedTarget>,
    pub(super) claims: Vec<JudgedClaim>,
    /// What refutes a claim, or keeps it from being shown.
    objections: Vec<(Claim, Verdict, Statement)>,
    pub(super) findings: Vec<CauseFound>,
    pub(super) identities: Vec<String>,
    pub(super) services: BTreeSet<String>,
    pub(super) latency: Option<ProbeLatency>,
    pub(super) is_on_deployment: bool,
    /// The requests of other programs.
    pub(super) ignored_requests: u64,
    pub(super) requests: Vec<RequestBucket>,
    pub(super) recovery: Vec<FaultRecovery>,
    pub(super) data: Vec<DataReport>,
    pub(super) unmet: Vec<UnmetRequest>,
    /// Whether the application's RTO says nothing, because it served again only after a fault.
    pub is_rto_unearned: bool,
}

#[derive(Debug)]
pub(super) struct JudgedClaim {
    pub(super) claim: Claim,
    pub(super) state: ClaimState,
    pub(super) is_waived: bool,
    pub(super) evidence: Statement,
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

impl ClaimState {
    /// Returns the verdict that it stands for, unless the claim is waived.
    pub fn verdict(self) -> Verdict {
        match self {
            Self::Shown | Self::NotApplicable => Passed,
            Self::Refuted => Failed,
            Self::NotChecked => Inconclusive,
        }
    }
}

/// The median time of a successful probe.
#[derive(Debug, Clone, Copy, Serialize)]
pub struct ProbeLatency {
    /// Before the first fault.
    pub before_ms: u64,
    /// In the steady fault in which it was longest.
    pub during_ms: u64,
}

/// Judges a run that has reached its final checks.
pub fn judge(run: &RecordedRun<'_>) -> Judgement {
    let mut judgement = Judgement::default();
    if let Some(application) = run.application {
        let data = run.evidence.map(|it| it.data.reports(&it.losses));
        judgement.data = data.unwrap_or_default();
        judgement.judge_recovery(run, application);
        judgement.judge_commands(run, application);
    }
    if let Ok(evidence) = run.evidence {
        judgement.judge_requests(run, evidence);
        for word in &run.plan.read_once {
            let mut own = evidence.requests.of(RequestSource::Application);
            if !own.any(|it| is_named(job_of(it).name(), word)) {
                let unknown = Statement::UnknownReadOnce(word.clone());
                judgement.warnings.push(unknown);
            }
        }
    }
    match run.application {
        Some(application) => {
            judgement.judge_data(run);
            judgement.judge_return(run, application);
            judgement.judge_claims(run, application);
            judgement.judge_end(run, application);
        }
        None => judgement.judge_absence(run),
    }
    judgement
}

impl RecordedRun<'_> {
    /// Returns what an in-process test needs to judge the run again.
    pub fn to_json(&self) -> serde_json::Value {
        let plan = self.plan;
        serde_json::json!({
            "plan": {
                "probe": plan.probe, "probe-command": plan.probe_command, "command": plan.command,
                "check": plan.check, "restart": plan.restart, "failover": plan.failover,
            },
            "application": self.application,
            "samples": self.application.map(|it| &it.all_samples),
            "evidence": self.evidence.ok(),
            "faults": self.faults,
            "stalls": self.stalls,
            "end_ms": self.end_ms,
        })
    }

    /// Returns the runs of the check, except a success that came after its fault had ended.
    fn checks(&self) -> impl Iterator<Item = &CommandRun> {
        let all = self.application.into_iter().flat_map(|it| &it.checks);
        all.filter(|check| {
            let mut active = self
                .faults
                .iter()
                .filter(|it| it.is_active_at(check.from_ms));
            check.error.is_some() || active.all(|it| it.to_ms.is_none_or(|ms| ms >= check.to_ms))
        })
    }

    /// Whether a claim that is not checked makes the drill inconclusive.
    fn needs_proof(&self) -> bool {
        let may_have_lost_region = match self.evidence {
            Ok(evidence) => !evidence.losses.is_empty(),
            Err(_) => !self.is_on_deployment,
        };
        self.plan.prove || self.aws_rules || may_have_lost_region
    }

    /// Absent if no Region was lost.
    fn held_outage(&self) -> Option<HeldOutage<'_>> {
        let evidence = self.evidence.ok().filter(|it| !it.losses.is_empty())?;
        let ApplicationLog {
            restarts,
            checks,
            all_samples,
            failover,
            ..
        } = self.application?;
        let commands = UserCommands {
            probes: if self.plan.has_probe() {
                all_samples
            } else {
                &[]
            },
            restarts,
            checks,
            failover: failover.as_ref(),
            read_once: &self.plan.read_once,
        };
        Some(HeldOutage::new(
            evidence,
            self.faults,
            commands,
            self.end_ms,
        ))
    }

    /// Whether the user accepts that the data of the key with these names is unreadable.
    fn accepts(&self, names: &BTreeSet<String>) -> bool {
        let mut accepted = self.plan.accept_unreadable.iter();
        accepted.any(|it| names.iter().any(|name| is_named(name, it)))
    }

    fn rto_ms(&self) -> Option<u64> {
        self.targets.app_rto.map(Time::as_ms)
    }

    /// Whether the application's own requests show that it would have failed on any machine: it
    /// had most of the time, and each one went to a lost Region or was refused.
    fn had_no_way_out(&self, period: Range<u64>) -> bool {
        let Ok(evidence) = self.evidence else {
            return false;
        };
        let lost_ms: u64 = self
            .stalls
            .iter()
            .map(|it| it.lost_between(period.start, period.end))
            .sum();
        let requests = evidence.requests.of(RequestSource::Application);
        let mut requests = requests.filter(|it| period.contains(&it.at_ms)).peekable();
        lost_ms * 4 < (period.end - period.start) * 3
            && requests.peek().is_some()
            && requests.all(|it| {
                let loss = loss_at(&evidence.losses, it.at_ms);
                !it.has_succeeded()
                    && (!it.has_failed()
                        || loss.is_some_and(|loss| loss.lost.contains(&it.target.region)))
            })
    }
}

impl Judgement {
    fn judge_recovery(&mut self, run: &RecordedRun<'_>, application: &ApplicationLog) {
        let rto_ms = run.rto_ms();
        let samples = &application.samples;
        // What follows a failed restart is judged and explained with that.
        let failed_restart = application.restarts.iter().find(|it| it.error.is_some());
        let end_ms = failed_restart.map_or(run.end_ms, |it| it.from_ms);
        self.recovery = recoveries(samples, run.faults, end_ms);
        let at_best = recoveries(&without_stalls(samples, run.stalls), run.faults, end_ms);
        let verdict_of =
            |all: &[FaultRecovery]| Verdict::overall(all.iter().map(|it| it.verdict(rto_ms)));
        let mut verdict = verdict_of(&self.recovery);
        // Of several failures, the later ones often follow from the first.
        let worst = self
            .recovery
            .iter()
            .rev()
            .filter(|it| it.verdict(rto_ms) == verdict);
        let worst = worst
            .max_by_key(|it| match verdict {
                Passed => it.took_ms,
                Inconclusive => u64::from(it.took_ms > 0),
                Failed => 0,
            })
            .cloned();
        let mut statement = match &worst {
            None => Statement::NoFault,
            Some(_) if verdict == Passed && !run.plan.has_probe() => {
                Statement::SomeRequestsSucceeded
            }
            Some(it) if it.state == RecoveryState::Unaffected => Statement::KeptServing,
            Some(it) if verdict == Passed => Statement::RecoveredWithin { ms: it.took_ms },
            Some(it) => Statement::DuringFault(it.clone()),
        };
        let is_certain = worst
            .as_ref()
            .is_some_and(|it| run.had_no_way_out(it.from_ms..it.to_ms));
        let is_excused = verdict_of(&at_best) < verdict && !is_certain;
        if is_excused {
            verdict = Inconclusive;
            statement = Statement::MachineTooSlow(statement.into());
        } else if verdict == Inconclusive
            && worst.is_some()
            && run.targets.app_recovery == Some(true)
        {
            statement = Statement::NeedsLongerFault(statement.into());
        }
        let is_refuted = verdict == Failed && (rto_ms.is_some() || !run.is_shortened);
        if is_refuted {
            self.object(Claim::Serving, Failed, &statement);
        } else if run.is_shortened {
            self.object(Claim::Serving, Inconclusive, &Statement::Shortened);
        } else if verdict == Inconclusive && worst.is_some() {
            self.object(Claim::Serving, Inconclusive, &statement);
        }
        let mut is_required = run.targets.app_recovery == Some(true);
        if failed_restart.is_some() && verdict != Failed {
            let skipped = is_required.then_some(SkippedTarget::RecoveryAfterFailedRestart);
            return self.skipped.extend(skipped);
        }
        if is_required && run.is_shortened && (verdict != Failed || rto_ms.is_none()) {
            self.skipped.push(SkippedTarget::RecoveryInShortenedDrill);
            is_required = false;
        }
        // Shortened faults are often over before a probe is.
        let is_telling =
            |it: &FaultRecovery| !run.is_shortened || it.state != RecoveryState::Unobserved;
        if is_required || !is_refuted && worst.as_ref().is_some_and(is_telling) {
            self.conclude(
                is_required.then_some(CheckKind::RecoveryTarget),
                verdict,
                statement,
            );
        }
        let has_too_many = run
            .targets
            .app_errors
            .is_some_and(|limit| application.errors > limit);
        let is_too_slow =
            rto_ms.is_some_and(|limit| application.rto_ms.is_none_or(|ms| ms > limit));
        if verdict == Passed && (has_too_many || is_too_slow) {
            self.problems.push(Statement::MissedTarget {
                errors: application.errors,
                probes: application.probes,
                rto_ms: application.rto_ms,
            });
        }
        let is_bad = |it: &FaultRecovery| {
            verdict == Failed
                || it.state == RecoveryState::Down
                || it.state == RecoveryState::Waiting && it.took_ms >= MIN_HANG_MS
                || it.relapses > 0 && verdict != Passed
                || has_too_many
                || is_too_slow
        };
        let worst = worst.filter(|it| !is_excused && it.took_ms > 0 && is_bad(it));
        // Each steady fault that it failed may have a cause of its own. Flapping adds none to them.
        let is_own_failure = |it: &FaultRecovery| {
            at_best
                .iter()
                .any(|best| best.to_ms == it.to_ms && best.verdict(rto_ms) == Failed)
                || run.had_no_way_out(it.from_ms..it.to_ms)
        };
        let recovery = self.recovery.clone();
        let others = recovery
            .iter()
            .filter(|it| it.is_steady && it.verdict(rto_ms) == Failed && is_own_failure(it));
        let others =
            others.filter(|it| worst.as_ref().is_some_and(|worst| worst.to_ms != it.to_ms));
        for it in worst.iter().chain(others) {
            self.explain(run, application, it.from_ms..it.to_ms, it.relapses > 0);
        }
        let mut exits = application
            .restarts
            .iter()
            .filter_map(|it| it.had_ended.as_ref());
        if let Some(how) = exits.next().or(application.ended.as_ref()) {
            self.add_cause(FailureCause::Crash, Statement::Ended(how.clone()));
        }
    }

    /// Adds the checks that hold whatever the targets are, and sums up.
    fn judge_end(&mut self, run: &RecordedRun<'_>, application: &ApplicationLog) {
        let of = |holds| if holds { Passed } else { Failed };
        let ApplicationLog { errors, probes, .. } = *application;
        let end = application.ended.clone();
        let works = of(application.rto_ms.is_some() && end.is_none());
        let end = end.map_or(Statement::FailedProbes { errors, probes }, Statement::Ended);
        self.checks.push((CheckKind::WorksInTheEnd, works, end));
        // Otherwise an application that uses another endpoint would pass every drill.
        self.checks.extend(application.kms_calls.map(|calls| {
            (
                CheckKind::UsesCluster,
                of(calls > 0),
                Statement::KmsRequests(calls),
            )
        }));
        self.is_rto_unearned = run.targets.app_recovery == Some(true)
            && (self.recovery.iter().any(FaultRecovery::needed_fault_to_end)
                || application.restarts.iter().any(|it| it.error.is_some()));
        self.latency = self.probe_latency(run, application);
        if let Ok(evidence) = run.evidence {
            let own = evidence.requests.of(RequestSource::Application);
            self.services = own.map(|it| it.target.service.clone()).collect();
        }
        self.is_on_deployment = run.is_on_deployment;
    }

    fn judge_absence(&mut self, run: &RecordedRun<'_>) {
        let Targets {
            app_rto,
            app_errors,
            app_unreadable,
            ..
        } = run.targets;
        if app_rto.is_some() || app_unreadable.or(*app_errors).is_some() {
            self.skipped.push(SkippedTarget::RecoveryWithoutApplication);
        }
    }

    fn probe_latency(
        &self,
        run: &RecordedRun<'_>,
        application: &ApplicationLog,
    ) -> Option<ProbeLatency> {
        let median = |period: Range<u64>| {
            let good = application.samples.iter().filter(|it| {
                let mut restarts = application.restarts.iter();
                it.error.is_none()
                    && period.contains(&it.from_ms)
                    && period.contains(&it.to_ms)
                    && restarts.all(|restart| restart.to_ms != it.from_ms)
            });
            let mut times = Vec::from_iter(good.map(|it| it.to_ms - it.from_ms));
            times.sort_unstable();
            times.get(times.len() / 2).copied()
        };
        let steady = self
            .recovery
            .iter()
            .filter(|it| it.is_steady && run.plan.has_probe());
        Some(ProbeLatency {
            before_ms: median(0..run.faults.first()?.from_ms)?,
            during_ms: steady.filter_map(|it| median(it.from_ms..it.to_ms)).max()?,
        })
    }

    /// Whether the user's own tests succeeded throughout, so that the application may have a way
    /// that the drill cannot see, such as an offline key.
    fn has_own_way(&self, run: &RecordedRun<'_>) -> bool {
        run.plan.has_probe()
            && self
                .recovery
                .iter()
                .all(|it| it.verdict(run.rto_ms()) != Failed && !it.needed_fault_to_end())
            && run
                .application
                .is_some_and(|it| it.restarts.iter().all(|start| start.error.is_none()))
            && run.checks().next().is_some()
            && run.checks().all(|it| it.error.is_none())
    }

    /// Notes what refutes a claim (`Failed`), or keeps it from being shown (`Inconclusive`).
    fn object(&mut self, claim: Claim, verdict: Verdict, statement: &Statement) {
        if verdict != Passed {
            self.objections.push((claim, verdict, statement.clone()));
        }
    }

    /// Keeps a claim from being shown, and warns even if it is waived.
    fn doubt(&mut self, claim: Claim, statement: Statement) {
        self.object(claim, Inconclusive, &statement);
        self.warnings.push(statement);
    }

    /// States a result. Without a check, a bad one is only a warning.
    fn conclude(&mut self, check: Option<CheckKind>, verdict: Verdict, statement: Statement) {
        self.checks
            .extend(check.map(|kind| (kind, verdict, statement.clone())));
        match check {
            _ if verdict == Passed => {}
            Some(_) => self.problems.push(statement),
            None => self.warnings.push(statement),
        }
    }

    fn explain(
        &mut self,
        run: &RecordedRun<'_>,
        application: &ApplicationLog,
        period: Range<u64>,
        has_relapsed: bool,
    ) {
        let probes = application
            .samples
            .iter()
            .filter(|it| period.contains(&it.from_ms));
        // Without a probe, a sample only shows for how long no request succeeded.
        let wait_ms = probes
            .clone()
            .filter(|_| run.plan.has_probe())
            .map(|it| it.to_ms.min(period.end) - it.from_ms)
            .max();
        let found = run.evidence.map(|it| {
            diagnose(
                it,
                RequestSource::Application,
                period.clone(),
                has_relapsed,
                wait_ms.unwrap_or(0),
            )
        });
        let found = found.unwrap_or_default();
        if found.is_empty() && self.findings.is_empty() {
            let seen = Statement::Unexplained {
                error: probes.filter_map(|it| it.error.clone()).next(),
                unseen_because: run.evidence.err().map(str::to_owned),
            };
            self.add_cause(FailureCause::Unexplained, seen);
        }
        found.into_iter().for_each(|it| self.add_finding(it));
    }

    fn add_cause(&mut self, cause: FailureCause, seen: Statement) {
        self.add_finding(CauseFound::new(cause, seen));
    }

    fn add_finding(&mut self, finding: CauseFound) {
        if self.findings.len() < MAX_FINDINGS
            && !self.findings.iter().any(|it| it.is_same(&finding))
        {
            self.findings.push(finding);
        }
    }
}
