//! Runs an experiment: the load first, then step after step while the stop conditions are watched,
//! then the final checks.

use kms_admin::node_file::Role;
use meridian_report::Verdict;
use std::sync::Arc;
use tokio_util::sync::CancellationToken;

use crate::{
    change_prober::ChangeProber,
    changes::ChangeStream,
    checks::Check,
    conditions::{self, Machine, Program, Run},
    context::Context,
    definition::{Definition, Step, Written},
    error::Error,
    ground::Ground,
    interrupt::deferred,
    latency,
    load::Load,
    observer::Observer,
    parts,
    recovery::with_ends,
    report::{ClusterShape, Report, StepOutcome, StepRun, VERSION},
    requests,
    verdict::RunStatus,
};

/// Runs `definition` in `environment`; the report says how it went, also if `interrupt` was
/// cancelled. An error only if the experiment could not begin: the cluster does not fit, or keys
/// cannot be made.
pub async fn run(
    definition: &Definition,
    run: &Run,
    environment: &Ground,
    observer: &Arc<Observer>,
    interrupt: &CancellationToken,
) -> Result<Report, Error> {
    observer.entitled(definition.name.clone());
    let reported = tokio::select! {
        reported = experiment(definition, run, environment, observer, interrupt) => reported,
        never = observer.show_progress() => match never {},
    };
    observer.end_progress();
    reported
}

async fn experiment(
    definition: &Definition,
    run: &Run,
    environment: &Ground,
    observer: &Arc<Observer>,
    interrupt: &CancellationToken,
) -> Result<Report, Error> {
    let machine = Machine::now();
    let mut context = tokio::select! {
        context = Context::prepare(definition, environment, observer, run) => context?,
        () = interrupt.cancelled() => return Err(Error::Interrupted),
    };
    // Before the first step and beside all of them (ADR 0017): no step can leave out what is
    // observed.
    let traffic = begin_traffic(&context, definition, run.seed);
    // Watched beside the steps: a step may wait for what a violation has made impossible.
    let stop = definition.stop.clone();
    let watched = observer.clone();
    let began_ms = observer.now_ms();
    let probes = context.application.as_ref().map(|it| it.probes());
    let suffering = stop.watch_application(&watched, probes);
    let ended = tokio::select! {
        ended = context.carry_out_all(definition) => Ended::ByItself(ended),
        reason = deferred(stop.watch(&watched)) => Ended::Stopped(reason),
        reason = deferred(suffering) => Ended::ApplicationSuffers(reason),
        () = interrupt.cancelled() => Ended::Interrupted,
    };
    // A step that fails ends the steps and not the drill (ADR 0017): the final checks follow all
    // the same.
    let mut stopped = match ended {
        Ended::ByItself(Ok(())) => None,
        Ended::ByItself(Err(error)) => {
            let since_ms = context.current.as_ref().map(|step| step.from_ms);
            Some(context.cut_short(
                StepOutcome::Failed,
                &error.explain(),
                since_ms.filter(|_| error.is_timeout()),
            ))
        }
        Ended::Stopped(reason) => {
            let now_ms = observer.now_ms();
            let since_ms = match now_ms - began_ms >= stop.time_limit.as_ms() {
                true => began_ms,
                false => now_ms.saturating_sub(crate::targets::AFTERMATH_MS),
            };
            let since_ms = observer.violations().is_empty().then_some(since_ms);
            Some(context.cut_short(StepOutcome::Stopped, &reason, since_ms))
        }
        Ended::ApplicationSuffers(reason) => {
            Some(context.cut_short(StepOutcome::Stopped, &reason, None))
        }
        Ended::Interrupted => {
            let reason = context.cut_short(StepOutcome::Interrupted, INTERRUPTED, None);
            context.leave(Some(traffic)).await;
            return Ok(context.report(definition, run, machine, Some(reason)));
        }
    };
    observer.entitled("final checks".to_owned());
    let checked = tokio::select! {
        () = context.final_checks(traffic, &definition.targets) => true,
        () = interrupt.cancelled() => false,
    };
    if !checked {
        stopped = Some(context.cut_short(StepOutcome::Interrupted, INTERRUPTED, None));
        context.leave(None).await;
    }
    Ok(context.report(definition, run, machine, stopped))
}

const INTERRUPTED: &str = "interrupted by a signal";

/// How the steps came to their end.
enum Ended {
    ByItself(Result<(), Error>),
    Stopped(String),
    ApplicationSuffers(String),
    Interrupted,
}

/// What runs beside the steps.
pub struct Traffic {
    load: Load,
    stream: ChangeStream,
    prober: ChangeProber,
}

impl Traffic {
    /// Stops all of it; calls under way are finished, so that nothing returned goes unseen.
    pub async fn stop(self) {
        tokio::join!(self.load.stop(), self.stream.stop(), self.prober.stop());
    }
}

fn begin_traffic(context: &Context<'_>, definition: &Definition, seed: u64) -> Traffic {
    let plan = &definition.load;
    let load = Load::start(
        &context.callers,
        &context.keys,
        &context.regions,
        plan.rate,
        seed,
        &definition.name,
    );
    let stream = context
        .changes
        .start(plan.changes, seed.wrapping_add(1_000));
    let prober = ChangeProber::start(&context.callers, &context.keys, &context.changes.probed);
    context.observer.event(format!(
        "{} operations per second in each Region; seed {seed}",
        plan.rate
    ));
    Traffic {
        load,
        stream,
        prober,
    }
}

impl Context<'_> {
    async fn carry_out_all(&mut self, definition: &Definition) -> Result<(), Error> {
        let steps = definition.steps().count();
        let has_restart_step = definition
            .steps()
            .any(|it| matches!(it.step, Step::RestartApp(_)));
        for written in definition.steps() {
            self.begin_step(&written, steps);
            self.carry_out(written.step).await?;
            self.update_faults(self.observer.now_ms()).await?;
            self.follow_failover().await?;
            self.watch_catching_up();
            self.fail_over_application().await;
            // The final checks end the faults that remain after the last step.
            if definition
                .steps()
                .nth(written.number)
                .is_none_or(|next| next.step.ends_fault())
            {
                self.examine_application(has_restart_step).await?;
            }
            self.end_step(StepOutcome::Done);
        }
        Ok(())
    }

    fn begin_step(&mut self, written: &Written<'_>, steps: usize) {
        let step = format!("step {} of {steps}: {}", written.number, written.text);
        self.observer.entitled(step.clone());
        let from_ms = self.observer.event(step);
        self.current = Some(StepRun {
            number: written.number,
            line: written.line,
            step: written.text.to_owned(),
            from_ms,
            to_ms: from_ms,
            outcome: StepOutcome::Done,
            output: None,
        });
    }

    fn end_step(&mut self, outcome: StepOutcome) {
        if let Some(step) = self.current.take() {
            self.findings.steps.push(StepRun {
                to_ms: self.observer.now_ms(),
                outcome,
                ..step
            });
        }
    }

    /// No step follows this one; the answer is why, with the step. A stall of the machine after
    /// `late_since_ms` may be the cause.
    fn cut_short(
        &mut self,
        outcome: StepOutcome,
        reason: &str,
        late_since_ms: Option<u64>,
    ) -> String {
        let step = self
            .current
            .as_ref()
            .map(|step| format!("step {} (line {}), {}", step.number, step.line, step.step));
        let step = step.unwrap_or_else(|| "in the final checks".to_owned());
        let name = match outcome {
            StepOutcome::Stopped => "no stop condition is met",
            StepOutcome::Done | StepOutcome::Failed => "every step is carried out",
            StepOutcome::Interrupted => "everything is carried out and checked",
        };
        let check = match outcome {
            StepOutcome::Interrupted => Check::inconclusive(name, format!("{step}: {reason}")),
            _ => Check::new(name, false, format!("{step}: {reason}")),
        };
        let overrun = late_since_ms.map(|since_ms| self.observer.overrun_since(since_ms));
        self.findings
            .checks
            .extend([check.unless_stalled(overrun, &self.observer.stalls())]);
        self.observer.event(format!("stopped: {step}: {reason}"));
        self.interrupted = outcome == StepOutcome::Interrupted;
        self.end_step(outcome);
        format!("{step}: {reason}")
    }

    fn report(
        self,
        definition: &Definition,
        run: &Run,
        machine: Machine,
        stopped: Option<String>,
    ) -> Report {
        let cluster = self.environment.cluster();
        let witness = cluster
            .regions
            .iter()
            .find(|region| region.role == Role::Witness);

        let end_ms = self.observer.now_ms();
        let checks = self.findings.checks.into_list();
        let verdict = match self.interrupted {
            true => RunStatus::Interrupted,
            false => Verdict::overall(checks.iter().map(|check| check.outcome)).into(),
        };
        let unjudged = self.findings.measures.iter().filter(|it| it.is_unjudged());
        let mut not_judged = Vec::from_iter(unjudged.map(|it| it.full_name()));
        let mut reasons = self.findings.not_judged;
        not_judged.extend(Vec::from_iter(
            reasons
                .keys()
                .filter(|it| !not_judged.contains(it))
                .cloned(),
        ));
        for name in &not_judged {
            reasons
                .entry(name.clone())
                .or_insert(crate::targets::SHORTENED);
        }
        let began = self.observer.began();
        let disturbances = self.findings.disturbances;
        let timeline = with_ends(self.observer.events(), &disturbances);
        let requests = self.observer.requests();
        let mut warnings = self.findings.warnings;
        // These are about Meridian's own clients.
        if self.findings.application.is_none() {
            let measures = &self.findings.measures;
            let rate = definition.load.rate;
            warnings.extend(crate::targets::rto_warnings(
                measures,
                &disturbances,
                &requests,
                rate,
            ));
        }
        Report {
            version: VERSION,
            drill: definition.name.clone(),
            description: definition.description.clone(),
            started: began.to_rfc3339(),
            started_ms: began.as_millis(),
            seed: run.seed,
            command: run.command.clone(),
            program: Program::default(),
            machine: machine.in_the_end(),
            load: conditions::Load::of(&definition.load, run.pace),
            cluster: ClusterShape {
                regions: self.regions.iter().map(ToString::to_string).collect(),
                witness: witness.map(|region| region.name.to_string()),
                nodes_per_region: cluster
                    .data_regions()
                    .next()
                    .map_or(0, |region| region.nodes.len()),
            },
            lost: self.parts.get("lost").map(ToString::to_string),
            promoted: parts::successor(&self.parts).map(ToString::to_string),
            parts: self
                .parts
                .iter()
                .map(|(name, region)| (name.clone(), region.to_string()))
                .collect(),
            not_judged,
            not_judged_because: reasons,
            unmet_requests: self.findings.unmet_requests,
            measures: self.findings.measures,
            figures: self.findings.figures,
            rpo: self.findings.rpo,
            counts: self.observer.counts(),
            checkpoints: self.findings.checkpoints,
            verdict,
            stalls: self.observer.stalls(),
            passed: verdict == RunStatus::Passed,
            checks,
            warnings,
            stopped,
            steps: self.findings.steps,
            faults: self.faults.windows().to_vec(),
            disturbances,
            outages: self.findings.outages,
            application: self.findings.application,
            failing_clients: self.findings.failing_clients,
            latency: latency::series(&requests::samples(&requests), end_ms),
            end_ms,
            timeline,
        }
    }
}
