//! Runs the application's commands: its start and restart, its check and its failover.

use meridian_local::error::io_error;
use meridian_runner::{Environment, profiles};
use std::time::{Duration, Instant};
use tokio::time::{sleep, timeout};

use super::{
    APP_ID_VARIABLE, Application, START_TIMEOUT,
    evidence::CHECK_ID,
    log::{CommandRun, RegionReturn, RestartAttempt},
    probe::Probe,
    probing::PROBE_INTERVAL,
    process::{MAX_ERROR_LINES, quoted, result_of, run},
    recovery::Sample,
};
use crate::{
    definition::{Claim, Time},
    error::Error,
    ground::Ground,
};

const FAILOVER_ID: &str = "meridian-failover";
/// After a failure, the check must succeed this often in a row, so that it does not pass by luck.
const CONFIRMATIONS: u64 = 3;
/// What a busy machine may add to the usual time of a check.
const CHECK_SLACK_MS: u64 = 2_000;
const CHECK_PAUSE: Duration = Duration::from_millis(500);

impl Application {
    /// Returns why the drill cannot restart it, if so.
    pub fn restart_obstacle(&self) -> Option<&'static str> {
        match (&self.plan.restart, &self.plan.command) {
            (Some(_), _) => None,
            (None, None) => Some("the drill did not start the application"),
            (None, Some(_)) => self
                .has_own_processes
                .then_some("the failover has started another process"),
        }
    }

    /// Stops and starts it. The time without service is planned, so no probe counts as failed.
    pub async fn restart(
        &mut self,
        ground: &Ground,
        within: Option<Time>,
        rto: Option<Time>,
        is_during_fault: bool,
    ) -> Result<(), Error> {
        if self.has_failed_restart() {
            self.observer
                .event("skipped, because the last restart failed");
            return Ok(());
        }
        let limit = within.unwrap_or(self.limit(rto, self.start_ms));
        let attempt = self.relaunch(ground, limit).await?;
        if !is_during_fault {
            self.start_ms.get_or_insert(attempt.to_ms - attempt.from_ms);
        }
        self.restarts.push(attempt);
        Ok(())
    }

    /// Returns when its last restart ended, or zero.
    pub fn restarted_ms(&self) -> u64 {
        self.restarts.last().map_or(0, |it| it.to_ms)
    }

    /// Runs the check, unless it or a restart has failed. An application may take until
    /// `deadline_ms` to fail over, so the check is repeated until then.
    pub async fn check(&mut self, rto: Option<Time>, deadline_ms: u64) {
        let has_failed =
            self.has_failed_restart() || self.checks.iter().any(|it| it.error.is_some());
        if !has_failed {
            let run = self.repeat_check(rto, deadline_ms).await;
            self.checks.extend(run);
        }
    }

    /// Once the lost Regions are back, restarts it, so that it uses them again, and runs the check.
    pub async fn examine_return(
        &mut self,
        ground: &Ground,
        rto: Option<Time>,
    ) -> Result<(), Error> {
        let serves = self
            .log
            .borrow()
            .ended
            .last()
            .is_some_and(|it| it.error.is_none());
        let mut back = RegionReturn {
            from_ms: self.observer.event("the Region is back"),
            serves,
            ..RegionReturn::default()
        };
        // A restart would hide that its process has ended.
        let may_restart = self.restart_obstacle().is_none()
            && !self.plan.waive.contains(&Claim::Starts)
            && (self.plan.restart.is_some() || self.exit_status().await.is_none());
        if serves && may_restart {
            back.restart = Some(self.relaunch(ground, self.limit(None, None)).await?);
        }
        if serves && back.restart.iter().all(|it| it.error.is_none()) {
            back.check = self.repeat_check(rto, 0).await;
        }
        self.returned = Some(back);
        Ok(())
    }

    async fn repeat_check(&self, rto: Option<Time>, deadline_ms: u64) -> Option<CommandRun> {
        let command = self.plan.check.as_ref()?;
        let limit = self.limit(rto, Some(self.check_ms));
        let from_ms = self.observer.event("running the check");
        let mut failures = 0;
        let mut missing = 1;
        let error = loop {
            match self.run_check(command, limit).await {
                Ok(()) if missing == 1 => break None,
                Ok(()) => missing -= 1,
                Err(why) => {
                    failures += 1;
                    missing = CONFIRMATIONS;
                    if self.observer.now_ms() >= deadline_ms {
                        break Some(why);
                    }
                    sleep(CHECK_PAUSE).await;
                }
            }
        };
        let to_ms = self.note_end("the check", error.as_deref());
        Some(CommandRun {
            from_ms,
            to_ms,
            failures,
            error,
        })
    }

    /// Probes once more, after the service has been stopped for good.
    pub(super) async fn still_serves(&self, ground: &Ground) -> bool {
        let Ok(mut probe) = self.new_probe(ground).await else {
            return true;
        };
        let probed = timeout(self.limit_without_service().duration(), probe.check()).await;
        probed.is_ok_and(|it| it.1.is_ok())
    }

    /// Only a check that needs the running service can depend on what that read at its start. So
    /// this runs it once more, too.
    pub(super) async fn doubt_check(&self, still_serves: bool) -> Option<&'static str> {
        let command = self.plan.check.as_ref()?;
        if still_serves {
            return Some("the drill cannot stop it to see whether your check needs it");
        }
        let ran = self.run_check(command, self.limit_without_service()).await;
        ran.is_ok()
            .then_some("your check also succeeds while it is stopped")
    }

    /// A probe or a check that takes longer is waiting for the service, and so needs it.
    fn limit_without_service(&self) -> Time {
        let log = self.log.borrow();
        // The last sample may be a restart's, which has no length.
        let successes = log.ended.iter().filter(|it| it.error.is_none());
        let probe_ms = successes.map(|it| it.to_ms - it.from_ms).max().unwrap_or(0);
        Time::from_ms(2 * self.check_ms.max(probe_ms) + CHECK_SLACK_MS)
    }

    /// Marks the check's own requests, which show nothing about the application's failover.
    pub(super) async fn run_check(&self, command: &str, limit: Time) -> Result<(), String> {
        let mut environment = self.environment.clone();
        environment.set(APP_ID_VARIABLE, CHECK_ID);
        run(command, &environment, &self.launcher, limit).await
    }

    /// Runs the failover command once. The probes go on, so it counts towards the RTO.
    pub async fn fail_over(&mut self, rto: Option<Time>) {
        let Some(command) = self
            .plan
            .failover
            .clone()
            .filter(|_| self.failover.is_none())
        else {
            return;
        };
        // Its requests are a runbook's, and those of a process that outlives it the application's.
        let evidence = self.evidence.clone();
        let set_end = |ms| {
            evidence
                .iter()
                .for_each(|it| it.lock().set_command_end(FAILOVER_ID, ms))
        };
        let mut environment = self.environment.clone();
        environment.set(APP_ID_VARIABLE, FAILOVER_ID);
        set_end(u64::MAX);
        let from_ms = self.observer.event("running the failover command");
        let error = self
            .run_and_adopt(&command, &environment, self.limit(rto, Some(0)))
            .await
            .err();
        let to_ms = self.note_end("the failover command", error.as_deref());
        set_end(to_ms);
        let failures = error.is_some().into();
        self.failover = Some(CommandRun {
            from_ms,
            to_ms,
            failures,
            error,
        });
    }

    /// Returns the time limit during a fault of what takes `usual_ms` without one.
    pub(super) fn limit(&self, rto: Option<Time>, usual_ms: Option<u64>) -> Time {
        let by_rto = rto
            .zip(usual_ms)
            .map(|(rto, ms)| Time::from_ms(rto.as_ms().saturating_add(ms.next_multiple_of(1_000))));
        by_rto.or(self.plan.start_within).unwrap_or(START_TIMEOUT)
    }

    fn note_end(&self, what: &str, error: Option<&str>) -> u64 {
        self.observer
            .event(format!("{what} {}", error.unwrap_or("has succeeded")))
    }

    pub(super) async fn relaunch(
        &mut self,
        ground: &Ground,
        limit: Time,
    ) -> Result<RestartAttempt, Error> {
        self.pause_probing().await;
        let exit = self.exit_status().await;
        // The wait is no error, but the stop conditions must see it.
        self.log
            .send_modify(|log| log.pending_ms = Some(self.observer.now_ms()));
        let had_ended = exit
            .clone()
            .filter(|_| self.adopted.is_empty() && !self.may_be_replaced);
        if self.plan.restart.is_none() {
            self.stop(exit.is_some()).await;
            // The old process's last requests must not count as a success of the new one.
            sleep(3 * PROBE_INTERVAL).await;
        }
        profiles::forget_sessions(&self.environment)
            .map_err(io_error("clean up", self.launcher.workspace.path()))?;
        let mut probe = self.new_probe(ground).await?;
        let from_ms = self.observer.event("restarting the application");
        let mut outlived_command = false;
        let error = if let Some(command) = self.plan.restart.clone() {
            let ran = self
                .run_and_adopt(&command, &self.environment.clone(), limit)
                .await;
            self.note_stop(from_ms);
            match ran {
                Err(why) => Some(format!("the restart command {why}")),
                Ok(()) => {
                    probe = self.new_probe(ground).await?;
                    let left_ms = (from_ms + limit.as_ms()).saturating_sub(self.observer.now_ms());
                    await_success(&mut probe, left_ms, limit).await.err()
                }
            }
        } else if self.plan.probe.is_some() && probe.check().await.1.is_ok() {
            // A container may outlive the command that started it, with its caches.
            outlived_command = true;
            Some("the probe still succeeded after the command was stopped".to_owned())
        } else {
            self.launch(&mut probe, limit).await.err()
        };
        let to_ms = self.observer.event(match &error {
            Some(why) => format!("the application did not restart: {why}"),
            None => "the application has restarted".to_owned(),
        });
        self.log.send_modify(|log| log.pending_ms = None);
        let sample = Sample {
            from_ms: if error.is_some() { from_ms } else { to_ms },
            to_ms,
            error: error.clone(),
        };
        if !outlived_command {
            self.log.send_modify(|log| log.ended.push(sample));
        }
        self.resume_probing(probe);
        Ok(RestartAttempt {
            from_ms,
            to_ms,
            error,
            had_ended,
            outlived_command,
        })
    }

    /// Starts the command, if there is one, and returns when the first successful probe began.
    pub(super) async fn launch(
        &mut self,
        probe: &mut Probe,
        limit: Time,
    ) -> Result<Instant, String> {
        let command = self.plan.command.as_ref();
        *self.process.get_mut() = command
            .map(|it| self.launcher.spawn(it, &self.environment))
            .transpose()?;
        let result = tokio::select! {
            result = await_success(probe, limit.as_ms(), limit) => result,
            how = self.exit() => Err(format!("it ended with {how}")),
        };
        match (result, self.process.get_mut()) {
            (Err(why), Some(process)) => Err(why
                + &quoted(
                    &self.environment,
                    &process.bytes_so_far().await,
                    MAX_ERROR_LINES,
                )),
            (result, _) => result,
        }
    }

    /// Runs a command that may replace the application's process, and keeps what it leaves running.
    async fn run_and_adopt(
        &mut self,
        command: &str,
        environment: &Environment,
        limit: Time,
    ) -> Result<(), String> {
        self.may_be_replaced = true;
        let mut process = self.launcher.spawn(command, environment)?;
        // The command may kill the application, and wait until its process is gone.
        let reaping = async {
            self.exit().await;
            std::future::pending().await
        };
        let ended = tokio::select! {
            ended = timeout(limit.duration(), process.wait()) => ended,
            never = reaping => never,
        };
        let output = quoted(environment, &process.bytes_so_far().await, MAX_ERROR_LINES);
        if ended.is_ok() && process.has_processes() {
            self.has_own_processes = true;
            self.adopted.push((process, self.launcher.clone()));
        }
        result_of(ended, limit.duration(), &output)
    }
}

/// Probes for `left_ms`, which is what remains of `limit`.
async fn await_success(probe: &mut Probe, left_ms: u64, limit: Time) -> Result<Instant, String> {
    let mut last = if probe.is_active() {
        "no response"
    } else {
        "it made no KMS request"
    }
    .to_owned();
    let probing = async {
        loop {
            match probe.check().await {
                (started, Ok(())) => return started,
                (_, Err(error)) => last = error,
            }
            sleep(PROBE_INTERVAL).await;
        }
    };
    let result = timeout(Duration::from_millis(left_ms), probing).await;
    result.map_err(|_| format!("no probe succeeded within {limit} ({last})"))
}
