//! Judges the application's data without a lost Region.

use kms_failover::outage::{FailureCause, RequestSource, is_named};
use meridian_local::call_fault::key_name;
use meridian_report::Verdict::{Failed, Inconclusive, Passed};

use super::{
    Judgement, RecordedRun,
    statement::{CauseFound, CheckKind, SkippedTarget, Statement::*},
};
use crate::{
    application::{
        data::{DataReport, KeyObstacle},
        evidence::GatewayEvidence,
    },
    definition::Claim,
};

const TARGET: CheckKind = CheckKind::UnreadableTarget;

impl Judgement {
    pub(super) fn judge_data(&mut self, run: &RecordedRun<'_>) {
        let evidence = match run.evidence {
            Ok(evidence) if !self.data.is_empty() => evidence,
            _ if run.targets.app_unreadable.is_none() => return,
            Ok(_) => return self.conclude(Some(TARGET), Inconclusive, NoLoss),
            Err(why) => {
                return self.conclude(Some(TARGET), Inconclusive, RequestsUnseen(why.into()));
            }
        };
        for report in self.data.clone() {
            self.judge_ciphertexts(run, evidence, &report);
            self.judge_setup_data(run, evidence, &report);
            self.judge_signatures(run, &report);
        }
        for failure in &evidence.failed_replications {
            if run.accepts(&[failure.bucket.clone()].into()) {
                continue;
            }
            let claim = match failure.is_after_loss {
                true => Claim::Return,
                false => Claim::EarlierData,
            };
            let seen = ReplicationFailed(failure.bucket.clone(), failure.reason.clone());
            self.object(claim, Failed, &seen);
            let finding = CauseFound::new(FailureCause::FailedReplication, seen);
            self.add_finding(finding.about([&failure.bucket]));
        }
        self.judge_data_target(run, evidence);
        for name in &run.plan.accept_unreadable {
            let keys = evidence.data.keys();
            let mut resources = evidence
                .stranded_writes
                .iter()
                .filter_map(|it| it.key.as_ref())
                .chain(evidence.failed_replications.iter().map(|it| &it.bucket));
            if !resources.any(|it| is_named(it, name))
                && !keys
                    .iter()
                    .any(|it| evidence.data.names_of(it.key).contains(key_name(name)))
            {
                self.warnings.push(UnknownAcceptedKey(name.clone()));
            }
        }
    }

    /// Whether a check has succeeded although KMS failed to decrypt data of this key for it.
    fn is_read_otherwise(
        &self,
        run: &RecordedRun<'_>,
        evidence: &GatewayEvidence,
        cause: &KeyObstacle,
    ) -> bool {
        let sources = [RequestSource::Check, RequestSource::Application];
        let mut requests = sources.into_iter().flat_map(|it| evidence.requests.of(it));
        let is_for_check = |at_ms| run.checks().any(|it| evidence.is_during(it, at_ms));
        // A program may read its keys only when it starts.
        let is_for_start = |at_ms| {
            let mut starts = run.application.into_iter().flat_map(|it| &it.restarts);
            starts.any(|it| (it.from_ms..=it.to_ms).contains(&at_ms))
        };
        self.has_own_way(run)
            && requests.any(|it| {
                it.purpose() == "Decrypt"
                    && !it.has_succeeded()
                    && cause.names.contains(it.key_name())
                    && (is_for_check(it.at_ms) || is_for_start(it.at_ms))
            })
    }

    fn judge_ciphertexts(
        &mut self,
        run: &RecordedRun<'_>,
        evidence: &GatewayEvidence,
        report: &DataReport,
    ) {
        let of = report.ciphertexts;
        let lost = &report.lost;
        let unaccepted = report
            .obstacles
            .iter()
            .filter(|it| !run.accepts(&it.0.names));
        let (bypassed, refuting): (Vec<_>, Vec<_>) =
            unaccepted.partition(|it| self.is_read_otherwise(run, evidence, it.0));
        let statement = |causes: &[(&KeyObstacle, &u64)]| {
            Some(Unreadable {
                count: causes.iter().map(|it| it.1).sum(),
                of,
                lost: lost.clone(),
                first: causes.first()?.0.obstacle.clone(),
                causes: causes.len(),
            })
        };
        if let Some(statement) = statement(&refuting) {
            self.object(Claim::EarlierData, Failed, &statement);
            refuting
                .iter()
                .for_each(|it| self.add_finding(CauseFound::of_key(it.0)));
        }
        let doubts = [
            statement(&bypassed).map(|it| UserTestsSucceeded(it.into())),
            (report.unchecked > 0).then(|| Unchecked {
                count: report.unchecked,
                of,
                lost: lost.clone(),
            }),
            evidence.gap.clone().map(RequestsMissed),
        ];
        for doubt in doubts.into_iter().flatten() {
            self.doubt(Claim::EarlierData, doubt);
        }
    }

    /// Judges the ciphertexts that only the setup has touched.
    fn judge_setup_data(
        &mut self,
        run: &RecordedRun<'_>,
        evidence: &GatewayEvidence,
        report: &DataReport,
    ) {
        for (cause, count) in report
            .setup_obstacles
            .iter()
            .filter(|it| !run.accepts(&it.0.names))
        {
            let statement = UnreadableOfSetup {
                count: *count,
                lost: report.lost.clone(),
                obstacle: cause.obstacle.clone(),
            };
            // What the application may not decrypt may be meant for another program.
            if cause.obstacle.kind.is_denial() || self.is_read_otherwise(run, evidence, cause) {
                self.doubt(Claim::EarlierData, statement);
            } else {
                self.object(Claim::EarlierData, Failed, &statement);
                self.add_finding(CauseFound::of_key(cause));
            }
        }
    }

    fn judge_signatures(&mut self, run: &RecordedRun<'_>, report: &DataReport) {
        let has_own_way = self.has_own_way(run);
        for cause in report
            .verifying_obstacles
            .iter()
            .filter(|it| !run.accepts(&it.names))
        {
            let statement = CannotVerify(report.lost.clone(), cause.obstacle.clone());
            if has_own_way {
                let statement = UserTestsSucceeded(statement.into());
                self.doubt(Claim::EarlierData, statement);
            } else {
                self.object(Claim::EarlierData, Failed, &statement);
                self.add_finding(CauseFound::of_key(cause));
            }
        }
        for cause in report
            .signing_obstacles
            .iter()
            .filter(|it| !run.accepts(&it.names))
        {
            let statement = CannotSign(report.lost.clone(), cause.obstacle.clone());
            // Verifiers may have kept the public key, which only the user's check can tell.
            if !has_own_way {
                let advice = NeedsVerifyingCheck(statement.clone().into());
                self.object(Claim::EarlierData, Inconclusive, &advice);
            }
            self.conclude(None, Inconclusive, statement);
        }
    }

    /// The target also counts the ciphertexts of accepted keys.
    fn judge_data_target(&mut self, run: &RecordedRun<'_>, evidence: &GatewayEvidence) {
        let Some(limit) = run.targets.app_unreadable else {
            return;
        };
        let unreadable = |report: &DataReport| {
            let causes = report.obstacles.iter();
            let causes = causes.filter(|it| !self.is_read_otherwise(run, evidence, it.0));
            causes.map(|it| it.1).sum::<u64>()
        };
        let counts = self.data.iter().map(|it| (unreadable(it), it.unchecked));
        let (unreadable, unchecked) = counts.max().unwrap_or_default();
        let verdict = match unreadable > limit {
            true => Failed,
            false if unreadable + unchecked > limit || evidence.gap.is_some() => Inconclusive,
            false if !evidence.data.services.is_empty() => {
                return self.skipped.push(SkippedTarget::DataInOtherServices);
            }
            false => Passed,
        };
        let statement = UnreadableInTotal {
            unreadable,
            unchecked,
        };
        self.conclude(Some(TARGET), verdict, statement);
    }
}
