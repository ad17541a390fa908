//! `meridian drill run` and its short forms: the cluster, and the files of a run.

use clap::error::ErrorKind;
use kms_admin::confirm::Cost;
use kms_client::AwsEnvironment;
use kms_os::{say, say::answer, say_err, system::OsEntropy, verdict::CheckError};
use meridian_apptest::FileView;
use meridian_local::{
    control,
    environment::Environment,
    error::io_error,
    layout::{Cluster, DataDir},
    links::Carriage,
    node_key::NodeKey,
    operator,
    spec::{ClusterSpec, NODES},
};
use meridian_report::{Verdict, remove_reports};
use meridian_runner::split;
use serde_json::json;
use std::{
    cell::OnceCell,
    fs,
    io::{stderr, stdout},
    path::Path,
    sync::Arc,
    time::Instant,
};
use tokio_util::sync::CancellationToken;

use super::{again::again, flags::RunFlags, heal::warn_if_abandoned, programs::check_programs};
use crate::{
    built_in,
    cleanup::Cleanup,
    conditions::Run,
    definition::{Definition, Step},
    engine,
    error::{Error, SetupError},
    failback,
    ground::{Ground, LocalGround},
    history, html, impact,
    interrupt::interrupts,
    junit,
    observer::Observer,
    parts,
    plan::Plan,
    report::Report,
    series::Series,
    site::Site,
    store::RunDir,
    undo::{LocalUndo, Undo, UndoDir},
    verdict::RunStatus,
    wording::counted,
};

/// Runs the drill once or as often as the flags say; an error if anything was not as promised.
pub(super) async fn run(
    name_or_file: &str,
    args: &RunFlags,
    aws: &AwsEnvironment,
) -> Result<(), Error> {
    // First, so that no failure below leaves an earlier run's verdict there.
    if let Some(dir) = args.report_dir.as_ref().filter(|_| !args.dry_run) {
        fs::create_dir_all(dir).map_err(io_error("create", dir))?;
        remove_reports(dir).map_err(meridian_local::error::Error::from)?;
    }
    let definition = built_in::find(name_or_file)?;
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
    // A drill that needs the directory reports its error when it writes there.
    for path in UndoDir::list().unwrap_or_default() {
        warn_if_abandoned(&path).await;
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
        plan.site().open_undo().await?;
        confirmed = Some(Arc::new(plan));
    }
    if args.use_running {
        let changes = check_running(&definition, args).await?;
        let list = format!(
            "The drill changes the running cluster:\n* {}",
            changes.join("\n* ")
        );
        if args.dry_run {
            answer(args.json, &json!({ "changes": changes }), || say!("{list}"));
            return Ok(());
        }
        say_err!("{list}");
    }
    let store = RunDir::create(&args.store, &definition.name)?.copying_to(args.report_dir.clone());
    let interrupt = interrupts()?;
    let runner = Runner {
        definition: &definition,
        args,
        pace,
        plan: confirmed,
        running: OnceCell::new(),
        interrupt: &interrupt,
    };
    let ended = match args.repeat {
        Some(times) => runner.series(&store, times).await,
        None => runner.once(&store).await,
    };
    let cleaned = runner.clean_up(ended.is_ok()).await;
    if let (Err(_), Err(error)) = (&ended, &cleaned) {
        say_err!("warning: {}", error.explain());
    }
    ended.and(cleaned)
}

/// Returns what the drill would change on the running cluster, or why it cannot run there.
async fn check_running(definition: &Definition, args: &RunFlags) -> Result<Vec<String>, Error> {
    let environment = running_cluster(args)?;
    let changes = impact::changes(definition, &environment.cluster(), args.repeat.unwrap_or(1))?;
    // What is down before the first fault would be taken for a finding.
    let report = control::report(&environment.dir).await?;
    if let Some((region, node)) = report.nodes().find(|(_, node)| !node.ready) {
        return Err(SetupError::NodeDown(NodeKey::new(&region.name, node.id)).into());
    }
    let cluster = environment.cluster();
    let access = operator::access(&environment.dir, &cluster.regions)?;
    let parts = parts::resolve(definition, &cluster)?;
    for place in impact::demoted(definition) {
        let region = parts::find(&parts, &cluster, place)?;
        let why = match failback::key_at_risk(&access, &region).await {
            Ok(None) => continue,
            Ok(Some(key)) => format!(
                "it would begin the waiting period for the deletion of {key}; cancel that deletion first"
            ),
            Err(error) => format!("its keys could not be checked: {error}"),
        };
        return Err(SetupError::CannotDemote { region, why }.into());
    }
    Ok(changes)
}

fn running_cluster(args: &RunFlags) -> Result<Environment, Error> {
    let dir = args.data_dir.as_deref();
    let dir = DataDir::new(dir.unwrap_or(Path::new(".meridian/local")))?;
    Ok(Environment::running(dir)?)
}

struct Runner<'a> {
    definition: &'a Definition,
    args: &'a RunFlags,
    pace: f64,
    /// Set for a drill on a deployment.
    plan: Option<Arc<Plan>>,
    /// Set for a drill on a running local cluster.
    running: OnceCell<(UndoDir, Cleanup)>,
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
                let closing = environment.close(self.keeps(&ended.0));
                observer
                    .with_heartbeat("stopping the cluster", closing)
                    .await?;
                ended
            }
            Err(failure) => self.not_begun(seed, &observer, store, failure)?,
        };
        store.link_latest()?;
        match self.args.json {
            true => say!("{}", to_json(&report)?),
            // The error is printed at the end, and the summary would only repeat it.
            false if report.steps.is_empty() && report.verdict == RunStatus::Failed => {}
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
            say_err!(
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

    /// Restores a cluster that outlives the drill, and says what remains to be done there.
    async fn clean_up(self, has_passed: bool) -> Result<(), Error> {
        if let Some(plan) = &self.plan
            && let Some(path) = plan.site().close_undo().await
        {
            warn_if_abandoned(&path).await;
        }
        let Some((dir, cleanup)) = self.running.into_inner() else {
            return Ok(());
        };
        let remaining = cleanup.restore_resources().await;
        for line in remaining.iter().flatten() {
            say_err!("{line}");
        }
        let path = dir.path.clone();
        if has_passed {
            // Any fault that remains is somebody else's.
            dir.remove();
        }
        drop(dir);
        // Before the user's faults return, which it would take for the drill's.
        warn_if_abandoned(&path).await;
        cleanup.restore_faults().await?;
        match remaining?.is_empty() {
            true => Ok(()),
            false => Err(Error::NotRestored),
        }
    }

    /// The application's setup may create keys, which a promotion moves as well.
    async fn note_new_keys(&self, observer: &Observer) -> ! {
        if let Some((_, cleanup)) = self.running.get()
            && let Some(primaries) = &cleanup.primaries
            && self.definition.application.exists()
        {
            observer.first_step().await;
            primaries.note().await;
        }
        std::future::pending().await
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
        self.args.keep || matches!(report.verdict, RunStatus::Failed | RunStatus::Inconclusive)
    }

    async fn open(&self, store: &RunDir, observer: &Observer) -> Result<Ground, Error> {
        if let Some(plan) = &self.plan {
            return match plan.site().serves().await {
                true => Ok(Ground::Site(plan.clone())),
                false => Err(SetupError::NotServing.into()),
            };
        }
        let local = |environment, files| {
            let outputs = store.path().join("files");
            Ground::Local(Box::new(LocalGround {
                environment,
                files,
                outputs,
                report_dir: self.args.report_dir.clone(),
            }))
        };
        if self.args.use_running {
            let environment = running_cluster(self.args)?;
            observer.event(format!(
                "using the cluster in `{}`",
                environment.dir.root().display()
            ));
            let report = control::report(&environment.dir).await?;
            for fault in report.faults() {
                observer.event(format!("active before the drill: {fault}"));
            }
            let undo = Undo::Local(LocalUndo::of(&environment.dir, report.pid).await?);
            let cleanup = Cleanup::new(&environment, report, self.definition).await?;
            let undo = UndoDir::create(&undo)?;
            self.running.get_or_init(|| (undo, cleanup));
            return Ok(local(environment, None));
        }
        // A cluster of its own: as the flags say, then the definition, then the default.
        let dir = self.args.data_dir.clone();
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
        let starting = Environment::temporary(dir, &spec, Carriage::Supervisor, self.interrupt);
        let environment = observer
            .with_heartbeat("starting the cluster", starting)
            .await?;
        observer.event("every Region serves");
        match self.protect_files(store.of_drill(), observer).await {
            Ok(files) => Ok(local(environment, files)),
            Err(error) => environment
                .close(false)
                .await
                .map_err(Error::from)
                .and(Err(error)),
        }
    }

    /// The keys of the drill's own cluster end with it, so no real file may come to need them.
    async fn protect_files(
        &self,
        own: &Path,
        observer: &Observer,
    ) -> Result<Option<Arc<FileView>>, Error> {
        let plan = &self.definition.application;
        let runbook = self.definition.steps().filter_map(|it| match it.step {
            Step::Run(run) => Some(&run.command),
            _ => None,
        });
        let runbook = Vec::from_iter(runbook);
        let commands = plan
            .commands()
            .map(|it| it.1)
            .chain(runbook.iter().copied());
        let words = Vec::from_iter(commands.flat_map(|it| split(it).unwrap_or_default()));
        if words.is_empty() {
            return Ok(None);
        }
        let in_place = [
            (plan.in_place, "--in-place"),
            (plan.restart.is_some(), "--restart"),
            (!runbook.is_empty(), "the `run` steps"),
        ];
        let in_place = in_place.into_iter().find(|it| it.0).map(|it| it.1);
        let files = FileView::create(&words, &plan.state, own, in_place).await;
        let files = files.map_err(|error| SetupError::Application(error.to_string()))?;
        observer.event(files.description().to_owned());
        Ok(Some(Arc::new(files)))
    }

    /// Runs the experiment once and writes everything down.
    async fn run(
        &self,
        run: Run,
        environment: &Ground,
        observer: &Arc<Observer>,
        store: &RunDir,
    ) -> Result<Ended, Error> {
        let ended = tokio::select! {
            ended = engine::run(self.definition, &run, environment, observer, self.interrupt) => ended,
            never = self.note_new_keys(observer) => match never {},
        };
        if let Some((_, cleanup)) = self.running.get() {
            observer.move_created(&mut cleanup.created.borrow_mut());
        }
        match ended {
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
        // The exit code must agree with the report.
        let failure = match report.outcome() {
            _ if failure.is_interrupt() => Error::Interrupted,
            Verdict::Inconclusive => Error::Local(CheckError::Skipped(failure.explain()).into()),
            Verdict::Passed | Verdict::Failed => failure,
        };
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
        let (runs, _) = history::runs(store.of_drill())?;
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
    let failed = report.failed().filter(|it| it.outcome == Verdict::Failed);
    match (report.verdict, failed.count()) {
        (RunStatus::Passed, _) => Ok(()),
        (RunStatus::Interrupted, 0) => Err(Error::Interrupted),
        (RunStatus::Inconclusive, _) => Err(Error::Inconclusive(report.failed().count())),
        (RunStatus::Failed | RunStatus::Interrupted, failed) => Err(Error::ChecksFailed(failed)),
    }
}
