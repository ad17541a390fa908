//! Runs and probes the user's application beside the steps of a drill.
//!
//! ```text
//!   run      probe, probing, commands, process, identity
//!   observe  log, recovery;  collector, data_check ──► evidence ──► unmet, hold
//!   judge    judge: typed statements, claims and causes
//!   render   render: sentences and the report
//! ```
//!
//! Observations know nothing of the judge, and the judge nothing of the wording.

mod collector;
mod commands;
mod contexts;
mod data;
mod data_check;
mod earlier;
mod evidence;
mod hold;
mod identity;
mod judge;
pub(crate) mod log;
mod probe;
mod probing;
mod process;
mod recovery;
mod refusals;
pub(crate) mod render;
mod unmet;

use kms_os::error::explain;
use meridian_runner::{Environment, Process, Workspace};
use std::{sync::Arc, time::Duration};
use tokio::{
    sync::{Mutex, watch},
    time::timeout,
};
use tokio_util::task::AbortOnDropHandle;

pub use collector::EvidenceCollector;
pub use evidence::{APP_ID_VARIABLE, GatewayEvidence, SharedEvidence};
pub use hold::HoldStep;
pub use judge::{Judgement, RecordedRun, judge};
pub use kms_failover::outage::{RequestBucket, UnmetRequest};
pub use log::{APP_ERRORS, APP_RTO, ApplicationLog, Outage};
pub use probing::{ApplicationHealth, ProbeLog};
pub use render::{ApplicationReport, ClaimResult, Finding, render};

use crate::{
    definition::{ApplicationPlan, Claim, Time},
    error::{Error, SetupError},
    ground::Ground,
    observer::Observer,
    recovery::LONG_MS,
    timeline::FaultWindow,
};
use hold::{HeldOutage, Renewal, UserCommands};
use identity::ProfileRoles;
use kms_failover::outage::{RequestSource, UserRequest};
use log::{CommandRun, RegionReturn, RestartAttempt};
use probe::Probe;
use probing::keep_probing;
use process::{Launcher, run};

const START_TIMEOUT: Time = Time::from_ms(60_000);
/// How long an outage may last to outlast the application's caches and sessions.
pub(crate) const HOLD: Time = Time::from_ms(90_000);
/// Without an RTO, an application that fails for this long has not only met the end of its cache.
const HOLD_RTO_MS: u64 = 5_000;
/// How long the application may take to recover after the cluster has.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(30);

/// An application that has passed its first probe.
pub struct Application {
    plan: ApplicationPlan,
    environment: Environment,
    observer: Arc<Observer>,
    evidence: Option<SharedEvidence>,
    log: watch::Sender<ProbeLog>,
    /// The successful KMS requests of other clients that are not the application's.
    earlier_calls: u64,
    /// How long a start takes without a fault, if the drill has seen one.
    start_ms: Option<u64>,
    /// The same for its check.
    check_ms: u64,
    restarts: Vec<RestartAttempt>,
    checks: Vec<CommandRun>,
    failover: Option<CommandRun>,
    returned: Option<RegionReturn>,
    /// Whether its restart or failover command has run, which may have replaced its process.
    may_be_replaced: bool,
    /// Whether such a command has left processes running.
    has_own_processes: bool,
    roles: ProfileRoles,
    /// What it printed before each restart.
    earlier_output: Vec<String>,
    prober: Option<AbortOnDropHandle<()>>,
    process: Mutex<Option<Process>>,
    /// The commands whose processes still run, such as a service that they have restarted.
    adopted: Vec<(Process, Arc<Launcher>)>,
    /// Last, so that it is dropped after the processes.
    launcher: Arc<Launcher>,
}

impl Application {
    /// Runs the setup if `needs_setup`, starts the application, and waits until a probe succeeds.
    pub async fn start(
        plan: &ApplicationPlan,
        ground: &Ground,
        observer: &Arc<Observer>,
        collector: Option<&EvidenceCollector>,
        needs_setup: bool,
    ) -> Result<Self, Error> {
        let evidence = collector.map(|it| it.evidence.clone());
        let setup_ends = |at_ms| {
            evidence
                .iter()
                .for_each(|it| it.lock().application_from_ms = Some(at_ms))
        };
        setup_ends(u64::MAX);
        let mut environment = ground.command_environment().await?;
        if let Some(region) = &plan.region {
            environment.set("AWS_REGION", region.as_str());
            environment.set("AWS_DEFAULT_REGION", region.as_str());
        }
        if let Some(region) = environment.get("AWS_REGION") {
            observer.event(format!("the default Region of your commands is {region}"));
        }
        let launcher =
            Launcher::create(&mut environment, ground.files()).map_err(SetupError::Application)?;
        let limit = plan.start_within.unwrap_or(START_TIMEOUT);
        if let Some(command) = plan.setup.as_ref().filter(|_| needs_setup) {
            observer.event("running the application's setup");
            let ran = run(command, &environment, &launcher, limit).await;
            ran.map_err(|why| SetupError::Application(format!("the setup {why}")))?;
        }
        let roles = ProfileRoles::assume(plan, ground, observer, &mut environment)
            .await
            .map_err(SetupError::Application)?;
        // An SDK renews a profile's session in its default Region, which says nothing about the
        // user's own settings.
        if let Some(collector) = collector {
            let shortened = collector.shorten_sessions(roles.source_key()).await;
            shortened.map_err(SetupError::Application)?;
        }
        if let Some(evidence) = &evidence {
            evidence.lock().has_global_sts = identity::selects_global_sts(plan, &environment);
        }
        let earlier_calls = match (&plan.command, &plan.probe_command) {
            // An application that runs already may have fetched its data keys before the drill.
            (None, None) => 0,
            _ => successful_calls(ground).await?.unwrap_or_default(),
        };
        if plan.command.is_some() && evidence.is_some() {
            environment.set(APP_ID_VARIABLE, evidence::APPLICATION_ID);
        }
        let from_ms = observer.event("waiting for the application");
        setup_ends(from_ms);
        let mut application = Self {
            plan: plan.clone(),
            environment,
            observer: observer.clone(),
            evidence,
            log: watch::Sender::default(),
            earlier_calls,
            start_ms: None,
            check_ms: 0,
            restarts: Vec::new(),
            checks: Vec::new(),
            failover: None,
            returned: None,
            may_be_replaced: false,
            has_own_processes: false,
            roles,
            earlier_output: Vec::new(),
            prober: None,
            process: Mutex::default(),
            adopted: Vec::new(),
            launcher: Arc::new(launcher),
        };
        let mut probe = application.new_probe(ground).await?;
        let first_probe_ms = match application.launch(&mut probe, limit).await {
            Ok(started) => observer.at_ms(started),
            Err(why) => {
                let hint = match application.exit_status().await {
                    Some(_) => "; for a command that ends, use --probe-command",
                    None => "",
                };
                return Err(
                    SetupError::Application(format!("before any fault, {why}{hint}")).into(),
                );
            }
        };
        let serves_ms = observer.event("the application serves");
        let is_timed = plan.command.is_some() && plan.restart.is_none();
        application.start_ms = is_timed.then_some(serves_ms - from_ms);
        // Otherwise the next requests could count as the first probe's.
        let delay_ms = application
            .evidence
            .as_ref()
            .map(|it| it.lock().max_delay_ms);
        tokio::time::sleep(Duration::from_millis(delay_ms.unwrap_or(0) + 2)).await;
        if let Some(command) = &plan.check {
            let ran = application.run_check(command, limit).await;
            ran.map_err(|why| {
                SetupError::Application(format!("before any fault, the check {why}"))
            })?;
            application.check_ms = observer.event("the check succeeds") - serves_ms;
        }
        if let Some(mut evidence) = application.evidence.as_ref().map(SharedEvidence::lock) {
            // The first probe's requests may be recorded a little late.
            let from_ms = serves_ms + evidence.max_delay_ms;
            evidence.first_probe = Some(first_probe_ms..from_ms);
            evidence.first_check = plan.check.is_some().then(|| CommandRun {
                from_ms,
                to_ms: serves_ms + application.check_ms,
                failures: 0,
                error: None,
            });
        }
        application.resume_probing(probe);
        Ok(application)
    }

    /// Returns a view of the probes for the stop conditions.
    pub fn probes(&self) -> watch::Receiver<ProbeLog> {
        self.log.subscribe()
    }

    /// Whether the drill has started it.
    pub fn is_started_by_drill(&self) -> bool {
        self.plan.command.is_some()
    }

    /// Whether the end of the drill may end a service that was running before it.
    pub fn may_end_users_service(&self) -> bool {
        self.has_own_processes && !self.is_started_by_drill()
    }

    /// Keeps what a `run` step has left running, until the end of the drill.
    pub fn adopt(&mut self, process: Process, workspace: Workspace) {
        self.adopted.push((process, Arc::new(workspace.into())));
    }

    /// Waits until its process ends, and returns how. A command that kills the process sees it as
    /// running until then.
    pub async fn exit(&self) -> String {
        match &mut *self.process.lock().await {
            Some(process) => process
                .wait()
                .await
                .map_or_else(|error| explain(&error), |status| status.to_string()),
            None => std::future::pending().await,
        }
    }

    /// Returns `true` if the active faults must last longer to show whether it recovers.
    pub fn needs_more_time(&self, faults: &[FaultWindow], rto: Option<Time>) -> bool {
        let samples = self.log.borrow().samples();
        let stalls = self.observer.stalls();
        let rto_ms = rto.map(Time::as_ms);
        let now_ms = self.observer.now_ms();
        let has_open_request = |evidence: &SharedEvidence| {
            evidence
                .lock()
                .needs_more_time(faults, &stalls, rto_ms, now_ms)
        };
        !self.has_failed_restart()
            && (recovery::needs_more_time(&samples, faults, &stalls, rto_ms, now_ms)
                || self.evidence.as_ref().is_some_and(has_open_request))
    }

    /// Returns what the present outage needs to outlast its caches and its session.
    pub fn hold_step(&self, faults: &[FaultWindow], rto: Option<Time>) -> HoldStep {
        let Some(evidence) = self.evidence.as_ref().map(SharedEvidence::lock) else {
            return HoldStep::End;
        };
        let now_ms = self.observer.now_ms();
        let rto_ms = rto.map(Time::as_ms);
        let samples = self.log.borrow().samples();
        let commands = UserCommands {
            probes: if self.plan.has_probe() { &samples } else { &[] },
            restarts: &self.restarts,
            checks: &self.checks,
            failover: self.failover.as_ref(),
            read_once: &self.plan.read_once,
        };
        let held = HeldOutage::new(&evidence, faults, commands, now_ms);
        let limit_ms = self.plan.hold.unwrap_or(HOLD).as_ms();
        let is_wanted = |claim| !self.plan.waive.contains(&claim);
        let has_failed = || {
            let all = recovery::recoveries(&samples, faults, now_ms);
            all.iter()
                .any(|it| it.took_ms > rto_ms.unwrap_or(HOLD_RTO_MS))
        };
        let is_needed = held.lasts_until(now_ms)
            && (is_wanted(Claim::Serving) && held.may_outlast_cache(limit_ms)
                || is_wanted(Claim::Permissions)
                    && held.longest_ms() < limit_ms
                    && matches!(held.renewal(rto_ms), Renewal::Open))
            && !has_failed()
            && self.checks.iter().all(|it| it.error.is_none());
        match is_needed {
            false => HoldStep::End,
            true if held.is_check_due(now_ms) => HoldStep::Check,
            true => HoldStep::Wait,
        }
    }

    /// Waits, for a limited time, until another probe succeeds. `had_runbook` is set if a command
    /// may have replaced its process.
    pub async fn wait_for_recovery(&mut self, ground: &Ground, had_runbook: bool) {
        let now_ms = self.observer.now_ms();
        // In each case, the report shows it if the application has not recovered.
        // Without a prober, a stop condition has cut a restart short.
        if self.has_failed_restart() || self.prober.is_none() {
            let _ = self.relaunch(ground, self.limit(None, None)).await;
        }
        let has_recovered = |log: &ProbeLog| {
            log.ended
                .last()
                .is_some_and(|last| last.error.is_none() && last.to_ms >= now_ms)
        };
        let mut probes = self.probes();
        tokio::select! {
            _ = timeout(RECOVERY_TIMEOUT, probes.wait_for(has_recovered)) => {}
            _ = self.exit(), if !had_runbook && !self.may_be_replaced => {}
        }
    }

    /// Stops the application and sums up its probes.
    pub async fn finish(
        mut self,
        ground: &Ground,
        period: std::ops::Range<u64>,
        is_interrupted: bool,
        had_runbook: bool,
    ) -> ApplicationLog {
        self.pause_probing().await;
        let mut samples = self.log.borrow().ended.clone();
        // The healing after a signal ends an outage early.
        samples.retain(|it| !is_interrupted || it.to_ms <= period.end);
        let plan = &self.plan;
        let description = plan
            .probe
            .as_ref()
            .or(plan.probe_command.as_ref())
            .or(plan.command.as_ref());
        let mut report = ApplicationLog::new(
            description.map_or("", String::as_str),
            &samples,
            period.start,
            period.end,
        );
        if is_interrupted
            && samples
                .last()
                .is_none_or(|it| it.to_ms + LONG_MS <= period.end)
        {
            // A probe hangs.
            report.rto_ms = None;
        }
        let foreign = self.evidence.as_ref().map_or(0, |evidence| {
            let requests = &evidence.lock().requests;
            [RequestSource::Runbook, RequestSource::Other]
                .map(|it| requests.count(it, UserRequest::has_succeeded))
                .iter()
                .sum()
        });
        let calls = successful_calls(ground).await.ok().flatten();
        report.kms_calls = calls.map(|calls| calls.saturating_sub(self.earlier_calls + foreign));
        let is_replaced = (had_runbook || self.may_be_replaced)
            && report.rto_ms.is_some()
            && (plan.probe.is_some() || !self.adopted.is_empty());
        report.ended = self.exit_status().await.filter(|_| !is_replaced);
        self.stop(true).await;
        if !is_interrupted && self.plan.has_probe() && !self.restarts.is_empty() {
            report.outlives_command = self.still_serves(ground).await;
            let doubt = self.doubt_check(report.outlives_command).await;
            if let Some(evidence) = &self.evidence {
                evidence.lock().check_doubt = doubt.map(str::to_owned);
            }
        }
        report.output = self
            .is_started_by_drill()
            .then(|| self.earlier_output.join("\n").trim().to_owned());
        report.restarts = std::mem::take(&mut self.restarts);
        report.checks = std::mem::take(&mut self.checks);
        report.failover = self.failover.take();
        report.returned = self.returned.take();
        report.role_problem = self.roles.problem.take();
        report.has_no_probe = !self.plan.has_probe();
        report
    }

    fn has_failed_restart(&self) -> bool {
        self.restarts.iter().any(|it| it.error.is_some())
    }

    async fn exit_status(&self) -> Option<String> {
        timeout(Duration::ZERO, self.exit()).await.ok()
    }

    async fn new_probe(&self, ground: &Ground) -> Result<Probe, Error> {
        Probe::new(
            &self.plan,
            ground,
            &self.environment,
            &self.launcher,
            self.evidence.clone(),
        )
        .await
    }

    fn resume_probing(&mut self, probe: Probe) {
        let probing = keep_probing(probe, self.log.clone(), self.observer.clone());
        self.prober = Some(AbortOnDropHandle::new(tokio::spawn(probing)));
    }

    async fn pause_probing(&mut self) {
        if let Some(prober) = self.prober.take() {
            prober.abort();
            let _ = prober.await;
        }
        self.log.send_modify(|log| log.pending_ms = None);
    }

    /// Notes that its process was stopped at some time since `from_ms`.
    fn note_stop(&self, from_ms: u64) {
        let now_ms = self.observer.now_ms();
        if let Some(evidence) = &self.evidence {
            let times = (from_ms..now_ms).step_by(500).chain([now_ms]);
            evidence.lock().data.stops_ms.extend(times);
        }
    }

    async fn stop(&mut self, with_adopted: bool) {
        if let Some(process) = self.process.get_mut().take() {
            self.earlier_output
                .push(self.environment.redact(process.finish().await));
        }
        self.note_stop(self.observer.now_ms());
        while with_adopted && let Some((process, _launcher)) = self.adopted.pop() {
            self.earlier_output
                .push(self.environment.redact(process.finish().await));
        }
    }
}

async fn successful_calls(ground: &Ground) -> Result<Option<u64>, Error> {
    let clients = ground.other_clients().await?;
    Ok(clients.map(|clients| clients.iter().map(|client| client.succeeded).sum()))
}
