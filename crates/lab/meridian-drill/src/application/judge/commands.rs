//! Judges the application's restarts, its check and its failover command.

use kms_failover::outage::{FailureCause, RegionLoss, RequestSource, loss_at};
use meridian_report::Verdict::{Failed, Inconclusive, Passed};

use super::{
    Judgement, RecordedRun,
    statement::{CauseFound, CheckKind, Statement::*, diagnose},
};
use crate::{
    application::log::{ApplicationLog, CommandRun},
    definition::Claim,
    stalls::Overrun,
    timeline::FaultWindow,
};

impl RecordedRun<'_> {
    /// Whether the machine may be why something failed between these times.
    pub(super) fn is_excused(&self, from_ms: u64, to_ms: u64) -> bool {
        let overrun = Overrun {
            from_ms,
            to_ms,
            excess_ms: None,
        };
        overrun.excused_by(self.stalls).is_some() && !self.had_no_way_out(from_ms..to_ms)
    }
}

impl Judgement {
    pub(super) fn judge_commands(&mut self, run: &RecordedRun<'_>, application: &ApplicationLog) {
        if run.plan.failover.is_some() {
            let (verdict, statement) = match application.failover.as_ref().map(|it| &it.error) {
                Some(None) => (Passed, FailoverSucceeded),
                Some(Some(why)) => (Failed, FailoverFailed(why.clone())),
                None => (Inconclusive, FailoverNotRun),
            };
            self.conclude(Some(CheckKind::FailoverCommand), verdict, statement);
        }
        self.judge_restarts(run, application);
        if run.plan.check.is_some() {
            self.judge_checks(run);
        }
    }

    fn judge_restarts(&mut self, run: &RecordedRun<'_>, application: &ApplicationLog) {
        let restarts = application.restarts.iter();
        let Some(restart) = restarts.max_by_key(|it| (it.error.is_some(), it.to_ms - it.from_ms))
        else {
            return;
        };
        let ms = restart.to_ms - restart.from_ms;
        let (verdict, statement) = match restart.error.clone() {
            None => (Passed, Restarted { ms }),
            Some(why) if restart.outlived_command => (Inconclusive, RestartUnchecked(why)),
            Some(why) if run.is_excused(restart.from_ms, restart.to_ms) => {
                (Inconclusive, MachineTooSlow(RestartFailed(why).into()))
            }
            Some(why) => (Failed, RestartFailed(why)),
        };
        self.object(Claim::Starts, verdict, &statement);
        self.conclude(Some(CheckKind::Restart), verdict, statement);
        if verdict == Failed {
            self.explain(run, application, restart.from_ms..restart.to_ms, false);
        }
    }

    fn judge_checks(&mut self, run: &RecordedRun<'_>) {
        let checks = Vec::from_iter(run.checks());
        let failed = checks.iter().find_map(|it| Some((it, it.error.as_ref()?)));
        let in_fault = |why: &String| CheckFailedInFault {
            why: why.clone(),
            is_shortened: run.is_shortened,
        };
        let is_checked =
            |fault: &&FaultWindow| checks.iter().any(|it| fault.is_active_at(it.from_ms));
        let faults = run.faults.iter().filter(is_checked).count();
        let (verdict, statement) = match failed {
            None if checks.is_empty() => return self.doubt(Claim::EarlierData, CheckNotRun),
            None => (Passed, CheckSucceeded { faults }),
            Some((check, why))
                if check.failures == 1 && run.is_excused(check.from_ms, check.to_ms) =>
            {
                (Inconclusive, MachineTooSlow(in_fault(why).into()))
            }
            // The application may still have been failing over.
            Some((_, why)) if run.is_shortened => (Inconclusive, in_fault(why)),
            Some((check, why)) => {
                self.explain_check(run, check, why);
                (Failed, in_fault(why))
            }
        };
        self.object(Claim::EarlierData, verdict, &statement);
        self.conclude(Some(CheckKind::UserCheck), verdict, statement);
    }

    fn explain_check(&mut self, run: &RecordedRun<'_>, check: &CommandRun, why: &str) {
        let mut found = Vec::new();
        if let Ok(evidence) = run.evidence {
            let sources = [RequestSource::Check, RequestSource::Application];
            found = sources
                .map(|it| diagnose(evidence, it, check.from_ms..check.to_ms, false, 0))
                .concat();
            let loss = loss_at(&evidence.losses, check.from_ms);
            // If other requests fail over, the probes' requests must not be blamed for the check.
            if let Some(loss) = loss.filter(|it| {
                !evidence
                    .outages()
                    .served_in(RequestSource::Application, it)
                    .is_empty()
            }) {
                found.retain(|it| !it.cause.is_about_failover());
                let until_check = RegionLoss {
                    to_ms: check.to_ms,
                    ..loss.clone()
                };
                let mut reads = evidence.history.reads_in(&until_check);
                let has_read =
                    reads.any(|it| it.at_ms >= check.from_ms && it.is_of_lost_data(loss));
                if found.is_empty() {
                    found.extend(self.data.iter().flat_map(|it| {
                        let signing = it.signing_obstacles.iter().chain(&it.verifying_obstacles);
                        signing.map(CauseFound::of_key)
                    }));
                }
                let has_data = !evidence.history.keys_at_risk(loss).is_empty();
                let is_dependency = |it: &CauseFound| {
                    matches!(
                        it.cause,
                        FailureCause::StsDependency | FailureCause::ServiceDependency
                    )
                };
                // Its read may have failed before it came to KMS.
                if found.is_empty()
                    && has_data
                    && !has_read
                    && !self.findings.iter().any(is_dependency)
                {
                    found.push(CauseFound::new(
                        FailureCause::ReadsOnlyAtHome,
                        CheckReadNothing,
                    ));
                }
            }
        }
        if found.is_empty() && self.findings.is_empty() {
            self.add_cause(FailureCause::Unexplained, CheckFailed(why.to_owned()));
        }
        found.into_iter().for_each(|it| self.add_finding(it));
    }
}
