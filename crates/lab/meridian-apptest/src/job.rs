//! A cluster, a proxy and a sandbox, in which commands run one after another.

use kms_types::{AccountId, Region};
use meridian_local::credentials::{ACCESS_KEY_ID, SECRET_ACCESS_KEY};
use meridian_runner::{Environment, Process, Workspace};
use meridian_services::{Leniency, Placeholders};
use std::{path::PathBuf, time::Duration};
use tokio::time::timeout;

use crate::{
    cluster::TestCluster,
    error::Error,
    files::{
        Isolation,
        backup::Backup,
        coverage::Coverage,
        sandbox::{Checkpoint, Sandbox},
    },
    judge::{disclosure::SecretFinder, requests::Progress},
    keys::Keys,
    options::Options,
    proxy::{Proxy, recording::MAX_CALLS},
    record::TestRecord,
    run::{Ending, Run},
    scenario::Scenario,
    trace::Outcome,
};

const WATCH_INTERVAL: Duration = Duration::from_millis(100);
/// How programs report the two things that fail only on an overlay: a rename out of it or of a
/// directory in it, and a write to another user's file.
const OVERLAY_ERRORS: [&str; 4] = [
    "cross-device",
    "exdev",
    "crossesdevices",
    "too large for defined data type",
];

/// The parts of a test that its jobs share.
#[derive(Clone, Copy)]
pub(crate) struct TestContext<'a> {
    pub(crate) options: &'a Options,
    pub(crate) isolation: Isolation,
    pub(crate) regions: &'a [Region],
    pub(crate) coverage: &'a Coverage,
    pub(crate) record: &'a TestRecord,
    pub(crate) workspace: &'a Workspace,
}

pub(crate) struct Job<'a> {
    pub(crate) test: TestContext<'a>,
    pub(crate) sandbox: Sandbox,
    pub(crate) cluster: TestCluster,
    pub(crate) proxy: Proxy,
    pub(crate) keys: Keys,
    pub(crate) account: AccountId,
    /// The state in which the setup has left the emulator, under `--drop-in`.
    pub(crate) emulator_state: Option<meridian_services::Checkpoint>,
    pub(crate) is_cluster_changed: bool,
    /// Whether the cluster has key material that a reset would destroy.
    pub(crate) has_new_keys: bool,
    /// Where the outputs go, until they are saved.
    pub(crate) pending_outputs: Option<PathBuf>,
    /// The directories of the clusters that were kept.
    pub(crate) kept_keys: Vec<PathBuf>,
    environment: Environment,
    run_name: String,
}

impl<'a> Job<'a> {
    /// The cluster does not run yet.
    pub(crate) async fn create(test: TestContext<'a>, number: usize) -> Result<Self, Error> {
        let options = test.options;
        let sandbox =
            Sandbox::create(test.isolation, test.coverage, test.workspace, number).await?;
        let proxy = Proxy::start(options.port).await;
        let mut proxy = proxy.map_err(|error| Error::Listen(options.port, error))?;
        // In the record, so that its keys outlast a test that is killed.
        let directory = test.record.new_cluster_directory("running")?;
        let mut cluster = TestCluster::create(&directory, test.regions, options.services.clone())?;
        let account = cluster.start_emulator(&proxy.url, options.account).await?;
        proxy.forward_to(cluster.gateway()?);
        let region = options.region.as_ref().or(test.regions.first());
        let root = account.to_string();
        let key = (
            if cluster.plan.serving.has_drop_in_front() {
                ACCESS_KEY_ID
            } else {
                &root
            },
            SECRET_ACCESS_KEY,
        );
        if let Some(region) = region {
            let drop_in = cluster.plan.placeholders();
            proxy.accept_placeholders(Placeholders {
                key_id: key.0.to_owned(),
                secret: key.1,
                region: region.clone(),
                leniency: drop_in.as_ref().map_or(Leniency::Signed, |it| it.leniency),
                are_issued_keys_marked: drop_in.is_some_and(|it| it.are_issued_keys_marked),
            });
        }
        let mut environment = Environment::new(&proxy.url, region.map_or("", Region::as_str), key);
        // The default, in place of the cluster or deployment that the user's shell has selected.
        environment.set("MERIDIAN_DATA_DIR", ".meridian/local");
        if let Some(settings) = cluster.plan.front_settings() {
            proxy.open_services(
                settings,
                &test.workspace.path().join(format!("services-{number}")),
                cluster.dir.clone(),
            )?;
            environment.add_services(&meridian_local::ENDPOINT_VARIABLES, &proxy.url);
        }
        sandbox.configure(&mut environment, &options.profiles)?;
        Ok(Self {
            test,
            sandbox,
            keys: Keys(cluster.gateway()?),
            cluster,
            proxy,
            account,
            emulator_state: None,
            is_cluster_changed: false,
            has_new_keys: false,
            pending_outputs: None,
            kept_keys: Vec::new(),
            environment,
            run_name: "setup".into(),
        })
    }

    /// Returns to the state that the setup has left, for the run of this name.
    pub(crate) async fn reset(&mut self, run_name: &str) -> Result<(), Error> {
        self.keep_new_keys().await?;
        self.run_name = run_name.to_owned();
        self.sandbox.reset(&Backup(&self.test.record.path))?;
        if std::mem::take(&mut self.is_cluster_changed) {
            self.cluster.restore().await?;
        }
        if let Some((front, state)) = self.proxy.drop_in().zip(self.emulator_state.as_ref()) {
            front.restore(state).await?;
        }
        if let Some(command) = &self.test.options.reset {
            require_correct("the reset", &self.execute(command, None).await?)?;
            self.sandbox.save(Checkpoint::AfterReset)?;
        }
        Ok(())
    }

    /// Runs the program, plainly or under the fault of a scenario and compared with a baseline.
    pub(crate) async fn run_program(
        &mut self,
        faulty: Option<(&Scenario, &Run)>,
    ) -> Result<Run, Error> {
        let options = self.test.options;
        let mut run = self.execute(&options.command, faulty).await?;
        run.files = self.sandbox.changes(match options.reset {
            Some(_) => Checkpoint::AfterReset,
            None => Checkpoint::AfterSetup,
        });
        self.save_outputs()?;
        Ok(run)
    }

    pub(crate) async fn run_check(&mut self) -> Result<Option<Box<Run>>, Error> {
        match &self.test.options.check {
            Some(command) => Ok(Some(Box::new(self.execute(command, None).await?))),
            None => Ok(None),
        }
    }

    pub(crate) async fn execute(
        &mut self,
        command: &[String],
        faulty: Option<(&Scenario, &Run)>,
    ) -> Result<Run, Error> {
        let options = self.test.options;
        // If the test is interrupted now, nobody knows what the command has created.
        let had_new_keys = std::mem::replace(&mut self.has_new_keys, true);
        let command = self.sandbox.command(command)?;
        let recording = self.proxy.begin(faulty.map(|(scenario, _)| scenario));
        let started = recording.lock().started;
        let mut process = Process::spawn(command, &self.environment, self.test.workspace)?;
        let ending = loop {
            if let Ok(status) = timeout(WATCH_INTERVAL, process.wait()).await {
                break Ending::Exited(status?);
            }
            let seen = recording.lock();
            let progress = Progress {
                calls: &seen.calls,
                last_activity: seen.last_activity,
                now: started.elapsed(),
            };
            if let Some(ending) =
                faulty.and_then(|(_, baseline)| progress.stuck(baseline, options.hang_after))
            {
                break ending;
            }
            if progress.now > options.time_limit || seen.calls.len() >= MAX_CALLS {
                break Ending::OverLimit;
            }
        };
        let duration = started.elapsed();
        let output = process.finish_with_bytes().await;
        self.sandbox.after_command()?;
        self.cluster.check().await?;
        let mut seen = recording.lock();
        let calls = std::mem::take(&mut seen.calls);
        let run = Run {
            ending,
            calls,
            duration,
            output,
            failed_at_ms: seen.failed_at_ms,
            has_written: seen.has_written,
            has_reset: seen.has_reset,
            ..Run::default()
        };
        self.is_cluster_changed |= run.has_written;
        let makes_material = ["CreateKey", "RotateKeyOnDemand", "ImportKeyMaterial"];
        self.has_new_keys =
            had_new_keys || run.effects(|call| makes_material.contains(&&*call.operation)) > 0;
        // The Regions that a program uses are known only once it has called them.
        seen.regions
            .retain(|region| !self.test.regions.contains(region));
        if !seen.regions.is_empty() {
            return Err(Error::MoreRegions(seen.regions.iter().cloned().collect()));
        }
        if self.test.isolation == Isolation::Overlay && run.has_failed() {
            let text = String::from_utf8_lossy(&run.output).to_lowercase();
            if let Some(error) = OVERLAY_ERRORS.iter().find(|error| text.contains(*error)) {
                return Err(Error::NoOverlay(format!(
                    "a command failed on it with a `{error}` error"
                )));
            }
        }
        Ok(run)
    }

    /// Stops everything, and keeps the outputs and keys that are not saved yet.
    pub(crate) async fn finish(&mut self) -> Result<(), Error> {
        self.proxy.stop().await;
        let kept = self.keep_new_keys().await;
        self.cluster.stop().await;
        self.save_outputs()
            .and(kept.and_then(|()| self.cluster.remove()))
    }

    fn save_outputs(&mut self) -> Result<(), Error> {
        self.pending_outputs
            .take()
            .map_or(Ok(()), |directory| self.sandbox.export(&directory))
    }

    async fn keep_new_keys(&mut self) -> Result<(), Error> {
        if self.has_new_keys {
            let directory = self.test.record.new_cluster_directory(&self.run_name)?;
            self.cluster.export(&directory).await?;
            self.kept_keys.push(directory);
            (self.has_new_keys, self.is_cluster_changed) = (false, true);
        }
        Ok(())
    }
}

pub(crate) fn require_correct(subject: &str, run: &Run) -> Result<(), Error> {
    match run.is_correct() {
        true => Ok(()),
        false => Err(stopped(subject, run)),
    }
}

pub(crate) fn stopped(subject: &str, run: &Run) -> Error {
    let output = SecretFinder::new(run.with_followers(), &[])
        .redact(&run.failed_check().unwrap_or(run).output);
    let advice = match output.contains("profile") {
        true => "; if it needs a profile that you do not have, pass --profile NAME",
        false => "",
    };
    let calls = run.with_followers().flat_map(|it| &it.calls);
    let mut denied =
        calls.filter(|it| it.outcome == Outcome::Error("AccessDeniedException".into()));
    let account = denied.find_map(|it| {
        it.key_name
            .as_ref()?
            .split(':')
            .nth(4)?
            .parse::<AccountId>()
            .ok()
    });
    let account = account
        .filter(|it| *it != AccountId::LOCAL)
        .map_or_else(String::new, |it| {
            format!("; if its keys belong in account {it}, pass --account {it}")
        });
    Error::Stopped(
        format!("{subject} {run}{advice}{account}\n{output}")
            .trim_end()
            .to_owned(),
    )
}
