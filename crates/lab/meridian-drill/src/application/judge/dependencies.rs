//! Judges what the application and the runbook asked of a lost Region.

use clap::ValueEnum;
use kms_failover::outage::{
    FailureCause, RegionLoss, RequestSource, UnmetRequest, loss_at, purpose,
};
use meridian_local::{call_fault::Outcome, fault::Fault, key_use::uses_key};
use meridian_report::Verdict::{self, Failed, Inconclusive, Passed};
use std::collections::{BTreeMap, BTreeSet};

use super::{
    Judgement, RecordedRun,
    statement::{
        CauseFound, CheckKind,
        Statement::{self, *},
        diagnose,
    },
};
use crate::{
    application::{
        evidence::GatewayEvidence,
        hold::Renewal,
        unmet::{claim_needing, extended_rto},
    },
    definition::Claim,
    recovery::LONG_MS,
    timeline::FaultWindow,
};

const WARM_UP_MS: u64 = 3_000;

impl Judgement {
    pub(super) fn judge_requests(&mut self, run: &RecordedRun<'_>, evidence: &GatewayEvidence) {
        let under_rules = |name| run.aws_rules.then_some(name);
        if run.application.is_some()
            && let Some(statement) = untested_outage(evidence)
        {
            self.doubt_all(&statement);
            self.conclude(
                under_rules(CheckKind::UsesLostRegion),
                Inconclusive,
                statement,
            );
        }
        if run.application.is_some()
            && let Some(fault) = run.faults.iter().find(|it| has_missed(it, evidence))
        {
            let statement = FaultNotMet(fault.what.clone());
            if evidence.losses.is_empty() {
                self.doubt_all(&statement);
            }
            self.conclude(None, Inconclusive, statement);
        }
        self.ignored_requests = evidence.requests.count(RequestSource::Other, |_| true);
        if run.aws_rules && run.has_promoted {
            self.conclude(Some(CheckKind::NoPromotion), Failed, Promotion);
            self.add_cause(FailureCause::Promotion, Promotion);
        }
        self.judge_unmet(run, evidence);
        if let Some(held) = run.held_outage()
            && let Renewal::Failed(request) = held.renewal(run.rto_ms())
        {
            let seen = RenewalFailed(request.target.clone().into());
            self.object(Claim::Permissions, Failed, &seen);
            self.add_finding(
                CauseFound::new(FailureCause::StsDependency, seen)
                    .about(request.target.key.clone()),
            );
        }
    }

    fn doubt_all(&mut self, statement: &Statement) {
        for claim in Claim::value_variants() {
            self.object(*claim, Inconclusive, statement);
        }
    }

    fn judge_unmet(&mut self, run: &RecordedRun<'_>, evidence: &GatewayEvidence) {
        let steady = evidence.steady_losses(run.faults, run.end_ms);
        let mut unmet = evidence
            .outages()
            .unmet(&steady, |loss| extended_rto(loss, run.rto_ms(), run.stalls));
        for request in unmet
            .iter_mut()
            .filter(|it| it.source == RequestSource::Application)
        {
            request.essential &= !is_needed_only_to_start(run, evidence, &steady, request);
        }
        // The report's list leaves out what a survivor refused.
        let was_lost = |it: &&UnmetRequest| {
            evidence
                .losses
                .iter()
                .any(|loss| loss.lost.contains(&it.target.region))
        };
        self.unmet = unmet.iter().filter(was_lost).cloned().collect();
        let has_own_way = self.has_own_way(run);
        let (essential, optional): (Vec<_>, Vec<_>) =
            unmet.into_iter().partition(|it| it.essential);
        let (bypassed, essential): (Vec<_>, Vec<_>) = essential
            .into_iter()
            .partition(|it| has_own_way && it.source == RequestSource::Application);
        // It might have failed over within its RTO, had the fault lasted.
        let is_undecided =
            Verdict::overall(self.recovery.iter().map(|it| it.verdict(run.rto_ms())))
                == Inconclusive
                && self.recovery.iter().any(|it| it.needed_fault_to_end())
                && essential
                    .iter()
                    .all(|it| it.source == RequestSource::Application)
                && !steady
                    .iter()
                    .flat_map(|it| evidence.waits(it, run.rto_ms(), run.stalls))
                    .any(|it| it.is_overdue);
        let verdict = if is_undecided { Inconclusive } else { Failed };
        let check = CheckKind::NoDependency;
        if !essential.is_empty() {
            let statement = self.object_to_unmet(&essential, verdict, Unmet);
            // Without a probe, its requests are the only evidence of its recovery.
            let is_required = run.aws_rules
                || !run.plan.has_probe()
                    && run.targets.app_recovery == Some(true)
                    && !run.is_shortened;
            if run.aws_rules || run.application.is_some() && self.findings.is_empty() {
                self.conclude(is_required.then_some(check), verdict, statement);
                self.explain_unmet(run, evidence, &steady, &essential);
            }
        } else if run.aws_rules && bypassed.is_empty() {
            // A runbook or an application may use a client that sends no app id.
            let mut unattributed = evidence.requests.of(RequestSource::Other);
            let is_doubtful = unattributed
                .any(|it| it.has_failed() && loss_at(&evidence.losses, it.at_ms).is_some());
            self.checks.push(match &evidence.gap {
                None if is_doubtful => (check, Inconclusive, UnknownProgramFailed),
                Some(gap) => (check, Inconclusive, RequestsMissed(gap.clone())),
                None => (check, Passed, AllRequestsMet),
            });
        }
        for (operation, pair) in evidence.contexts.doubts(&by_kind(run, &steady)) {
            let statement = ContextStuck {
                operation: operation.clone(),
                pair: pair.cloned(),
            };
            let claim = if operation == "Decrypt" {
                Claim::EarlierData
            } else {
                Claim::Writes
            };
            self.object(claim, Inconclusive, &statement);
            if essential.is_empty() && bypassed.is_empty() && self.findings.is_empty() {
                self.conclude(None, Inconclusive, statement);
            }
        }
        if !bypassed.is_empty() {
            let statement = self.object_to_unmet(&bypassed, Inconclusive, Bypassed);
            self.conclude(None, Inconclusive, statement);
        }
        if !optional.is_empty() {
            let statement =
                self.object_to_unmet(&optional, Inconclusive, |it| MayNotMatter(Unmet(it).into()));
            if run.aws_rules {
                self.conclude(None, Failed, statement);
            }
        }
    }

    /// Holds the requests against the claims that need them, and returns a statement about all.
    fn object_to_unmet(
        &mut self,
        requests: &[UnmetRequest],
        verdict: Verdict,
        state: fn(Vec<UnmetRequest>) -> Statement,
    ) -> Statement {
        for claim in BTreeSet::from_iter(requests.iter().filter_map(claim_needing)) {
            let own = requests
                .iter()
                .filter(|it| claim_needing(it) == Some(claim));
            self.object(claim, verdict, &state(own.cloned().collect()));
        }
        state(requests.to_vec())
    }

    fn explain_unmet(
        &mut self,
        run: &RecordedRun<'_>,
        evidence: &GatewayEvidence,
        steady: &[RegionLoss],
        unmet: &[UnmetRequest],
    ) {
        let (own, of_runbook): (Vec<_>, Vec<_>) = unmet
            .iter()
            .partition(|it| it.source == RequestSource::Application);
        let is_explained = !self.findings.is_empty();
        for it in of_runbook {
            self.add_finding(
                CauseFound::new(
                    FailureCause::of_unmet(&it.target),
                    RequestFailed(it.clone().into()),
                )
                .about([&it.target.operation]),
            );
        }
        // The faults in which its probes or a restart failed are explained already.
        let has_served = |loss: &&RegionLoss| {
            let mut during = self
                .recovery
                .iter()
                .filter(|it| loss.contains(it.from_ms.midpoint(it.to_ms)));
            during.clone().any(|it| it.to_ms >= loss.to_ms)
                && during.all(|it| it.verdict(run.rto_ms()) == Passed)
        };
        let has_unmet = |loss: &&RegionLoss| {
            let waits = evidence.waits(loss, run.rto_ms(), run.stalls);
            let mut failures = waits
                .iter()
                .filter(|it| it.is_open || it.is_overdue)
                .flat_map(|it| &it.failures);
            failures.any(|it| own.iter().any(|unmet| unmet.target == it.target))
        };
        let causes = |it: &RegionLoss| {
            diagnose(
                evidence,
                RequestSource::Application,
                it.from_ms..it.to_ms,
                false,
                0,
            )
        };
        let mut found = Vec::from_iter(
            steady
                .iter()
                .filter(has_served)
                .filter(has_unmet)
                .flat_map(causes),
        );
        if found.is_empty() && !own.is_empty() && !is_explained {
            found.extend(
                evidence
                    .losses
                    .iter()
                    .map(causes)
                    .find(|it| !it.is_empty())
                    .into_iter()
                    .flatten(),
            );
        }
        found.into_iter().for_each(|it| self.add_finding(it));
    }
}

/// Whether survivors served this kind of request, but only while the application started. Its later
/// ones may then only ask whether the lost Region is back.
fn is_needed_only_to_start(
    run: &RecordedRun<'_>,
    evidence: &GatewayEvidence,
    steady: &[RegionLoss],
    request: &UnmetRequest,
) -> bool {
    let restarts = run.application.map_or(&[][..], |it| &it.restarts);
    let served = steady
        .iter()
        .flat_map(|it| evidence.outages().served_in(RequestSource::Application, it));
    let same = Vec::from_iter(served.filter(|it| it.purpose() == purpose(&request.target)));
    let are_within = |slack_ms: u64| {
        let is_at_start = |at_ms| {
            restarts
                .iter()
                .any(|it| (it.from_ms..=it.to_ms + slack_ms).contains(&at_ms))
        };
        same.iter().all(|it| is_at_start(it.at_ms))
    };
    // A cache may be filled just after the first probe, but with fewer requests than a job sends.
    let is_rare = same.iter().map(|it| it.count).sum::<u64>() <= restarts.len() as u64;
    !same.is_empty()
        && (run.plan.has_probe() && are_within(evidence.max_delay_ms)
            || is_rare && are_within(WARM_UP_MS))
}

/// Groups the starts of the losses by their fault.
fn by_kind(run: &RecordedRun<'_>, steady: &[RegionLoss]) -> Vec<BTreeSet<u64>> {
    let mut kinds: BTreeMap<_, BTreeSet<_>> = BTreeMap::new();
    for loss in steady {
        let active = run
            .faults
            .iter()
            .rfind(|it| it.is_active_at(loss.from_ms.midpoint(loss.to_ms)));
        kinds
            .entry(active.map(|it| &it.what))
            .or_default()
            .insert(loss.from_ms);
    }
    kinds.into_values().collect()
}

/// Says so if the application did its work elsewhere, whatever its health checks have called, and
/// read none of the lost Region's data there.
fn untested_outage(evidence: &GatewayEvidence) -> Option<Statement> {
    let lost = evidence.lost_regions();
    let own = evidence
        .requests
        .of(RequestSource::Application)
        .map(|it| &it.target);
    let uses_keys = own.clone().any(|it| uses_key(&it.operation));
    let work = own.filter(|it| it.service == "kms" && uses_key(&it.operation) == uses_keys);
    let regions = BTreeSet::from_iter(work.map(|it| it.region.clone()));
    let used = regions.first().cloned();
    let reads_lost_data = |loss| {
        let reads = Vec::from_iter(evidence.history.reads_elsewhere(loss));
        !evidence.keys_of(&reads, loss).is_empty()
    };
    let is_untested = !lost.is_empty()
        && lost.is_disjoint(&regions)
        && !evidence.losses.iter().any(reads_lost_data);
    is_untested.then_some(OutageUntested { lost, used })
}

/// Whether a fault that fails KMS requests has spared the application. The fault's own count of
/// hits includes the drill's clients.
fn has_missed(window: &FaultWindow, evidence: &GatewayEvidence) -> bool {
    let Some(Fault::Call(fault)) = window.fault.as_ref().map(|it| &it.fault) else {
        return false;
    };
    let mut own = evidence.requests.of(RequestSource::Application);
    // The end of a fault is recorded a moment before it takes effect.
    let period = window.from_ms..window.to_ms.map_or(u64::MAX, |ms| ms + LONG_MS);
    matches!(fault.outcome, Outcome::Error { .. } | Outcome::Disconnect | Outcome::Silence)
        && fault.calls.services.is_empty()
        // An application rightly stays away from a lost Region.
        && loss_at(&evidence.losses, window.from_ms).is_none()
        && !own.any(|it| !it.has_succeeded() && period.contains(&it.at_ms))
}
