//! The runs of one job: the setup, two baselines, and then one run for each fault.

use kms_os::error::explain;

use crate::{
    accepted::KeyLabels,
    cost::{Cost, billed_keys},
    error::Error,
    files::{Isolation, sandbox::Checkpoint},
    job::{Job, require_correct, stopped},
    judge::{
        Judgement, Reference, caveats, delivery::FaultDelivery, disclosure::SecretFinder, judge,
    },
    progress,
    replicas::{Repeat, Replicas},
    report::RunEntry,
    run::{Ending, Run},
    scenario::Scenario,
    trace::{Call, is_multi_region, operations},
    weakness::Weakness,
};

/// The name of the first run, which has no fault.
pub(crate) const BASELINE: &str = "baseline";
/// The name of the check that needs no run.
pub(crate) const REPLICAS: &str = "replicas";
/// How often a run is made whose fault comes too late for the program's timeout.
const MAX_DELIVERY_ATTEMPTS: usize = 4;

pub(crate) struct Examination<'j, 'a> {
    job: &'j mut Job<'a>,
    pub(crate) reference: Reference,
    /// Whether the check passes before the program has run.
    pub(crate) is_check_vacuous: bool,
    labels: KeyLabels,
    /// What the baseline's ciphertexts lack in other Regions. `None` if there are none.
    replicas: Option<Judgement>,
    pub(crate) cost: Cost,
}

/// A run that does not apply, with the reason.
pub(crate) type Skipped = &'static str;

impl<'j, 'a> Examination<'j, 'a> {
    /// Starts the cluster, and runs the setup and the first baseline.
    pub(crate) async fn begin(job: &'j mut Job<'a>, is_first_job: bool) -> Result<Self, Error> {
        let options = job.test.options;
        let say = |line| _ = is_first_job.then(|| progress(line));
        job.cluster.start().await?;
        if let Some(front) = job.proxy.drop_in() {
            front.start_recording().await?;
            front.prepare(job.test.regions.to_vec()).await?;
        }
        let mut labels = KeyLabels::default();
        let mut setup_calls = Vec::new();
        if let Some(seed) = &options.seed {
            job.cluster.seed(seed, job.account).await?;
            labels
                .add_seed(seed, &job.keys, job.test.regions, job.account)
                .await?;
        }
        if let Some(command) = &options.setup {
            say("Running the setup.");
            // The setup may ask for a reset.
            if job.proxy.drop_in().is_some() {
                job.cluster.save().await?;
            }
            let setup = job.execute(command, None).await?;
            require_correct("the setup", &setup)?;
            job.keys.settle(&setup.calls).await?;
            labels.add_setup(&setup.calls);
            setup_calls = setup.calls;
        }
        if let Some(front) = job.proxy.drop_in() {
            job.emulator_state = Some(front.checkpoint().await?);
        }
        job.sandbox.save(Checkpoint::AfterSetup)?;
        job.cluster.save().await?;
        let inputs = job.sandbox.inputs();
        say("Running the program without faults.");
        (job.is_cluster_changed, job.has_new_keys) = (false, false);
        let reset = job.reset(BASELINE).await;
        // The setup's keys are kept together with those of this run, whose outputs are kept too.
        job.has_new_keys = true;
        reset?;
        let first = run_checked(job).await?;
        require_correct("without any fault, the program", &first)?;
        job.sandbox.keep_caches()?;
        let mut seeded = options.seed.iter().flat_map(|seed| &seed.keys);
        if (seeded.any(|key| !key.replicas.is_empty())
            || is_multi_region(setup_calls.iter().chain(&first.calls)))
            && !options.policy.must_fail_over.replace(true)
        {
            say(
                "It uses a second Region or a multi-Region key, so it must survive a Region's loss.",
            );
        }
        let reference = Reference {
            first,
            inputs,
            ..Reference::default()
        };
        Ok(Self {
            job,
            reference,
            is_check_vacuous: false,
            labels,
            replicas: None,
            cost: Cost::default(),
        })
    }

    /// Runs the second baseline, and looks at the keys that it has used.
    pub(crate) async fn learn(&mut self) -> Result<(), Error> {
        let job = &mut *self.job;
        let first = &self.reference.first;
        if first.calls.is_empty() {
            let why = "the program made no KMS request; it must take its endpoint from AWS_ENDPOINT_URL_KMS";
            return Err(Error::Stopped(why.into()));
        }
        if job.test.options.check.is_some() {
            // After a run and a reset, so that this also finds data that the reset misses.
            job.reset("check").await?;
            self.is_check_vacuous = job
                .run_check()
                .await?
                .is_some_and(|check| check.has_succeeded());
        }
        job.reset(BASELINE).await?;
        let baseline = run_checked(job).await?;
        if !baseline.is_correct() || operations(&baseline.calls) != operations(&first.calls) {
            let advice = "two runs without faults differ; name the directories that the program \
                 changes with --state, and reset its database with --reset. The second run";
            return Err(stopped(advice, &baseline));
        }
        job.keys.settle(&baseline.calls).await?;
        let mut described = Vec::new();
        for arn in billed_keys(&baseline.calls) {
            // Without access to a key, it is priced as a symmetric one.
            described.extend(job.keys.describe(arn).await.ok().flatten());
        }
        self.cost = Cost::of(&baseline.calls, &described);
        // Services treat every key as a single-Region key, and replicate by re-encrypting.
        let mut calls: Vec<&Call> = baseline
            .calls
            .iter()
            .filter(|call| !call.is_by_service())
            .collect();
        // These only name the cause of a failed failover, which is reported with or without them.
        let mut replicas = Replicas::new(&job.keys, &job.cluster)?;
        let problems = replicas.check(&calls, Repeat::Everything).await;
        self.reference.replica_problems = problems.unwrap_or_default();
        calls.retain(|call| call.encrypts());
        if !calls.is_empty() {
            let found = replicas.check(&calls, Repeat::Decryption).await;
            self.replicas = Some(
                found.map_or_else(|error| Judgement::doubt(explain(&error)), Judgement::found),
            );
        }
        self.reference.baseline = baseline;
        Ok(())
    }

    pub(crate) fn baseline_entry(&self) -> RunEntry {
        self.entry(
            "none".into(),
            Judgement::default(),
            Some(&self.reference.first),
        )
    }

    pub(crate) fn replicas_entry(&mut self) -> Result<RunEntry, Skipped> {
        let judgement = self.replicas.take().ok_or("it encrypts nothing itself")?;
        Ok(self.entry(
            "none; the caller decrypts its ciphertexts in another Region".into(),
            judgement,
            None,
        ))
    }

    pub(crate) async fn examine(
        &mut self,
        scenario: &Scenario,
    ) -> Result<Result<RunEntry, Skipped>, Error> {
        let mut earlier: Option<Judgement> = None;
        let mut attempts = 1;
        loop {
            self.job.reset(&scenario.name()).await?;
            match self.change_cluster(scenario).await {
                Ok(true) => {}
                Ok(false) => return Ok(Err("no suitable key exists before the program starts")),
                Err(error) => {
                    let doubt = Judgement::doubt(format!(
                        "the keys cannot be changed: {}",
                        explain(&error)
                    ));
                    return Ok(Ok(self.entry(scenario.to_string(), doubt, None)));
                }
            }
            let run = self.run_under(scenario).await?;
            let delivery = FaultDelivery::of(scenario, &run.calls, &self.reference.baseline.calls);
            if delivery == FaultDelivery::Missed && attempts < MAX_DELIVERY_ATTEMPTS {
                progress(&format!(
                    "  Repeating {}, because its fault did not reach the program.",
                    scenario.name()
                ));
                attempts += 1;
                continue;
            }
            let mut judgement = match self.judge(scenario, &run, delivery) {
                Ok(judgement) => judgement,
                Err(why) if earlier.is_some() => {
                    Judgement::doubt(format!("a finding could not be confirmed: {why}"))
                }
                Err(skipped) => return Ok(Err(skipped)),
            };
            match &earlier {
                None if judgement.needs_confirmation(&run) => {
                    progress(&format!(
                        "  Repeating {}, because its result depends on timing.",
                        scenario.name()
                    ));
                    earlier = Some(judgement);
                    continue;
                }
                None => {}
                Some(earlier) => judgement
                    .found
                    .retain(|it| !it.weakness.depends_on_timing() || earlier.has(it.weakness)),
            }
            let has_lost_data =
                judgement.has(Weakness::DataLoss) || judgement.has(Weakness::BreaksOnAliasMove);
            let mut entry = self.entry(scenario.to_string(), judgement, Some(&run));
            entry.has_not_survived = scenario.loses_region() && !run.has_succeeded();
            if !has_lost_data {
                entry
                    .warnings
                    .extend(caveats::untested_move(scenario, &run));
                entry.destroyed_outputs = caveats::destroyed_outputs(&run);
            }
            return Ok(Ok(entry));
        }
    }

    fn judge(
        &self,
        scenario: &Scenario,
        run: &Run,
        delivery: FaultDelivery,
    ) -> Result<Judgement, Skipped> {
        let options = self.job.test.options;
        let must_fail_over = options.policy.must_fail_over.get() && scenario.loses_region();
        if run.has_reset && (scenario.changes_keys() || *scenario == Scenario::StaleRead) {
            return Ok(Judgement::doubt(
                "the program reset the cluster, which ended the fault".to_owned(),
            ));
        }
        match delivery {
            FaultDelivery::Delivered => {}
            FaultDelivery::Missed => {
                let why = "the fault did not reach the program before it gave up; repeat this run \
                     on a less busy machine, or with a longer timeout in the program";
                return Ok(Judgement::doubt(why.into()));
            }
            FaultDelivery::NoSuitableRequest if run.is_correct() && !must_fail_over => {
                return Err("no request met the fault");
            }
            FaultDelivery::NoSuitableRequest => {
                return Ok(Judgement::doubt(format!(
                    "no request met the fault, and the program {run}"
                )));
            }
        }
        let mut judgement = judge(scenario, run, &self.reference);
        // Accepting a long timeout does not show that the program fails over after it.
        let fails = |it: &_| options.policy.fails(it, &self.labels);
        if must_fail_over
            && !run.has_succeeded()
            && !run.has_failed()
            && !judgement.found.iter().any(fails)
        {
            judgement.doubt.get_or_insert(format!(
                "the program {run}, so its failover is untested; raise --hang-after"
            ));
        }
        Ok(judgement)
    }

    /// Returns `false` if the scenario applies to no key.
    async fn change_cluster(&mut self, scenario: &Scenario) -> Result<bool, Error> {
        let job = &mut *self.job;
        if *scenario == Scenario::StaleRead {
            job.cluster.hide_changes().await?;
        }
        if !scenario.changes_keys() {
            return Ok(true);
        }
        let changed = job
            .keys
            .prepare(scenario, &self.reference.baseline.calls)
            .await;
        job.is_cluster_changed |= !matches!(changed, Ok(false));
        job.has_new_keys |=
            matches!(changed, Ok(true)) && !matches!(scenario, Scenario::KeyDisabled(_));
        changed
    }

    /// Runs the program under the fault, heals the fault, and looks at what is left.
    async fn run_under(&mut self, scenario: &Scenario) -> Result<Run, Error> {
        let job = &mut *self.job;
        let baseline = &self.reference.baseline;
        // A program that changes KMS may mean another key by the same request.
        if let Scenario::Rare(rare) = *scenario
            && !baseline.has_written
            && let Some(call) = rare.candidates(&baseline.calls).next()
            && rare
                .candidates(&self.reference.first.calls)
                .any(|it| it.fingerprint == call.fingerprint)
        {
            job.proxy.prepare(rare, call).await;
        }
        let mut run = job.run_program(Some((scenario, baseline))).await?;
        match scenario {
            Scenario::KeyDisabled(_) => job.keys.enable(&baseline.calls).await?,
            Scenario::StaleRead => job.cluster.heal().await?,
            _ => {}
        }
        if run.has_succeeded() {
            run.check = job.run_check().await?;
        }
        let can_heal = !matches!(scenario, Scenario::KeyRotated | Scenario::AliasMoved);
        let has_unseen_state = job.test.options.reset.is_some()
            || job.emulator_state.is_some()
            || job.test.isolation == Isolation::InPlace
            || self.is_check_vacuous;
        // Otherwise a rerun would only repeat the baseline.
        let has_left_traces = has_unseen_state || !run.files.is_empty() || run.has_written;
        if run.has_failed() && can_heal && has_left_traces {
            let mut rerun = job.run_program(None).await?;
            rerun.check = job.run_check().await?;
            if !rerun.is_correct() && self.reference.is_repeatable.is_none() {
                job.reset("twice").await?;
                job.run_program(None).await?;
                self.reference.is_repeatable = Some(run_checked(job).await?.is_correct());
            }
            run.rerun = Some(Box::new(rerun));
        }
        Ok(run)
    }

    fn entry(&self, fault: String, judgement: Judgement, run: Option<&Run>) -> RunEntry {
        let mut entry = RunEntry {
            fault,
            judgement,
            labels: self.labels.clone(),
            ..RunEntry::default()
        };
        let Some(run) = run else {
            return entry;
        };
        (entry.ending, entry.calls, entry.seconds) = (
            Some(run.to_string()),
            run.calls.len(),
            run.duration.as_secs_f64(),
        );
        let mut written = run.files.iter().filter_map(|file| file.after.as_ref());
        if written.any(|it| (it.bytes.len() as u64) < it.length) {
            entry
                .warnings
                .push("some written files were too large to search for plaintext completely");
        }
        let is_unchecked = run
            .rerun
            .as_ref()
            .is_some_and(|rerun| rerun.check.is_none());
        if is_unchecked && !entry.judgement.has(Weakness::DataLoss) {
            entry.unchecked_files =
                caveats::paths(run, |it| it.before.is_some() && it.after.is_some());
        }
        entry.files = caveats::paths(run, |it| it.before.is_some() || it.after.is_some());
        entry.was_waiting = matches!(run.ending, Ending::Waiting { .. });
        if !entry.judgement.found.is_empty() {
            let finder = SecretFinder::new(
                run.with_followers()
                    .chain(self.reference.baseline.with_followers()),
                &self.reference.inputs,
            );
            let last = run.rerun.as_deref().unwrap_or(run);
            let is_about_rerun = entry.judgement.has(Weakness::CannotResume) && last.has_failed();
            entry.output = finder.redact(if is_about_rerun {
                &last.output
            } else {
                &run.output
            });
            entry.check_output = last
                .failed_check()
                .map(|check| finder.redact(&check.output));
        }
        entry
    }
}

async fn run_checked(job: &mut Job<'_>) -> Result<Run, Error> {
    let mut run = job.run_program(None).await?;
    if run.has_succeeded() {
        run.check = job.run_check().await?;
    }
    Ok(run)
}
