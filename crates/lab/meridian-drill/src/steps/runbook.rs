//! The step `run`. A command may change the cluster, so the drill then finds out what it has done.

use futures::{StreamExt, future::join_all, stream::FuturesUnordered};
use kms_procedures::promotion::NO_PROMOTION_VARIABLE;
use kms_types::Region;
use meridian_local::{
    control,
    error::io_error,
    fault::{Action, Fault},
    faults,
    layout::DataDir,
    node_key::NodeKey,
    report::ProcessState,
};
use meridian_runner::{CommandError, Environment, Process, Workspace, own_program, split};
use std::{
    collections::BTreeMap, env, ffi::OsString, os::unix::fs::symlink, pin::pin, time::Duration,
};
use tokio::time::{sleep, timeout};

use crate::{
    application::APP_ID_VARIABLE,
    catch_up,
    context::Context,
    definition::RunCommand,
    error::{Error, StepError},
    in_force::Ill,
    keys::DrillKey,
};

/// The wait for a silent Region between two steps would count as part of its outage.
const BRIEF_WAIT: Duration = Duration::from_millis(150);
/// The wait for a Region's response where a missed promotion would change a measurement.
const QUERY_TIMEOUT: Duration = Duration::from_secs(2);
/// The pause between two queries about a key grows with the number of keys, to limit the load.
const POLL_PER_KEY: Duration = Duration::from_millis(50);
const MAX_POLL: Duration = Duration::from_secs(1);

/// Returns the directories that are searched for a command's program, unless it is `meridian`.
pub(crate) fn search_path() -> OsString {
    env::var_os("PATH").unwrap_or("/usr/bin:/bin".into())
}

impl Context<'_> {
    pub(super) async fn run_command(&mut self, run: &RunCommand) -> Result<(), Error> {
        let mut environment = self.environment.command_environment().await?;
        // An installed `meridian` may be of another version than the cluster.
        let programs = tempfile::tempdir().map_err(io_error("write in", &env::temp_dir()))?;
        let link = programs.path().join("meridian");
        symlink(
            own_program().map_err(meridian_local::error::Error::from)?,
            &link,
        )
        .map_err(io_error("create", &link))?;
        let path = search_path();
        environment.set(
            "PATH",
            &format!("{}:{}", programs.path().display(), path.display()),
        );
        // On a deployment, a command without a target of its own must not find another one.
        environment.set(
            "MERIDIAN_DATA_DIR",
            "/nonexistent/name-the-deployment-with--operator",
        );
        let mut newest_fault = 0;
        if let Ok(dir) = self.environment.dir() {
            environment.set("MERIDIAN_DATA_DIR", &dir.root().to_string_lossy());
            newest_fault = faults::list(dir).await?.last().map_or(0, |it| it.id);
        }
        self.disturbance_begins();
        // Outages that the command causes are measured from here.
        self.planned(format!(
            "`{}` is run",
            kms_os::table::escape_text(&run.command)
        ));
        self.unfinished_command = Some((self.observer.now_ms(), newest_fault));
        self.moved_at_ms.clear();
        let attempted_promotion = programs.path().join("promotion");
        if self.aws_rules {
            environment.set(
                NO_PROMOTION_VARIABLE,
                &attempted_promotion.to_string_lossy(),
            );
        }
        let app_id = format!("meridian-step-{}", self.findings.steps.len() + 1);
        let evidence = self.collector.as_ref().map(|it| it.evidence.clone());
        if let Some(evidence) = &evidence {
            environment.set(APP_ID_VARIABLE, &app_id);
            evidence.lock().set_command_end(&app_id, u64::MAX);
        }
        let fault_ends = |it: &Self| Vec::from_iter(it.faults.windows().iter().map(|it| it.to_ms));
        let ends_before = fault_ends(self);
        let result = self.execute(run, &mut environment).await;
        if let Some(evidence) = &evidence {
            evidence
                .lock()
                .set_command_end(&app_id, self.observer.now_ms());
        }
        self.has_tried_promotion |= attempted_promotion.exists();
        let followed = self.follow_command().await;
        self.has_runbook_effect |= fault_ends(self) != ends_before;
        result.map_err(StepError::from)??;
        followed
    }

    /// Takes over what the last command has changed, also if its step was cut short.
    pub(super) async fn follow_command(&mut self) -> Result<(), Error> {
        let Some((from_ms, newest_fault)) = self.unfinished_command else {
            return Ok(());
        };
        let to_ms = self.observer.now_ms();
        if let Ok(dir) = self.environment.dir() {
            self.follow_faults(dir, newest_fault, from_ms).await?;
        }
        self.unfinished_command = None;
        self.last_command = Some((from_ms, to_ms));
        self.track_region_outages();
        self.note_moves(BRIEF_WAIT, to_ms).await?;
        self.follow_identity_home(from_ms).await
    }

    /// A command may only have triggered the failover, which then continues during later steps.
    fn awaits_failover(&self) -> bool {
        self.region_outages.iter().any(|outage| {
            // The command may also have caused the outage.
            let had_command = self
                .last_command
                .is_some_and(|(_, to_ms)| to_ms >= outage.from_ms);
            had_command && outage.to_ms.is_none() && !outage.remaining_keys.is_empty()
        })
    }

    /// Waits, and notes when such a failover moves each key.
    pub(super) async fn hold(&mut self, time: Duration) {
        match self.awaits_failover() {
            true => self.moved_at_ms = self.watch_primaries(sleep(time)).await.1,
            false => sleep(time).await,
        }
    }

    /// Takes over what such a failover has moved during the last step, and updates the outages.
    pub(crate) async fn follow_failover(&mut self) -> Result<(), Error> {
        if self.awaits_failover() {
            self.follow_primaries(BRIEF_WAIT).await?;
        }
        // The identity home may move later than the last key.
        self.follow_identity_home(self.observer.now_ms()).await?;
        // Last, because an outage that this step has ended would accept no further move.
        self.track_region_outages();
        Ok(())
    }

    /// Notes the keys whose primary a command has moved. Waits `limit` for each Region, or longer
    /// for the keys of an unavailable one.
    pub(super) async fn follow_primaries(&mut self, limit: Duration) -> Result<(), Error> {
        self.note_moves(limit, self.observer.now_ms()).await
    }

    async fn note_moves(&mut self, limit: Duration, now_ms: u64) -> Result<(), Error> {
        let Some((from_ms, to_ms)) = self.last_command else {
            return Ok(());
        };
        let keys = self.keys.all();
        let found = join_all(keys.iter().map(|key| self.new_primary(key, limit))).await;
        for (key, to) in keys.into_iter().zip(found) {
            let Some(to) = to else { continue };
            self.has_runbook_effect = true;
            self.observer
                .event(format!("{to} is primary of `{}`", key.id));
            // Only these keys were queried long enough after the command to rule out a move.
            let mut outages = self.region_outages.iter();
            let was_left = outages.any(|it| {
                it.from_ms <= to_ms && it.lasts_until(to_ms) && it.remaining_keys.contains(&key.id)
            });
            let latest_ms = if was_left { now_ms } else { to_ms };
            let at_ms = self.moved_at_ms.remove(&key.id).unwrap_or(latest_ms);
            let promotion = self.promoted(&to, self.is_failback(&key.primary, &to), from_ms, at_ms);
            for outage in self
                .region_outages
                .iter_mut()
                .filter(|it| it.region == key.primary)
            {
                outage.record_move(&key.id, &promotion, true);
            }
            self.took_over(&key.primary.clone(), &to, vec![key]).await?;
        }
        Ok(())
    }

    async fn execute(
        &mut self,
        run: &RunCommand,
        environment: &mut Environment,
    ) -> Result<Result<(), StepError>, CommandError> {
        let workspace = Workspace::create(environment)?;
        let from_ms = self.observer.now_ms();
        let mut process = Process::start(&split(&run.command)?, environment, &workspace)?;
        let command = timeout(run.within.duration(), process.wait());
        // The command may kill the application, and wait until its process is gone.
        let reaping = async {
            if let Some(application) = &self.application {
                application.exit().await;
            }
            std::future::pending().await
        };
        let (ended, moved_at_ms) = tokio::select! {
            watched = self.watch_primaries(command) => watched,
            never = reaping => never,
        };
        self.moved_at_ms = moved_at_ms;
        let took_ms = self.observer.now_ms() - from_ms;
        let output = match &mut self.application {
            Some(application) if ended.is_ok() && process.has_processes() => {
                let output = process.output_so_far().await;
                application.adopt(process, workspace);
                self.has_runbook_effect = true;
                if !application.is_started_by_drill() {
                    self.findings.warnings.push(format!(
                        "the processes that `{}` started have ended with the drill; if your \
                         service was among them, start it again",
                        kms_os::table::escape_text(&run.command)
                    ));
                }
                output
            }
            _ => process.finish().await,
        };
        let output = environment.redact(output);
        for line in output.lines() {
            self.observer.event(format!("| {line}"));
        }
        if let Some(step) = &mut self.current {
            step.output = Some(output);
        }
        let Some(status) = ended.ok().transpose()? else {
            return Ok(Err(StepError::CommandTimedOut(run.within)));
        };
        self.observer.event(format!(
            "the command ended with {status} after {took_ms} ms"
        ));
        Ok(match status.code() == Some(run.exit_code.into()) {
            true => Ok(()),
            false => Err(StepError::WrongExitCode(status, run.exit_code)),
        })
    }

    /// Awaits `command`, and also returns when each key was first seen with a new primary.
    async fn watch_primaries<T>(
        &self,
        command: impl Future<Output = T>,
    ) -> (T, BTreeMap<String, u64>) {
        let mut keys = self.keys.all();
        keys.retain(|key| key.multi_region);
        let pause = MAX_POLL.min(POLL_PER_KEY * keys.len() as u32);
        let watches = keys.into_iter().map(|key| async move {
            loop {
                sleep(pause).await;
                if self.new_primary(&key, QUERY_TIMEOUT).await.is_some() {
                    return (key.id, self.observer.now_ms());
                }
            }
        });
        let mut watches = FuturesUnordered::from_iter(watches);
        let mut command = pin!(command);
        let mut moved_at_ms = BTreeMap::new();
        loop {
            tokio::select! {
                ended = &mut command => return (ended, moved_at_ms),
                Some((id, at_ms)) = watches.next() => moved_at_ms.insert(id, at_ms),
            };
        }
    }

    async fn follow_faults(
        &mut self,
        dir: &DataDir,
        newest: u64,
        from_ms: u64,
    ) -> Result<(), Error> {
        let records = faults::list(dir).await?;
        let report = control::report(dir).await?;
        let now_ms = self.observer.now_ms();
        for record in records.into_iter().filter(|it| it.id > newest) {
            let what = record.description.clone();
            let at_ms = now_ms.saturating_sub(record.age_ms);
            match &record.fault {
                Fault::Process { .. } if !record.active => {
                    self.faults.injected(what, record, at_ms)
                }
                Fault::Process {
                    action: Action::Pause,
                    nodes,
                } => self.faults.nodes(what, nodes, Ill::Frozen, at_ms),
                Fault::Process { nodes, .. } => self.faults.nodes(what, nodes, Ill::Down, at_ms),
                _ => self.faults.injected(what, record, at_ms),
            }
        }
        let running = report
            .nodes()
            .filter(|(_, node)| node.process == ProcessState::Running);
        let running = running.map(|(region, node)| NodeKey::new(&region.name, node.id));
        let ill = [Ill::Down, Ill::Frozen]
            .map(|ill| self.faults.ill(ill))
            .concat();
        let started: Vec<NodeKey> = running.filter(|node| ill.contains(node)).collect();
        self.started
            .extend(started.iter().map(|node| (node.region.clone(), from_ms)));
        self.faults.mended(&started, now_ms);
        self.update_faults(now_ms).await
    }

    async fn new_primary(&self, key: &DrillKey, mut limit: Duration) -> Option<Region> {
        let callers = self.callers.uncounted();
        // A Region that has lost the key may not know that yet.
        let deposed = self
            .moved
            .iter()
            .find(|it| it.key.id == key.id)
            .map(|it| &it.from);
        let mut live = self.live();
        if self.is_unavailable(&key.primary) {
            live.retain(|region| *region != key.primary);
            limit = limit.max(QUERY_TIMEOUT);
        }
        let regions = live
            .iter()
            .filter(|it| key.multi_region && Some(*it) != deposed);
        let queries = regions.map(async |region| {
            let seen = timeout(limit, catch_up::shared(&callers, region, key)).await;
            let named: Region = seen.ok()??.primary.parse().ok()?;
            let is_first_hand = named == *region || *region == key.primary;
            (named != key.primary && is_first_hand).then_some(named)
        });
        let mut queries = FuturesUnordered::from_iter(queries);
        while let Some(found) = queries.next().await {
            if found.is_some() {
                return found;
            }
        }
        // An unavailable primary cannot confirm that the key went back, so all the others must.
        let former = deposed.filter(|it| {
            self.is_unavailable(&key.primary) && !self.is_unavailable(it) && live.contains(it)
        })?;
        for region in &live {
            let seen = timeout(limit, catch_up::shared(&callers, region, key)).await;
            let seen = seen.ok()??;
            // A Region that is still handing the key over names itself too.
            if seen.primary != former.as_str() || seen.state == "Updating" {
                return None;
            }
        }
        Some(former.clone())
    }
}
