//! The user's application among the steps: its restart, the wait for its recovery, and its verdict.

use meridian_local::{control, protocol::Request};
use std::time::Duration;
use tokio::time::sleep;

use crate::{
    application::{APP_RTO, Application, ApplicationReport, HoldStep, RecordedRun, judge, render},
    checks::Check,
    context::Context,
    definition::{Claim, RestartApp, Time},
    error::Error,
    ground::Ground,
    timeline::FaultWindow,
};

const POLL: Duration = Duration::from_millis(50);

impl Context<'_> {
    pub(super) async fn restart_app(&mut self, step: &RestartApp) -> Result<(), Error> {
        if self
            .application
            .as_ref()
            .is_some_and(|it| it.restart_obstacle().is_none())
        {
            self.hold_outage().await?;
        }
        let is_during_fault = self.faults.any();
        let why = match self
            .application
            .as_mut()
            .map(|it| (it.restart_obstacle(), it))
        {
            Some((None, it)) => {
                let rto = self.targets.app_rto;
                return it
                    .restart(self.environment, step.within, rto, is_during_fault)
                    .await;
            }
            Some((Some(why), _)) => why,
            None => "the drill did not start the application",
        };
        self.observer.event(format!("not checked, because {why}"));
        self.findings
            .not_judged
            .insert("app restart".to_owned(), why);
        Ok(())
    }

    /// Runs the application's failover command, if this is its first fault.
    pub(crate) async fn fail_over_application(&mut self) {
        if let Some(application) = self.application.as_mut().filter(|_| self.faults.any()) {
            application.fail_over(self.targets.app_rto).await;
        }
    }

    /// Before faults end, waits for the application's recovery, and then restarts and checks it.
    /// `has_restart_step` is set if the drill's own steps do the restarts.
    pub(crate) async fn examine_application(
        &mut self,
        has_restart_step: bool,
    ) -> Result<(), Error> {
        self.prolong_faults().await?;
        self.hold_outage().await?;
        let active = self.faults.windows().iter().filter(|it| it.to_ms.is_none());
        let since_ms = active.clone().map(|it| it.from_ms).max();
        let Some(since_ms) = since_ms.filter(|_| active.clone().all(FaultWindow::is_steady)) else {
            return Ok(());
        };
        let plan = &self.application_plan;
        let must_start = (plan.prove || self.is_in_loss())
            && plan.command.is_some()
            && !plan.waive.contains(&Claim::Starts);
        let has_check = plan.check.is_some();
        let restarts = !has_restart_step && (plan.restart.is_some() || must_start);
        if restarts {
            self.restart_app(&RestartApp { within: None }).await?;
        }
        self.check_application(since_ms).await;
        if restarts || has_check {
            self.update_faults(self.observer.now_ms()).await?;
            self.follow_failover().await?;
            self.prolong_faults().await?;
        }
        Ok(())
    }

    /// Runs the check, in a fault that began at `since_ms`.
    async fn check_application(&mut self, since_ms: u64) {
        let may_prolong = self.may_prolong();
        if let Some(application) = &mut self.application {
            let rto = self.targets.app_rto;
            // A restarted application begins its failover anew.
            let since_ms = since_ms.max(application.restarted_ms());
            let deadline_ms = rto
                .filter(|_| may_prolong)
                .map_or(0, |it| since_ms + it.as_ms());
            application.check(rto, deadline_ms).await;
        }
    }

    fn is_in_loss(&self) -> bool {
        self.collector
            .as_ref()
            .is_some_and(|it| it.evidence.lock().is_in_loss())
    }

    /// Whether faults last until the application's recovery can be judged.
    fn may_prolong(&self) -> bool {
        !self.has_fixed_timing
            && self
                .targets
                .app_recovery
                .unwrap_or_else(|| self.is_in_loss())
    }

    /// Keeps a Region away until the application has had to use another.
    async fn hold_outage(&mut self) -> Result<(), Error> {
        let is_needed = |context: &Self| {
            let windows = context.faults.windows();
            let rto = context.targets.app_rto;
            let application = context.application.as_ref();
            application.is_some_and(|it| it.hold_step(windows, rto) != HoldStep::End)
        };
        if self.has_fixed_timing || !is_needed(self) {
            return Ok(());
        }
        let since_ms = self.faults.windows().iter().map(|it| it.from_ms).max();
        let why = "the outage continues, to outlast the application's caches and session";
        loop {
            // Some of its keys may be needed only for the check.
            self.check_application(since_ms.unwrap_or(0)).await;
            self.wait_while(|it, all, rto| it.hold_step(all, rto) == HoldStep::Wait, why)
                .await?;
            if !is_needed(self) {
                break;
            }
        }
        self.prolong_faults().await?;
        Ok(())
    }

    /// Returns `true` if it has waited.
    async fn wait_while(
        &mut self,
        needs: fn(&Application, &[FaultWindow], Option<Time>) -> bool,
        event: &str,
    ) -> Result<bool, Error> {
        let is_needed = |context: &Self| {
            let application = context.application.as_ref();
            application
                .is_some_and(|it| needs(it, context.faults.windows(), context.targets.app_rto))
        };
        if !is_needed(self) {
            return Ok(false);
        }
        self.observer.event(event);
        while is_needed(self) {
            sleep(POLL).await;
            // A fault may end by itself.
            self.update_faults(self.observer.now_ms()).await?;
            self.track_region_outages();
        }
        Ok(true)
    }

    /// An application is not to blame for the lag of S3's replication, and a service's cached key
    /// would hide which Region it uses.
    pub(super) async fn settle_services(&mut self) -> Result<(), Error> {
        let has_services = self.environment.cluster().serving.services.is_some();
        if has_services && self.application.is_some() && !self.faults.any() {
            let dir = self.environment.dir()?;
            if let Err(error) = control::request(dir, &Request::AwaitReplication).await {
                let check =
                    Check::inconclusive("S3 keeps up with the application", error.explain());
                self.findings.checks.extend([check]);
            }
            control::request(dir, &Request::ClearServiceCaches).await?;
            if let Some((collector, services)) = self
                .collector
                .as_ref()
                .zip(control::report(dir).await?.services)
            {
                collector
                    .evidence
                    .lock()
                    .note_replication(services.replication_failures);
            }
        }
        Ok(())
    }

    /// Examines the application once every fault is healed, if Regions were lost and are back.
    pub(super) async fn examine_return(&mut self) -> Result<(), Error> {
        let lost = self
            .collector
            .as_ref()
            .map(|it| it.evidence.lock().lost_regions());
        if lost.is_some_and(|it| !it.is_empty() && it.is_disjoint(&self.excluded)) {
            self.settle_services().await?;
            if let Some(application) = &mut self.application {
                application
                    .examine_return(self.environment, self.targets.app_rto)
                    .await?;
            }
        }
        Ok(())
    }

    /// Keeps the faults active until the target `app-recovery` can be judged.
    async fn prolong_faults(&mut self) -> Result<(), Error> {
        let why = "the fault continues, to see whether the application recovers";
        if self.may_prolong() && self.wait_while(Application::needs_more_time, why).await? {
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
            if application.may_end_users_service() {
                self.findings.warnings.push(
                    "the processes that your restart or failover command started have ended with the \
                     drill; if your service was among them, start it again"
                        .to_owned(),
                );
            }
            let had_runbook = self.last_command.is_some();
            let report = application.finish(
                self.environment,
                since_ms..end_ms,
                self.interrupted,
                had_runbook,
            );
            self.findings.application = Some(ApplicationReport {
                log: report.await,
                ..ApplicationReport::default()
            });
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
        let run = RecordedRun {
            plan: &self.application_plan,
            application: findings.application.as_ref().map(|it| &it.log),
            evidence: self.evidence.as_ref().map_err(String::as_str),
            faults: self.faults.windows(),
            stalls: &self.observer.stalls(),
            targets: &self.targets,
            aws_rules: self.aws_rules,
            is_on_deployment: matches!(self.environment, Ground::Site(_)),
            has_promoted: self.has_tried_promotion || has_moved_keys,
            is_shortened,
            end_ms: self.observer.now_ms(),
        };
        let judgement = judge(&run);
        if let Some(path) = &self.application_plan.save_evidence
            && let Err(error) = std::fs::write(path, run.to_json().to_string())
        {
            findings
                .warnings
                .push(format!("the evidence was not saved: {error}"));
        }
        let is_rto_unearned = judgement.is_rto_unearned;
        let mut judged = render(judgement);
        findings.checks.extend(judged.checks.drain(..));
        findings.warnings.append(&mut judged.warnings);
        findings
            .warnings
            .extend(judged.claims.iter().filter_map(|it| it.warning()));
        findings.not_judged.extend(judged.not_judged.drain(..));
        findings.unmet_requests = std::mem::take(&mut judged.unmet);
        if let Some(application) = &mut findings.application {
            application.judged = judged;
        }
        let rto = findings
            .measures
            .iter_mut()
            .find(|it| it.name == APP_RTO && it.reached == Some(true));
        if let Some(rto) = rto.filter(|_| is_rto_unearned) {
            rto.reached = None;
            findings
                .not_judged
                .insert(rto.full_name(), "it served again only after the fault");
        }
    }
}
