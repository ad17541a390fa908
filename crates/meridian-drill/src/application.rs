//! Runs and probes the user's application beside the steps of a drill.

mod probe;
mod report;

use kms_os::{error::explain, table::escape_text};
use meridian_local::user_command::{Process, Workspace, split};
use std::{sync::Arc, time::Duration};
use tokio::{
    sync::watch,
    time::{sleep, timeout},
};
use tokio_util::task::AbortOnDropHandle;

pub use report::{ApplicationReport, Outage};

use crate::{
    definition::{ApplicationPlan, Time},
    error::{Error, SetupError},
    ground::Ground,
    observer::Observer,
    recovery::LONG_MS,
};
use probe::Probe;
use report::Sample;

/// The pause between the end of one probe and the start of the next.
const PROBE_INTERVAL: Duration = Duration::from_millis(100);
const START_TIMEOUT: Time = Time::from_ms(60_000);
/// How long the application may take to recover after the cluster has.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(30);

/// An application that has passed its first probe.
pub struct Application {
    /// The URL or the command, for the report.
    description: String,
    samples: watch::Receiver<Vec<Sample>>,
    /// The successful KMS requests of other clients that are not the application's.
    earlier_calls: u64,
    _prober: AbortOnDropHandle<()>,
    process: Option<Process>,
    /// Last, so that it is dropped after the processes.
    _workspace: Arc<Workspace>,
}

impl Application {
    /// Runs the setup if `needs_setup`, starts the application, and waits until a probe succeeds.
    pub async fn start(
        plan: &ApplicationPlan,
        ground: &Ground,
        observer: &Arc<Observer>,
        needs_setup: bool,
    ) -> Result<Self, Error> {
        let mut environment = ground.command_environment().await?;
        let workspace = Arc::new(
            Workspace::create(&mut environment)
                .map_err(|error| SetupError::Application(explain(&error)))?,
        );
        let limit = plan.start_within.unwrap_or(START_TIMEOUT);
        let start = |text: &str| {
            let process =
                split(text).and_then(|words| Process::start(&words, &environment, &workspace));
            process.map_err(|error| SetupError::Application(explain(&error)))
        };
        if let Some(command) = plan.setup.as_ref().filter(|_| needs_setup) {
            observer.event("running the application's setup");
            let ran = run_to_end(start(command)?, limit.duration()).await;
            ran.map_err(|why| SetupError::Application(format!("the setup {why}")))?;
        }
        let earlier_calls = match (&plan.command, &plan.probe_command) {
            // An application that runs already may have fetched its data keys before the drill.
            (None, None) => 0,
            _ => successful_calls(ground).await?.unwrap_or_default(),
        };
        let mut probe = Probe::new(plan, ground, &environment, &workspace).await?;
        let mut process = plan.command.as_deref().map(start).transpose()?;
        observer.event("waiting for the application");
        if let Err(why) = first_success(&mut probe, process.as_mut(), limit).await {
            let output = match process {
                Some(process) => quoted(&process.finish().await),
                None => String::new(),
            };
            return Err(SetupError::Application(format!("{why}{output}")).into());
        }
        observer.event("the application serves");
        let (sender, samples) = watch::channel(Vec::new());
        let description = [&plan.probe, &plan.probe_command, &plan.command]
            .into_iter()
            .flatten()
            .next();
        Ok(Self {
            description: description.cloned().unwrap_or_default(),
            samples,
            earlier_calls,
            _prober: AbortOnDropHandle::new(tokio::spawn(keep_probing(
                probe,
                sender,
                observer.clone(),
            ))),
            process,
            _workspace: workspace,
        })
    }

    /// Waits, for a limited time, until a probe that ends after `now_ms` succeeds.
    pub async fn wait_for_recovery(&mut self, now_ms: u64) {
        let has_recovered = |samples: &Vec<Sample>| {
            samples
                .last()
                .is_some_and(|last| last.error.is_none() && last.to_ms >= now_ms)
        };
        let ended = async {
            match &mut self.process {
                Some(process) => drop(process.wait().await),
                None => std::future::pending().await,
            }
        };
        // The report shows it if the application has not recovered.
        tokio::select! {
            _ = timeout(RECOVERY_TIMEOUT, self.samples.wait_for(has_recovered)) => {}
            () = ended => {}
        }
    }

    /// Stops the application and sums up its probes.
    pub async fn finish(
        mut self,
        ground: &Ground,
        since_ms: u64,
        end_ms: u64,
        is_interrupted: bool,
    ) -> ApplicationReport {
        let mut samples = self.samples.borrow().clone();
        // The healing after a signal ends an outage early.
        samples.retain(|it| !is_interrupted || it.to_ms <= end_ms);
        let mut report = ApplicationReport::new(&self.description, &samples, since_ms, end_ms);
        if is_interrupted && samples.last().is_none_or(|it| it.to_ms + LONG_MS <= end_ms) {
            // A probe hangs.
            report.rto_ms = None;
        }
        let calls = successful_calls(ground).await.ok().flatten();
        report.kms_calls = calls.map(|calls| calls.saturating_sub(self.earlier_calls));
        if let Some(mut process) = self.process.take() {
            if let Ok(ended) = timeout(Duration::ZERO, process.wait()).await {
                report.ended =
                    Some(ended.map_or_else(|error| explain(&error), |status| status.to_string()));
            }
            report.output = Some(process.finish().await);
        }
        report
    }
}

async fn successful_calls(ground: &Ground) -> Result<Option<u64>, Error> {
    let clients = ground.other_clients().await?;
    Ok(clients.map(|clients| clients.iter().map(|client| client.succeeded).sum()))
}

async fn first_success(
    probe: &mut Probe,
    process: Option<&mut Process>,
    limit: Time,
) -> Result<(), String> {
    let mut last = "it made no KMS request".to_owned();
    let probing = async {
        while let Err(error) = probe.check().await.1 {
            last = error;
            sleep(PROBE_INTERVAL).await;
        }
    };
    let ended = async {
        match process {
            Some(process) => process
                .wait()
                .await
                .map_or_else(|error| explain(&error), |status| status.to_string()),
            None => std::future::pending().await,
        }
    };
    let probed = tokio::select! {
        probed = timeout(limit.duration(), probing) => probed,
        how = ended => return Err(format!(
            "it ended before the first fault ({how}); for a command that ends, use --probe-command"
        )),
    };
    probed.map_err(|_| format!("no probe succeeded within {limit}, before any fault: {last}"))
}

async fn keep_probing(
    mut probe: Probe,
    samples: watch::Sender<Vec<Sample>>,
    observer: Arc<Observer>,
) {
    let mut is_failing = false;
    loop {
        let (started, result) = probe.check().await;
        if result.is_err() != is_failing {
            observer.event(match &result {
                Err(error) => format!("the application fails: {error}"),
                Ok(()) => "the application serves again".to_owned(),
            });
        }
        is_failing = result.is_err();
        let sample = Sample {
            from_ms: observer.at_ms(started),
            to_ms: observer.now_ms(),
            error: result.err(),
        };
        samples.send_modify(|samples| samples.push(sample));
        sleep(PROBE_INTERVAL).await;
    }
}

/// Waits for a command. An error says how it ended, with the end of its output.
async fn run_to_end(mut process: Process, limit: Duration) -> Result<(), String> {
    let ended = timeout(limit, process.wait()).await;
    let output = quoted(&process.finish().await);
    match ended {
        Ok(Ok(status)) if status.success() => Ok(()),
        Ok(Ok(status)) => Err(format!("ended with {status}{output}")),
        Ok(Err(error)) => Err(explain(&error)),
        Err(_) => Err(format!("did not end within {limit:?}{output}")),
    }
}

/// Returns the last line of a command's output, safe for a terminal.
fn quoted(output: &str) -> String {
    let line = output
        .lines()
        .next_back()
        .map(|line| line.chars().take(200).collect::<String>());
    line.map(|line| format!(": {}", escape_text(&line)))
        .unwrap_or_default()
}
