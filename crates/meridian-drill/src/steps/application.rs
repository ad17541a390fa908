//! The user's application among the steps: its restart, the wait for its recovery, and its verdict.

use std::time::Duration;
use tokio::time::sleep;

use crate::{
    application::{APP_RTO, RecordedRun, judge},
    context::Context,
    definition::RestartApp,
    error::Error,
};

const POLL: Duration = Duration::from_millis(50);

impl Context<'_> {
    pub(super) async fn restart_app(&mut self, step: &RestartApp) -> Result<(), Error> {
        match self
            .application
            .as_mut()
            .filter(|it| it.is_started_by_drill())
        {
            Some(it) => {
                it.restart(self.environment, step.within, self.targets.app_rto)
                    .await
            }
            None => {
                let why = "the drill did not start the application";
                self.observer.event(format!("not checked, because {why}"));
                self.findings
                    .not_judged
                    .insert("app restart".to_owned(), why);
                Ok(())
            }
        }
    }

    /// Keeps the faults active until the target `app-recovery` can be judged.
    pub(crate) async fn prolong_faults(&mut self) -> Result<(), Error> {
        let needs_more_time = |context: &Self| {
            let application = context.application.as_ref().filter(|_| context.may_prolong);
            application.is_some_and(|it| {
                it.needs_more_time(context.faults.windows(), context.targets.app_rto)
            })
        };
        if needs_more_time(self) {
            self.observer
                .event("the fault continues, to see whether the application recovers");
            while needs_more_time(self) {
                sleep(POLL).await;
                // A fault may end by itself.
                self.update_faults(self.observer.now_ms()).await?;
            }
            self.follow_failover().await?;
        }
        Ok(())
    }

    /// Stops the application and the recording.
    pub(super) async fn finish_application(&mut self, end_ms: u64) {
        if let Some(application) = self.application.take() {
            let since_ms = self
                .findings
                .steps
                .first()
                .map_or(end_ms, |step| step.from_ms);
            let had_runbook = self.last_command.is_some();
            let report = application.finish(
                self.environment,
                since_ms..end_ms,
                self.interrupted,
                had_runbook,
            );
            self.findings.application = Some(report.await);
        }
        if let Some(collector) = self.collector.take() {
            let cluster = self.environment.cluster();
            self.evidence = Ok(collector
                .finish((!self.interrupted).then_some(&cluster))
                .await);
        }
    }

    pub(super) fn judge_application(&mut self, is_shortened: bool) {
        let findings = &mut self.findings;
        let has_moved_keys = self.region_outages.iter().any(|it| it.failover.is_some());
        let judgement = judge(&RecordedRun {
            application: findings.application.as_ref(),
            evidence: self.evidence.as_ref().map_err(String::as_str),
            faults: self.faults.windows(),
            stalls: &self.observer.stalls(),
            targets: &self.targets,
            aws_rules: self.aws_rules,
            has_promoted: self.has_tried_promotion || has_moved_keys,
            is_shortened,
            end_ms: self.observer.now_ms(),
        });
        findings.checks.extend(judgement.checks);
        findings.warnings.extend(judgement.warnings);
        findings.not_judged.extend(judgement.not_judged);
        findings.unmet_requests = judgement.unmet;
        let Some(application) = &mut findings.application else {
            let advice = judgement
                .findings
                .iter()
                .map(|it| format!("{}. {}", it.detail, it.fix));
            findings.warnings.extend(advice);
            if self.targets.app_rto.is_some()
                || self
                    .targets
                    .app_unreadable
                    .or(self.targets.app_errors)
                    .is_some()
            {
                findings
                    .not_judged
                    .insert("app recovery".to_owned(), "there is no application");
            }
            return;
        };
        application.judge(&mut findings.checks);
        application.summary = judgement.summary.join("\n");
        application.findings = judgement.findings;
        application.recovery = judgement.recovery;
        application.data = judgement.data;
        let rto = findings
            .measures
            .iter_mut()
            .find(|it| it.name == APP_RTO && it.reached == Some(true));
        if let Some(rto) = rto
            && self.targets.app_recovery == Some(true)
            && application.needed_fault_to_end()
        {
            rto.reached = None;
            findings
                .not_judged
                .insert(rto.full_name(), "it served again only after the fault");
        }
    }
}
