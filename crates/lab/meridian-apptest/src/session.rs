//! One test: protects the user's files, shares the runs among the jobs, and cleans up.

use futures::future::{join_all, try_join_all};
use kms_os::{error::explain, signal::Interrupt};
use kms_types::Region;
use meridian_local::spec::ClusterSpec;
use meridian_runner::{Workspace, mirror::remove_tree};
use std::{cell::RefCell, ffi::OsStr, path::Path};

use crate::{
    HELPER_COMMAND,
    error::Error,
    examination::{BASELINE, Examination, REPLICAS},
    files::{Isolation, backup::Backup, coverage::Coverage, lock, repository, watch::FileWatch},
    job::{Job, TestContext},
    options::Options,
    progress,
    record::{TestRecord, open_store},
    report::Report,
    scenario::{Plan, Scenario},
};

struct Session<'a> {
    options: &'a Options,
    interrupt: &'a Interrupt,
    isolation: Isolation,
    regions: Vec<Region>,
}

pub(crate) async fn run(options: &Options, interrupt: &Interrupt) -> Result<Report, Error> {
    let store = open_store()?;
    let mut session = Session {
        options,
        interrupt,
        isolation: options.isolation,
        regions: ClusterSpec::default().regions,
    };
    let seeded = options.seed.iter().flat_map(|seed| &seed.keys);
    session.add_regions(
        seeded
            .flat_map(|key| key.region.iter().chain(&key.replicas))
            .chain(&options.region),
    );
    let mut kept_files = Vec::new();
    let mut changed_files = Vec::new();
    loop {
        let mut report = Report::new(options, session.isolation);
        let result = session.attempt(&store, &mut report).await;
        kept_files.append(&mut report.kept_files);
        changed_files.append(&mut report.changed_files);
        match &result {
            Err(Error::MoreRegions(regions)) => session.add_regions(regions),
            Err(Error::NoOverlay(_)) => session.isolation = options.isolation_without_overlay,
            _ => {
                report.kept_files = kept_files;
                report.changed_files = changed_files;
                report.conclude(options, result.err().map(|error| explain(&error)));
                return Ok(report);
            }
        }
        result
            .err()
            .inspect(|why| progress(&format!("Starting again, because {why}.")));
    }
}

impl Session<'_> {
    fn add_regions<'r>(&mut self, regions: impl IntoIterator<Item = &'r Region>) {
        for region in regions {
            if !self.regions.contains(region) {
                self.regions.push(region.clone());
            }
        }
    }

    async fn attempt(&self, store: &Path, report: &mut Report) -> Result<(), Error> {
        let options = self.options;
        let isolation = self.isolation;
        let interrupted = || Error::Stopped("the test was interrupted".into());
        let locking = lock::cover(
            || {
                let direct = Coverage::find(
                    &options.working_directory,
                    &options.state,
                    options.words(),
                    store,
                );
                repository::cover(direct, isolation)
            },
            isolation == Isolation::InPlace,
        );
        let (coverage, lock) = self
            .interrupt
            .unless_interrupted(locking)
            .await
            .ok_or_else(interrupted)??;
        let record = TestRecord::create(store)?;
        let arguments = [
            OsStr::new(HELPER_COMMAND),
            OsStr::new("watchdog"),
            record.path.as_os_str(),
        ];
        let workspace =
            Workspace::with_watchdog(&arguments, lock.try_clone().map_err(Error::System)?.into())?;
        let test = TestContext {
            options,
            isolation,
            regions: &self.regions,
            coverage: &coverage,
            record: &record,
            workspace: &workspace,
        };
        let watch = FileWatch::start(&coverage, isolation, &record.path)?;
        let mut jobs = Vec::new();
        let testing = self
            .interrupt
            .unless_interrupted(test_in(test, &mut jobs, report));
        let result = testing.await.unwrap_or_else(|| Err(interrupted()));
        let finished: Result<(), Error> = join_all(jobs.iter_mut().map(Job::finish))
            .await
            .into_iter()
            .collect();
        for (name, count) in jobs.iter().flat_map(|job| job.proxy.unchecked_requests()) {
            progress(&format!(
                "Forwarded without checking a key: {name} ({count})"
            ));
        }
        report.keys = jobs
            .first()
            .and_then(|job| job.kept_keys.first())
            .map(|it| it.display().to_string());
        report.outputs = Some(record.outputs())
            .filter(|it| it.exists())
            .map(|it| it.display().to_string());
        let has_run = !jobs.is_empty();
        drop(jobs);
        let is_clean = workspace.close();
        report.kept_files = Backup(&record.path).kept_files();
        match watch.finish(&report.kept_files)? {
            Some(changed) if has_run => report.changed_files = changed,
            Some(_) => {}
            None => report.warn(format!(
                "there are too many files to check for changes, so the keys stay in `{}`",
                record.path.display()
            )),
        }
        if !is_clean {
            let path = record.path.display();
            return Err(Error::Stopped(format!(
                "the cleanup failed; your files from before the test are in `{path}`"
            )));
        }
        if !has_run && report.kept_files.is_empty() {
            remove_tree(&record.path)?;
        }
        finished.and(result)
    }
}

async fn test_in<'a>(
    test: TestContext<'a>,
    jobs: &mut Vec<Job<'a>>,
    report: &mut Report,
) -> Result<(), Error> {
    let options = test.options;
    if test.isolation == Isolation::InPlace && options.jobs > 1 {
        return Err(Error::Stopped(
            "--jobs needs private copies; pass --copy".into(),
        ));
    }
    for number in 0..options.jobs {
        jobs.push(Job::create(test, number).await?);
    }
    let covers_home = jobs.iter().all(|job| job.sandbox.overlaid_home().is_some());
    let scope = test
        .coverage
        .repository
        .as_ref()
        .map_or("this directory".into(), |path| {
            format!("the repository `{}`", path.display())
        });
    progress(&match test.isolation {
        Isolation::Overlay if covers_home => {
            format!("Running on an overlay of {scope}, your home and the named paths.")
        }
        Isolation::Overlay => {
            format!("Running on an overlay of {scope} and the named paths, but not of your home.")
        }
        Isolation::Copy => {
            format!("Running in a copy of {scope} and the named paths, but not of your home.")
        }
        Isolation::InPlace => "Running in place. Only --state is put back.".into(),
    });
    for (path, why) in &test.coverage.uncovered {
        report.warn(format!(
            "the rest of `{}` is not protected, because {why}; name the \
             directories that the program changes with --state",
            path.display()
        ));
    }
    progress(&format!(
        "Keys, outputs and replaced files are kept in `{}`.",
        test.record.path.display()
    ));
    // A test that runs in place without being asked to must be able to keep everything.
    let may_skip_large = test.isolation == Isolation::Overlay || options.asked_in_place;
    for warning in
        Backup(&test.record.path).create(test.coverage, test.isolation, may_skip_large)?
    {
        report.warn(warning);
    }
    if let Some(first) = jobs.first_mut() {
        first.pending_outputs = Some(test.record.outputs());
    }
    let names: Vec<&str> = test.regions.iter().map(Region::as_str).collect();
    progress(&format!("Starting {}.", names.join(", ")));
    let begun = jobs
        .iter_mut()
        .enumerate()
        .map(|(number, job)| Examination::begin(job, number == 0));
    let begun = try_join_all(begun).await;
    if matches!(begun, Err(Error::Stopped(_))) && test.isolation == Isolation::Overlay {
        report.warn(
            "if the command failed on a file that it can use outside the test, try --copy".into(),
        );
    }
    let is_suite = options.command.iter().any(|it| it.ends_with("pytest"))
        && !options
            .command
            .iter()
            .any(|it| it.starts_with("--meridian-faults"));
    if begun.is_err() && is_suite {
        report
            .warn("all tests share one KMS; `pytest --meridian-faults` gives each its own".into());
    }
    let mut examinations = begun?;
    if let Some(first) = examinations
        .first()
        .filter(|_| options.only.iter().any(|it| it == BASELINE))
    {
        report.add(options, BASELINE, Ok(first.baseline_entry()));
        if options.only.len() == 1 {
            return Ok(());
        }
    }
    try_join_all(examinations.iter_mut().map(Examination::learn)).await?;
    let runs = examinations
        .first_mut()
        .map(|first| plan(options, first, report))
        .transpose()?;
    let queue = RefCell::new(runs.into_iter().flatten());
    let report = RefCell::new(report);
    let next = || queue.borrow_mut().next();
    let work = async |examination: &mut Examination<'_, '_>| {
        while let Some(scenario) = next() {
            let entry = examination.examine(&scenario).await?;
            report.borrow_mut().add(options, &scenario.name(), entry);
        }
        Ok(())
    };
    try_join_all(examinations.iter_mut().map(&work))
        .await
        .map(drop)
}

/// Reports what the baseline shows, and returns the chosen runs.
fn plan(
    options: &Options,
    first: &mut Examination<'_, '_>,
    report: &mut Report,
) -> Result<Vec<Scenario>, Error> {
    let baseline = &first.reference.baseline;
    let Plan { mut runs, skipped } = Plan::new(&baseline.calls, baseline.has_written);
    let names: Vec<String> = runs
        .iter()
        .map(Scenario::name)
        .chain([REPLICAS.into(), BASELINE.into()])
        .collect();
    if let Some(unknown) = options.only.iter().find(|name| !names.contains(name)) {
        let why = skipped
            .iter()
            .find(|(name, _)| name == unknown)
            .map(|(_, why)| format!(" for this program, because {why}"));
        let why = why.unwrap_or_default();
        return Err(Error::Stopped(format!(
            "there is no run `{unknown}`{why}; there are: {}",
            names.join(", ")
        )));
    }
    if first.is_check_vacuous {
        report.warn(
            "the check passes before the program has run, so it cannot notice missing work; if \
             the data is in a database, pass --reset"
                .into(),
        );
    }
    report.cost = std::mem::take(&mut first.cost);
    let is_chosen =
        |name: &str| options.only.is_empty() || options.only.iter().any(|it| it == name);
    for (name, why) in skipped.into_iter().filter(|(name, _)| is_chosen(name)) {
        report.add(options, &name, Err(why));
    }
    if is_chosen(REPLICAS) {
        report.add(options, REPLICAS, first.replicas_entry());
    }
    runs.retain(|run| is_chosen(&run.name()));
    Ok(runs)
}
