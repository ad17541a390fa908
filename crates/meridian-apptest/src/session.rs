//! One test: the setup, two baselines, and one run for each fault, all from the same state.

use kms_os::{error::explain, interrupt::Interrupt, table::escape_text};
use kms_types::Region;
use meridian_local::{
    credentials::SECRET_ACCESS_KEY,
    spec::ClusterSpec,
    user_command::{Environment, Process, Workspace},
};
use std::time::{Duration, Instant};
use tokio::time::timeout;

use crate::{
    cluster::TestCluster,
    cost::Cost,
    error::Error,
    judge::{Ending, Judgement, Run, judge, retry_storm},
    keys::Keys,
    options::Options,
    proxy::{MAX_CALLS, Proxy, lock},
    replicas,
    report::Report,
    scenario::Scenario,
    trace::{Call, Outcome, keys_used, operations},
    weakness::Observation,
};

const WATCH_INTERVAL: Duration = Duration::from_millis(100);
/// A retry storm is stopped after so many requests more than the baseline's.
const STORM_MARGIN: usize = 1_000;
/// The name of the state that the setup left.
const PREPARED: &str = "prepared";
/// SDKs wait up to this long between two attempts.
const MAX_BACKOFF: Duration = Duration::from_secs(20);
/// A run under a fault is stopped after so many times the limit for a hang.
const MAX_PATIENCES: u32 = 6;
/// The name of the check that needs no fault.
const REPLICAS: &str = "replicas";

/// Tests the program, and puts its state directories back.
pub(crate) async fn run(options: &Options, interrupt: &Interrupt) -> Result<Report, Error> {
    let workspace = Workspace::create(&options.state)?;
    if !options.state.is_empty() {
        eprintln!(
            "A copy of the state is in `{}` until the end.",
            workspace.path().display()
        );
    }
    let mut session = Session {
        options,
        workspace: &workspace,
        proxy: Proxy::start().await.map_err(Error::System)?,
        regions: ClusterSpec::default().regions,
        called_regions: Vec::new(),
        cluster: None,
        is_cluster_changed: false,
    };
    let mut report = Report::new(options);
    let stopped = match interrupt
        .unless_interrupted(session.test(&mut report))
        .await
    {
        Some(Ok(stopped)) => stopped,
        Some(Err(error)) => Some(explain(&error)),
        None => Some("the test was interrupted".to_owned()),
    };
    if let Some(cluster) = &mut session.cluster {
        cluster.stop().await;
    }
    for (name, count) in session.proxy.unchecked_requests() {
        eprintln!("Forwarded without checking a key: {name} ({count})");
    }
    workspace.close()?;
    report.conclude(stopped);
    Ok(report)
}

struct Session<'a> {
    options: &'a Options,
    workspace: &'a Workspace,
    proxy: Proxy,
    /// The Regions of the cluster.
    regions: Vec<Region>,
    /// The Regions that any command has called.
    called_regions: Vec<Region>,
    cluster: Option<TestCluster>,
    is_cluster_changed: bool,
}

impl Session<'_> {
    /// Returns the reason if the test ends without a verdict.
    async fn test(&mut self, report: &mut Report) -> Result<Option<String>, Error> {
        self.called_regions.extend(self.options.region.clone());
        loop {
            // The Regions that a program uses are known only once it has called them.
            self.regions.append(&mut self.missing_regions());
            *report = Report::new(self.options);
            let stopped = self.test_in_regions(report).await?;
            if self.missing_regions().is_empty() {
                return Ok(stopped);
            }
            eprintln!("The program calls further Regions. Starting again with those.");
            self.workspace.restore_original_state()?;
        }
    }

    fn missing_regions(&self) -> Vec<Region> {
        let called = self.called_regions.iter();
        called
            .filter(|region| !self.regions.contains(region))
            .cloned()
            .collect()
    }

    async fn test_in_regions(&mut self, report: &mut Report) -> Result<Option<String>, Error> {
        let keys = self.start_cluster().await?;
        if let Some(command) = &self.options.setup {
            eprintln!("Running the setup.");
            let setup = self.execute(command, None).await?;
            if !setup.has_succeeded() {
                return Ok(Some(failure("the setup", &setup)));
            }
            keys.settle(&setup.calls).await?;
        }
        self.workspace.save_state(PREPARED)?;
        if let Some(cluster) = &mut self.cluster {
            cluster.save().await?;
            self.is_cluster_changed = false;
        }
        eprintln!("Running the program without faults.");
        let first = self.run_baseline().await?;
        if !first.is_correct() {
            return Ok(Some(failure("without any fault, the program", &first)));
        }
        if first.calls.is_empty() {
            return Ok(Some(
                "the program made no KMS request; it must take its endpoint from \
                 AWS_ENDPOINT_URL_KMS"
                    .into(),
            ));
        }
        // The second run has warm caches, like all later ones.
        let baseline = self.run_baseline().await?;
        if !baseline.is_correct() || operations(&baseline.calls) != operations(&first.calls) {
            let advice = "two runs without faults differ; name the directories that the program \
                 changes with --state. The second run";
            return Ok(Some(failure(advice, &baseline)));
        }
        let plan = Scenario::plan(&baseline.calls);
        let names: Vec<String> = plan
            .iter()
            .map(Scenario::name)
            .chain([REPLICAS.into()])
            .collect();
        if let Some(unknown) = self.options.only.iter().find(|name| !names.contains(name)) {
            return Ok(Some(format!(
                "there is no run `{unknown}`; there are: {}",
                names.join(", ")
            )));
        }
        let options = self.options;
        let is_chosen =
            |name: &str| options.only.is_empty() || options.only.iter().any(|it| it == name);

        keys.settle(&baseline.calls).await?;
        let mut described = Vec::new();
        for arn in keys_used(&baseline.calls) {
            // Without access to a key, it is priced as a symmetric one.
            described.extend(keys.describe(arn).await.ok().flatten());
        }
        report.cost = Cost::of(&baseline.calls, &described);
        let secrets = self.proxy.secrets();
        let encrypting: Vec<&Call> = baseline
            .calls
            .iter()
            // Services treat every key as a single-Region key, and replicate by re-encrypting.
            .filter(|call| call.encrypts() && !call.is_by_service())
            .collect();
        if is_chosen(REPLICAS) && !encrypting.is_empty() {
            let judgement = match replicas::check(&keys, &secrets, &encrypting).await {
                Ok(found) if found.is_empty() => Judgement::Passed,
                Ok(found) => Judgement::Found(found),
                Err(error) => Judgement::NotJudged(explain(&error)),
            };
            let fault = "none; the caller decrypts its ciphertexts in another Region";
            progress(&report.add(options, REPLICAS, fault, judgement, None));
        }
        // These only name the cause of a failed failover, which is reported with or without them.
        let all: Vec<&Call> = baseline
            .calls
            .iter()
            .filter(|call| !call.is_by_service())
            .collect();
        let causes = replicas::check(&keys, &secrets, &all)
            .await
            .unwrap_or_default();

        for scenario in plan.iter().filter(|scenario| is_chosen(&scenario.name())) {
            self.try_scenario(scenario, &keys, &baseline, &causes, report)
                .await?;
            if !self.missing_regions().is_empty() {
                break;
            }
        }
        Ok(None)
    }

    async fn try_scenario(
        &mut self,
        scenario: &Scenario,
        keys: &Keys,
        baseline: &Run,
        causes: &[Observation],
        report: &mut Report,
    ) -> Result<(), Error> {
        let options = self.options;
        let mut add = |judgement, run| {
            progress(&report.add(
                options,
                &scenario.name(),
                &scenario.to_string(),
                judgement,
                run,
            ));
        };
        self.reset().await?;
        if matches!(
            scenario,
            Scenario::KeyDisabled(_) | Scenario::KeyRotated | Scenario::AliasMoved
        ) {
            self.is_cluster_changed = true;
            match keys.prepare(scenario, &baseline.calls).await {
                Ok(true) => {}
                Ok(false) => return Ok(()),
                Err(error) => {
                    add(
                        Judgement::NotJudged(format!(
                            "the keys cannot be changed: {}",
                            explain(&error)
                        )),
                        None,
                    );
                    return Ok(());
                }
            }
        }
        let mut run = self
            .execute(&options.command, Some((scenario, baseline)))
            .await?;
        if matches!(scenario, Scenario::KeyDisabled(_)) && run.has_succeeded() {
            keys.enable(&baseline.calls).await?;
        }
        self.check(&mut run).await?;
        add(judge(scenario, &run, baseline, causes), Some(&run));
        Ok(())
    }

    async fn start_cluster(&mut self) -> Result<Keys, Error> {
        if let Some(mut earlier) = self.cluster.take() {
            earlier.stop().await;
        }
        let names: Vec<&str> = self.regions.iter().map(Region::as_str).collect();
        eprintln!("Starting {}.", names.join(", "));
        let directory = self
            .workspace
            .path()
            .join(format!("cluster-{}", self.regions.len()));
        let cluster = self.cluster.insert(TestCluster::create(
            &directory,
            &self.regions,
            self.options.services.clone(),
        )?);
        cluster.start().await?;
        let gateway = cluster.gateway()?;
        self.proxy.forward_to(gateway.clone());
        if let Some((url, first)) = self.options.services.clone().zip(self.regions.first()) {
            self.proxy
                .open_services(url, &directory.join("proxy-services"), first.clone())?;
        }
        Ok(Keys(gateway))
    }

    /// Returns the files and the cluster to the state that the setup left.
    async fn reset(&mut self) -> Result<(), Error> {
        self.workspace.restore_state(PREPARED)?;
        if let Some(cluster) = self.cluster.as_mut().filter(|_| self.is_cluster_changed) {
            cluster.restore().await?;
            self.is_cluster_changed = false;
        }
        Ok(())
    }

    async fn run_baseline(&mut self) -> Result<Run, Error> {
        self.reset().await?;
        let mut run = self.execute(&self.options.command, None).await?;
        self.check(&mut run).await?;
        Ok(run)
    }

    async fn check(&mut self, run: &mut Run) -> Result<(), Error> {
        if let Some(command) = self.options.check.as_ref().filter(|_| run.has_succeeded()) {
            run.check = Some(Box::new(self.execute(command, None).await?));
        }
        Ok(())
    }

    /// Runs a command, under the fault of a scenario and compared with the baseline, or plainly.
    async fn execute(
        &mut self,
        command: &[String],
        faulty: Option<(&Scenario, &Run)>,
    ) -> Result<Run, Error> {
        let region = self.options.region.as_ref().or(self.regions.first());
        let mut environment = Environment::new(
            &self.proxy.url,
            region.map_or("", Region::as_str),
            (&self.options.account.to_string(), SECRET_ACCESS_KEY),
        );
        if self.options.services.is_some() {
            environment.add_services(&self.proxy.url);
        }
        let recording = self.proxy.begin(faulty.map(|(scenario, _)| scenario));
        let started = Instant::now();
        let mut process = Process::start(command, &environment, self.workspace)?;
        let ending = loop {
            if let Ok(status) = timeout(WATCH_INTERVAL, process.wait()).await {
                break Ending::Exited(status?);
            }
            let seen = lock(&recording);
            if let Some((_, baseline)) = faulty {
                let patience = self.options.hang_after + baseline.duration;
                let limit = match seen.calls.iter().rfind(|call| !call.has_succeeded()) {
                    Some(call) if call.outcome == Outcome::NoResponse => Some(patience),
                    Some(_) => Some(patience + MAX_BACKOFF),
                    // Without a failed request, a pause is the program's own or the machine's.
                    None => None,
                };
                if let Some(limit) = limit.filter(|limit| seen.last_response.elapsed() > *limit) {
                    break Ending::Hung(limit);
                }
                if started.elapsed() > patience * MAX_PATIENCES {
                    break Ending::OverLimit;
                }
                if seen.calls.len() > baseline.calls.len() + STORM_MARGIN
                    && retry_storm(&seen.calls, &baseline.calls).is_some()
                {
                    break Ending::OverLimit;
                }
            }
            if started.elapsed() > self.options.time_limit || seen.calls.len() >= MAX_CALLS {
                break Ending::OverLimit;
            }
        };
        let duration = started.elapsed();
        let output = process.finish().await;
        if let Some(cluster) = &self.cluster {
            cluster.check().await?;
        }
        let mut seen = lock(&recording);
        self.is_cluster_changed |= seen.has_written;
        for region in &seen.regions {
            if !self.called_regions.contains(region) {
                self.called_regions.push(region.clone());
            }
        }
        Ok(Run {
            ending,
            calls: std::mem::take(&mut seen.calls),
            duration,
            output,
            check: None,
        })
    }
}

fn failure(subject: &str, run: &Run) -> String {
    let output = &run
        .check
        .as_deref()
        .filter(|check| !check.has_succeeded())
        .unwrap_or(run)
        .output;
    format!("{subject} {run}\n{output}").trim_end().to_owned()
}

fn progress(line: &str) {
    eprintln!("  {}", escape_text(line));
}
