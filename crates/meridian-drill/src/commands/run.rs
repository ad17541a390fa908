//! `meridian drill run` and its short forms: flags, the cluster, the files of a run.

use clap::{Args, error::ErrorKind};
use kms_admin::confirm::{ConfirmArgs, Cost};
use kms_client::AwsEnvironment;
use kms_os::{say, system::OsEntropy};
use kms_types::{NodeId, Region};
use meridian_local::{
    control,
    environment::Environment,
    error::io_error,
    layout::{Cluster, DataDir},
    links::Carriage,
    spec::{ClusterSpec, NODES},
};
use meridian_report::Verdict;
use std::{
    io::{IsTerminal, stderr, stdout},
    path::{Path, PathBuf},
    sync::Arc,
    time::Instant,
};
use tokio_util::sync::CancellationToken;

use super::{again::again, programs::check_programs};
use crate::{
    conditions::Run,
    definition::{ApplicationPlan, Definition, Part, Step, Targets, Time},
    engine,
    error::{Error, SetupError},
    ground::Ground,
    history, html,
    interrupt::interrupts,
    junit,
    observer::Observer,
    parts,
    plan::Plan,
    report::Report,
    series::Series,
    site::Site,
    store::RunDir,
    terminal::Paint,
    verdict::RunStatus,
    wording::counted,
};

/// What `hold` steps are multiplied by in quick form, and how many keys there are.
const QUICK_PACE: f64 = 0.125;
const QUICK_KEYS: usize = 2;

/// Flags of every drill.
#[derive(Debug, Args)]
pub(super) struct RunFlags {
    /// Use the running local cluster in --data-dir instead of a temporary one.
    #[arg(long)]
    #[arg(conflicts_with = "EmulatorArgs")]
    use_running: bool,
    /// Run on a live deployment. This file has its addresses and the actions that the drill may
    /// take. See docs/test/drills.md.
    #[arg(long, value_name = "FILE", conflicts_with_all = ["use_running", "fresh", "EmulatorArgs"])]
    on: Option<PathBuf>,
    #[command(flatten)]
    services: meridian_local::emulator::EmulatorArgs,
    /// Let the `run` steps of the definition execute their commands, with your permissions.
    #[arg(long)]
    allow_commands: bool,
    /// With --on: show every step and command, and do nothing.
    #[arg(long, requires = "on")]
    dry_run: bool,
    #[command(flatten)]
    confirm: ConfirmArgs,
    /// The directory of the cluster to use, or to create [default: below the report].
    #[arg(long, value_name = "DIR", env = "MERIDIAN_DATA_DIR")]
    data_dir: Option<PathBuf>,
    #[command(flatten)]
    shape: Shape,
    /// Assign a Region to a part, overriding the definition. May be repeated.
    #[arg(long, value_name = "PART=REGION", value_parser = part)]
    part: Vec<(String, Region)>,
    /// How long the `hold` steps last together, in seconds [default: as the definition says].
    #[arg(long, value_name = "SECS")]
    duration: Option<f64>,
    /// Quick form: an eighth of the definition's `hold` times, two keys. Targets that this makes
    /// easier are not judged.
    #[arg(long, conflicts_with = "duration")]
    quick: bool,
    /// Operations per second in each Region.
    #[arg(long)]
    rate: Option<u32>,
    /// The number of multi-Region keys whose primary is the definition's `led-by` Region.
    #[arg(long, value_name = "N")]
    keys: Option<usize>,
    /// How many rotations a `rotate-under-faults` step makes.
    #[arg(long, value_name = "N")]
    rotations: Option<usize>,
    /// The random seed [default: the definition's, or random, and reported].
    #[arg(long)]
    seed: Option<u64>,
    #[command(flatten)]
    targets: TargetArgs,
    /// Run this many times on one cluster, with consecutive seeds. Stops at the first failure.
    #[arg(long, value_name = "N")]
    repeat: Option<u32>,
    /// With --repeat: a fresh cluster for each run.
    #[arg(long, requires = "repeat", conflicts_with = "use_running")]
    fresh: bool,
    /// Where reports are kept.
    #[arg(long, value_name = "DIR", default_value = "store")]
    store: PathBuf,
    /// Keep the data of the drill's own cluster even if every check passed.
    #[arg(long)]
    keep: bool,
    /// Print the report as JSON; progress goes to standard error either way.
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    wanted: Wanted,
    #[command(flatten)]
    application: ApplicationPlan,
    /// Start this application, with the environment pointing to the cluster, for the whole drill.
    #[arg(last = true, value_name = "COMMAND")]
    command: Vec<String>,
}

/// What the environment says about colours, for a person and for a terminal.
#[derive(Debug, Args)]
struct Wanted {
    #[arg(long, env = "NO_COLOR", default_value = "", hide = true)]
    no_color: String,
    #[arg(long, env = "TERM", default_value = "", hide = true)]
    term: String,
}

impl Wanted {
    fn paint(&self, out: &impl IsTerminal) -> Paint {
        Paint::of(out, &self.no_color, &self.term)
    }
}

#[derive(Debug, Args)]
struct Shape {
    /// The data Regions of the drill's own cluster [default: as the definition says].
    #[arg(
        long,
        value_delimiter = ',',
        value_name = "REGION,...",
        conflicts_with_all = ["use_running", "on"]
    )]
    regions: Vec<Region>,
    /// Nodes per Region of the drill's own cluster [default: as the definition says, or 3].
    #[arg(long, conflicts_with_all = ["use_running", "on"])]
    nodes: Option<NodeId>,
    /// Add a witness Region to the drill's own cluster.
    #[arg(long, value_name = "REGION", num_args = 0..=1, default_missing_value = "eu-central-1", conflicts_with_all = ["use_running", "on"])]
    witness: Option<Region>,
}

#[derive(Debug, Args)]
#[command(next_help_heading = "Targets (override the definition)")]
struct TargetArgs {
    /// Fail if an outage of calls or shared changes lasts longer than this, such as `5s`.
    #[arg(long, value_name = "TIME")]
    rto: Option<Time>,
    /// Fail if more acknowledged changes than this are missing.
    #[arg(long, value_name = "N")]
    rpo: Option<usize>,
    /// Fail if probes noticed the fault later than this.
    #[arg(long, value_name = "TIME")]
    detection: Option<Time>,
    /// Fail if more than this many operations could not be served by any Region.
    #[arg(long, value_name = "N")]
    failed_calls: Option<u64>,
    /// Fail if the 99th percentile of client latency is above this.
    #[arg(long, value_name = "TIME")]
    p99: Option<Time>,
    /// Fail if more probes of your application failed [default: 0, unless --app-rto is set].
    #[arg(long, value_name = "N")]
    app_errors: Option<u64>,
    /// Fail if your application went longer than this without a successful probe.
    #[arg(long, value_name = "TIME")]
    app_rto: Option<Time>,
}

/// `PART=REGION`.
fn part(text: &str) -> Result<(String, Region), String> {
    let (name, region) = text
        .split_once('=')
        .ok_or_else(|| format!("`{text}` is not PART=REGION"))?;
    Ok((
        name.to_owned(),
        region
            .parse()
            .map_err(|error: kms_types::ParseError| error.to_string())?,
    ))
}

impl RunFlags {
    /// Gives a part to a Region.
    pub(super) fn assign(&mut self, part: &str, region: Option<Region>) {
        self.part
            .extend(region.map(|region| (part.to_owned(), region)));
    }

    /// The definition as the flags change it.
    fn apply(&self, mut definition: Definition) -> Result<Definition, Error> {
        for (name, region) in &self.part {
            let unknown = || SetupError::NoPart(name.clone());
            let part = parts::named(&mut definition, name).ok_or_else(unknown)?;
            *part = Part::Named(region.clone());
        }
        if let Some(rotations) = self.rotations
            && !definition.set_rotations(rotations.max(1))
        {
            return Err(SetupError::NoRotations.into());
        }
        if let Some(step) = definition
            .steps()
            .find(|it| matches!(it.step, Step::Run(_)))
            && !(self.allow_commands || self.dry_run)
        {
            return Err(SetupError::CommandsNotAllowed(step.line).into());
        }
        let load = &mut definition.load;
        load.rate = self.rate.unwrap_or(load.rate);
        load.keys = self
            .keys
            .unwrap_or(if self.quick { QUICK_KEYS } else { load.keys });
        let TargetArgs {
            rto,
            rpo,
            detection,
            failed_calls,
            p99,
            app_errors,
            app_rto,
        } = self.targets;
        let flags = Targets {
            rto,
            rpo,
            detection,
            failed_calls,
            p99,
            app_errors,
            app_rto,
            ..Targets::default()
        };
        definition.targets = definition.targets.or(flags);
        self.apply_application(&mut definition)
            .map_err(SetupError::Application)?;
        Ok(definition)
    }

    fn apply_application(&self, definition: &mut Definition) -> Result<(), String> {
        let flags = ApplicationPlan {
            command: (!self.command.is_empty()).then(|| shell_words::join(&self.command)),
            ..self.application.clone()
        };
        definition.application = definition.application.clone().or(flags);
        let plan = &definition.application;
        let targets = &mut definition.targets;
        plan.check()?;
        let has_target = targets.app_errors.is_some() || targets.app_rto.is_some();
        let has_probe = plan.probe.is_some() || plan.probe_command.is_some();
        if has_target && !plan.exists() {
            return Err("its targets need --probe, --probe-command or `-- COMMAND`".to_owned());
        }
        if plan.exists() && !has_probe && self.on.is_some() {
            return Err("with --on, it needs --probe or --probe-command".to_owned());
        }
        if plan.exists() && !has_target {
            targets.app_errors = Some(0);
        }
        Ok(())
    }

    fn pace(&self, definition: &Definition) -> f64 {
        match (self.duration, definition.held_ms()) {
            // `--duration` is the length of all `hold` steps together; their proportions stay.
            (Some(seconds), held_ms) if held_ms > 0 => seconds.max(0.0) * 1000.0 / held_ms as f64,
            _ if self.quick => QUICK_PACE,
            _ => 1.0,
        }
    }
}

/// Runs `definition` once or as often as the flags say; an error if anything was not as promised.
pub(super) async fn run(
    definition: Definition,
    args: &RunFlags,
    aws: &AwsEnvironment,
) -> Result<(), Error> {
    let is_own_dir = args
        .data_dir
        .as_deref()
        .is_some_and(|dir| !is_from_environment(dir));
    if is_own_dir && (args.fresh || args.on.is_some()) {
        let conflict = "--data-dir cannot be used with --on or --fresh\n";
        clap::Error::raw(ErrorKind::ArgumentConflict, conflict).exit();
    }
    let definition = args.apply(definition)?;
    if !args.dry_run {
        check_programs(&definition)?;
    }
    let pace = args.pace(&definition);
    let mut confirmed = None;
    if let Some(path) = &args.on {
        let site = Site::read(path, aws)?;
        let plan = Plan::new(definition.clone(), site, pace, args.repeat.unwrap_or(1))?;
        if args.dry_run {
            say!("{plan}.");
            return Ok(());
        }
        args.confirm.of(&Cost {
            losses: vec![plan.to_string()],
            name: plan.site().name().to_owned(),
        })?;
        confirmed = Some(Arc::new(plan));
    }
    let store = RunDir::create(&args.store, &definition.name)?;
    let interrupt = interrupts()?;
    let runner = Runner {
        definition: &definition,
        args,
        pace,
        plan: confirmed,
        interrupt: &interrupt,
    };
    match args.repeat {
        Some(times) => runner.series(&store, times).await,
        None => runner.once(&store).await,
    }
}

struct Runner<'a> {
    definition: &'a Definition,
    args: &'a RunFlags,
    pace: f64,
    /// Set for a drill on a deployment.
    plan: Option<Arc<Plan>>,
    interrupt: &'a CancellationToken,
}

/// A run that is over: its report, and what the program ends with.
type Ended = (Report, Result<(), Error>);

impl Runner<'_> {
    async fn once(&self, store: &RunDir) -> Result<(), Error> {
        let observer = self.observer(store)?;
        let seed = self.first_seed();
        let (report, ended) = match self.open(store, &observer).await {
            Ok(environment) => {
                let ended = self
                    .run(self.described(seed), &environment, &observer, store)
                    .await?;
                // In any case, and only then a failure is passed on: no cluster is left running.
                environment.close(self.keeps(&ended.0)).await?;
                ended
            }
            Err(failure) => self.not_begun(seed, &observer, store, failure)?,
        };
        store.link_latest()?;
        match self.args.json {
            true => say!("{}", to_json(&report)?),
            // The error is printed at the end, and the summary would only repeat it.
            false if report.steps.is_empty() && report.outcome == Verdict::Failed => {}
            false => say!(
                "\n{}Report:  {}",
                report.summary(self.args.wanted.paint(&stdout())),
                store.path().join("report.html").display()
            ),
        }
        ended
    }

    /// Every run has a folder of its own; the first that fails is the last.
    async fn series(&self, store: &RunDir, times: u32) -> Result<(), Error> {
        let first_seed = self.first_seed();
        let mut series = Series::new(&self.definition.name, first_seed, times);
        let mut environment: Option<Ground> = None;
        let mut reports = Vec::new();
        let mut ended = Ok(());
        for number in 0..times {
            let run = store.inner(&format!("{:03}", number + 1))?;
            let observer = self.observer(store)?;
            let begin = Instant::now();
            let seed = first_seed.wrapping_add(u64::from(number));
            let is_first_on_cluster = environment.is_none();
            let described = Run {
                is_first_on_cluster,
                ..self.described(seed)
            };
            let opened = match environment.take() {
                Some(open) => Ok(open),
                None => self.open(&run, &observer).await,
            };
            let (report, outcome) = match opened {
                Ok(open) => {
                    let reported = self.run(described, &open, &observer, &run).await?;
                    match self.args.fresh || !reported.0.passed {
                        // The cluster of a run that failed is kept as it is: another run would blur
                        // what happened.
                        true => open.close(self.keeps(&reported.0)).await?,
                        false => environment = Some(open),
                    }
                    reported
                }
                Err(failure) => self.not_begun(seed, &observer, &run, failure)?,
            };
            kms_os::say_err!(
                "run {} of {times}: {} {}",
                number + 1,
                report.word(),
                report.headline()
            );
            // What a signal ended has no figures that could be compared.
            if report.verdict != RunStatus::Interrupted {
                series.add(&report, begin.elapsed());
            }
            reports.push(report);
            ended = outcome;
            if ended.is_err() {
                break;
            }
        }
        if let Some(environment) = environment {
            environment.close(self.args.keep).await?;
        }
        // Also after a failure: the runs before it have their figures.
        let json = to_json(&series.summary())?;
        let path = store.write("summary.json", &json)?;
        store.write("junit.xml", &junit::xml(&reports))?;
        store.link_latest()?;
        match self.args.json {
            true => say!("{json}"),
            false => say!("\n{}Summary: {}", series.text(), path.display()),
        }
        ended
    }

    fn observer(&self, store: &RunDir) -> Result<Arc<Observer>, Error> {
        let observer = Observer::new(self.args.wanted.paint(&stderr()));
        observer
            .watch_machine(store.path())
            .map_err(io_error("write in", store.path()))?;
        Ok(Arc::new(observer))
    }

    fn first_seed(&self) -> u64 {
        self.args
            .seed
            .or(self.definition.seed)
            .unwrap_or_else(random_seed)
    }

    /// A cluster in which something did not hold is worth a look.
    fn keeps(&self, report: &Report) -> bool {
        self.args.keep || report.verdict == RunStatus::Failed
    }

    async fn open(&self, store: &RunDir, observer: &Observer) -> Result<Ground, Error> {
        if let Some(plan) = &self.plan {
            return match plan.site().serves().await {
                true => Ok(Ground::Site(plan.clone())),
                false => Err(SetupError::NotServing.into()),
            };
        }
        let dir = self.args.data_dir.clone();
        if self.args.use_running {
            let dir = DataDir::new(&dir.unwrap_or_else(|| ".meridian/local".into()))?;
            let environment = Environment::running(dir)?;
            observer.event(format!(
                "using the cluster in `{}`",
                environment.dir.root().display()
            ));
            let report = control::report(&environment.dir).await?;
            for fault in report.faults() {
                observer.event(format!("active before the drill: {fault}"));
            }
            // What is down before the first fault would be taken for a finding.
            return match report.serves() {
                true => Ok(Ground::Local(Box::new(environment))),
                false => Err(SetupError::NotServing.into()),
            };
        }
        // A cluster of its own: as the flags say, then the definition, then the default.
        let dir = dir.filter(|dir| !self.args.fresh && !is_selected_cluster(dir));
        let dir = DataDir::new(&dir.unwrap_or_else(|| store.path().join("cluster")))?;
        let flags = &self.args.shape;
        let topology = &self.definition.topology;
        let default = ClusterSpec::default();
        let named = [&flags.regions, &topology.regions];
        let regions = named.into_iter().find(|regions| !regions.is_empty());
        let nodes = flags.nodes.or(topology.nodes).unwrap_or(NODES);
        let spec = ClusterSpec {
            regions: regions.cloned().unwrap_or(default.regions),
            nodes: vec![nodes],
            witness: flags.witness.clone().or_else(|| topology.witness.clone()),
            services: self.args.services.clone(),
            ..ClusterSpec::default()
        };
        let all = Vec::from_iter(spec.regions.iter().chain(&spec.witness).cloned());
        parts::check(self.definition, &spec.regions, &all)?;
        observer.event(format!(
            "starting {} of {}",
            counted(spec.regions.len(), "Region"),
            counted(nodes, "node"),
        ));
        let environment =
            Environment::temporary(dir, &spec, Carriage::Supervisor, self.interrupt).await?;
        observer.event("every Region serves");
        Ok(Ground::Local(Box::new(environment)))
    }

    /// Runs the experiment once and writes everything down.
    async fn run(
        &self,
        run: Run,
        environment: &Ground,
        observer: &Arc<Observer>,
        store: &RunDir,
    ) -> Result<Ended, Error> {
        match engine::run(self.definition, &run, environment, observer, self.interrupt).await {
            Ok(report) => {
                self.write(store, &report)?;
                let line = |request| serde_json::to_string(&request).map(|line| line + "\n");
                let lines: Result<String, _> = observer.requests().into_iter().map(line).collect();
                store.write("requests.jsonl", &lines.map_err(Error::Report)?)?;
                let ended = verdict(&report);
                Ok((report, ended))
            }
            Err(failure) => self.not_begun(run.seed, observer, store, failure),
        }
    }

    /// A drill that ends before its first step leaves a report, too.
    fn not_begun(
        &self,
        seed: u64,
        observer: &Observer,
        store: &RunDir,
        failure: Error,
    ) -> Result<Ended, Error> {
        let run = self.described(seed);
        let report = Report::not_begun(self.definition, &run, observer, &failure);
        self.write(store, &report)?;
        Ok((report, Err(failure)))
    }

    fn described(&self, seed: u64) -> Run {
        Run {
            seed,
            pace: self.pace,
            command: again(seed),
            is_first_on_cluster: true,
        }
    }

    fn write(&self, store: &RunDir, report: &Report) -> Result<(), Error> {
        store.write("definition.toml", self.definition.text())?;
        store.write("report.json", &to_json(report)?)?;
        store.write("junit.xml", &junit::xml(std::slice::from_ref(report)))?;
        store.write("timeline.txt", &report.text())?;
        // This run is among them by now.
        let runs = history::runs(store.of_drill())?;
        store.write("report.html", &html::page(report, &runs))?;
        Ok(())
    }
}

/// `meridian local env` selects a cluster, which is no place for the drill's own.
fn is_selected_cluster(dir: &Path) -> bool {
    is_from_environment(dir) && DataDir::new(dir).is_ok_and(|dir| Cluster::open(&dir).is_ok())
}

fn is_from_environment(dir: &Path) -> bool {
    std::env::var_os("MERIDIAN_DATA_DIR").is_some_and(|selected| selected == dir)
}

fn random_seed() -> u64 {
    let entropy: &mut dyn kms_types::Entropy = &mut OsEntropy;
    u64::from(u32::from_le_bytes(entropy.array()))
}

fn to_json(value: &impl serde::Serialize) -> Result<String, Error> {
    serde_json::to_string_pretty(value).map_err(Error::Report)
}

fn verdict(report: &Report) -> Result<(), Error> {
    match report.verdict {
        RunStatus::Passed => Ok(()),
        RunStatus::Failed if report.outcome == Verdict::Inconclusive => {
            Err(Error::Inconclusive(report.failed().count()))
        }
        RunStatus::Failed => Err(Error::ChecksFailed(
            report
                .failed()
                .filter(|it| it.outcome == Verdict::Failed)
                .count(),
        )),
        RunStatus::Interrupted => Err(Error::Interrupted),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn part_is_a_name_and_a_region() {
        assert_eq!(
            part("lost=eu-west-1").unwrap(),
            ("lost".to_owned(), "eu-west-1".parse().unwrap())
        );
        assert!(part("lost").is_err() && part("lost=Europe").is_err());
    }
}
