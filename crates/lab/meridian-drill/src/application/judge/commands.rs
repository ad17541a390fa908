//! Judges the application's restarts, its check and its failover command.

use meridian_report::Verdict::{Failed, Inconclusive, Passed};

use super::{Judgement, RecordedRun};
use crate::{
    application::{
        cause::FailureCause,
        claims::Claim,
        diagnosis::diagnose,
        report::{ApplicationReport, CommandRun},
        requests::{RegionLoss, RequestSource, loss_at},
    },
    stalls::Overrun,
    wording::counted,
    wording::time,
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
    pub(super) fn judge_commands(
        &mut self,
        run: &RecordedRun<'_>,
        application: &ApplicationReport,
    ) {
        if run.plan.failover.is_some() {
            let (verdict, sentence) = match application.failover.as_ref().map(|it| &it.error) {
                Some(None) => (Passed, "Your failover command succeeded".to_owned()),
                Some(Some(why)) => (Failed, format!("Your failover command {why}")),
                None => (
                    Inconclusive,
                    "No fault lasted until your failover command".to_owned(),
                ),
            };
            self.conclude(Some("the failover command succeeds"), verdict, sentence);
        }
        self.judge_restarts(run, application);
        if run.plan.check.is_some() {
            self.judge_checks(run);
        }
    }

    fn judge_restarts(&mut self, run: &RecordedRun<'_>, application: &ApplicationReport) {
        let restarts = application.restarts.iter();
        let Some(restart) = restarts.max_by_key(|it| (it.error.is_some(), it.to_ms - it.from_ms))
        else {
            return;
        };
        let (verdict, sentence) = match &restart.error {
            None => (
                Passed,
                format!("It restarted in {}", time(restart.to_ms - restart.from_ms)),
            ),
            Some(why) if restart.outlived_command => (
                Inconclusive,
                format!("The restart was not checked: {why}; use --restart"),
            ),
            Some(why) if run.is_excused(restart.from_ms, restart.to_ms) => (
                Inconclusive,
                format!(
                    "Your application did not restart, but the machine was too slow to judge this: {why}"
                ),
            ),
            Some(why) => (Failed, format!("Your application could not restart: {why}")),
        };
        self.object(Claim::Starts, verdict, &sentence);
        self.conclude(Some("the application restarts"), verdict, sentence);
        if verdict == Failed {
            self.explain(run, application, restart.from_ms..restart.to_ms, false);
        }
    }

    fn judge_checks(&mut self, run: &RecordedRun<'_>) {
        let checks = Vec::from_iter(run.checks());
        let failed = checks.iter().find_map(|it| Some((it, it.error.as_ref()?)));
        let (verdict, sentence) = match failed {
            None if checks.is_empty() => {
                let sentence = "No steady fault lasted through your check";
                self.object(Claim::EarlierData, Inconclusive, sentence);
                return self.conclude(None, Inconclusive, sentence.to_owned());
            }
            None => (
                Passed,
                format!("Your check succeeded in {}", counted(checks.len(), "fault")),
            ),
            Some((check, why))
                if check.failures == 1 && run.is_excused(check.from_ms, check.to_ms) =>
            {
                (
                    Inconclusive,
                    format!("The machine was too slow to judge your check, which {why}"),
                )
            }
            // The application may still have been failing over.
            Some((_, why)) if run.is_shortened => (
                Inconclusive,
                format!("During a shortened fault, your check {why}"),
            ),
            Some((check, why)) => {
                self.explain_check(run, check, why);
                (Failed, format!("During the fault, your check {why}"))
            }
        };
        self.object(Claim::EarlierData, verdict, &sentence);
        self.conclude(Some("the check succeeds"), verdict, sentence);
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
                    .served_in(RequestSource::Application, it)
                    .is_empty()
            }) {
                found.retain(|it| !it.kind.is_about_failover());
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
                        signing.map(|it| it.finding())
                    }));
                }
                let has_data = !evidence.history.keys_at_risk(loss).is_empty();
                if found.is_empty() && has_data && !has_read {
                    let detail =
                        "your check failed, and no earlier data was sent to a surviving Region";
                    found.push(FailureCause::ReadsOnlyAtHome.because(detail));
                }
            }
        }
        if found.is_empty() && self.findings.is_empty() {
            found.push(FailureCause::Unexplained.because(format!("your check {why}")));
        }
        found.into_iter().for_each(|it| self.add_finding(it));
    }
}
