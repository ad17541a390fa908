//! `meridian migrate`: converts the data of release 843016f. `meridian-migrate` does the work; here
//! are the flags and the report.

mod local;

use clap::{ArgGroup, Args};
use kms_os::say;
use meridian_migrate::{
    Error, MigratedRegion, RegionFiles, RegionReport, Staging, StoppedRegion, Summary, SummaryFile,
    find_regions, is_legacy_data_dir,
};
use serde::Serialize;
use serde_json::json;
use std::path::{Path, PathBuf};

use crate::failure::Failure;
use local::LocalCluster;

pub(crate) use local::refuse_legacy_cluster;

pub(crate) const EXAMPLES: &str = "Examples:
  A local cluster, after `meridian local down`:
    meridian migrate --data-dir .meridian/local
  A production deployment whose files are all on this machine:
    meridian migrate --config node-1.toml --config node-2.toml --config node-3.toml --to /srv/migrated
  One Region at a time. Stop all Regions, copy each Region's data directories to one of its nodes,
  and there first write its summary, then migrate it with the summaries of all other Regions:
    meridian migrate --config meridian.toml --node-data-dir n1 --node-data-dir n2 --node-data-dir n3 \\
        --write-summary us-east-1.summary
    meridian migrate --config meridian.toml --node-data-dir n1 --node-data-dir n2 --node-data-dir n3 \\
        --summary eu-west-1.summary --summary eu-central-1.summary --to /srv/migrated
The input is never changed. After an interruption, run the same command again.";

const OLD_COPY_WARNING: &str = "never start the old copy again once the new one has run: both have \
    the same identity, and the old one would serve keys and permissions that have since been revoked";

/// Flags of `migrate`.
#[derive(Debug, Args)]
#[command(group = ArgGroup::new("input").required(true).args(["data_dir", "config"]))]
#[command(group = ArgGroup::new("output").args(["to", "write_summary"]))]
pub(crate) struct MigrateArgs {
    /// The directory of a stopped local cluster.
    #[arg(long, value_name = "DIR")]
    #[arg(conflicts_with_all = ["node_data_dir", "summary", "write_summary"])]
    data_dir: Option<PathBuf>,
    /// The configuration of a stopped production node. Repeat it for every node of the Region.
    #[arg(long, value_name = "FILE", requires = "output")]
    config: Vec<PathBuf>,
    /// A node's data directory. Repeat it for every node of the Region; then the `data_dir` of the
    /// configurations is ignored, and one --config for each Region is enough.
    #[arg(long, value_name = "DIR")]
    node_data_dir: Vec<PathBuf>,
    /// The new directory [default for a local cluster: its directory with `-migrated` appended].
    #[arg(long, value_name = "DIR")]
    to: Option<PathBuf>,
    /// Do not migrate: check the Region and write the summary that the other Regions need. It holds
    /// no secret.
    #[arg(long, value_name = "FILE", conflicts_with = "summary")]
    write_summary: Option<PathBuf>,
    /// The summary of a Region whose files are not given here. Repeat it for each, witnesses too.
    #[arg(long, value_name = "FILE")]
    summary: Vec<PathBuf>,
    /// Print JSON.
    #[arg(long)]
    json: bool,
}

#[derive(Serialize)]
struct Report {
    to: PathBuf,
    already_migrated: bool,
    regions: Vec<RegionReport>,
    warnings: Vec<String>,
}

/// Fails if a node's data directory needs a migration.
pub(crate) fn refuse_legacy_node(dir: &Path) -> Result<(), Failure> {
    match is_legacy_data_dir(dir) {
        true => Err(Error::NodeNeedsMigration(dir.to_owned()).into()),
        false => Ok(()),
    }
}

/// Runs the command.
pub(crate) fn run(args: &MigrateArgs) -> Result<(), Failure> {
    let mut warnings = Vec::new();
    let result = execute(args, &mut warnings);
    // Also after a failure, which they may explain.
    for warning in &warnings {
        kms_os::say_err!("warning: {warning}");
    }
    result
}

fn execute(args: &MigrateArgs, warnings: &mut Vec<String>) -> Result<(), Failure> {
    let cluster = args.data_dir.as_deref().map(LocalCluster::open);
    let cluster = cluster.transpose()?;
    let files = match &cluster {
        Some(cluster) => cluster.regions(),
        None => find_regions(&args.config, &args.node_data_dir, warnings)?,
    };
    let inputs: Vec<&Path> = match &args.data_dir {
        Some(dir) => vec![dir],
        None => (files.iter().flat_map(|region| &region.data_dirs))
            .map(PathBuf::as_path)
            .collect(),
    };
    let target = args.to.clone().or_else(|| args.write_summary.clone());
    // clap lets only a local cluster go without one.
    let target = target.or_else(|| cluster.as_ref().map(LocalCluster::default_target));
    let staging = Staging::open(&target.unwrap_or_default(), &inputs)?;
    if args.write_summary.is_some() {
        return write_summary(&files, &staging, args.json, warnings);
    }

    let summary_files = args.summary.iter().map(|path| SummaryFile::read(path));
    let summary_files = summary_files.collect::<Result<Vec<_>, _>>()?;
    let stopped = files.iter().map(|files| read(files, &staging, warnings));
    let stopped = stopped.collect::<Result<Vec<_>, _>>()?;
    let mut summaries: Vec<Summary> = stopped.iter().map(Summary::of).collect();
    if let Some(reader) = stopped.first() {
        for file in summary_files {
            summaries.push(file.verify(reader)?);
        }
    }
    let migrated = (stopped.iter()).map(|region| MigratedRegion::new(region, &summaries));
    let migrated = migrated.collect::<Result<Vec<_>, _>>()?;

    let already_migrated = staging.is_target_occupied()?;
    let regions = if already_migrated {
        earlier_reports(&migrated, &staging)?
    } else {
        let mut reports = Vec::new();
        for (region, source) in migrated.iter().zip(&stopped) {
            kms_os::say_err!("writing and verifying {}", source.name());
            reports.push(region.write(&staging, warnings)?);
        }
        if let Some(cluster) = &cluster {
            cluster.write_files(&staging.result())?;
        }
        staging.publish()?;
        reports
    };
    warnings.push(OLD_COPY_WARNING.to_owned());
    let report = Report {
        to: staging.target().to_owned(),
        already_migrated,
        regions,
        warnings: warnings.clone(),
    };
    // Before anything is printed: a closed pipe ends the process.
    drop(staging);
    say::answer(args.json, &report, || print(&report, cluster.is_some()));
    Ok(())
}

fn read(
    files: &RegionFiles,
    staging: &Staging,
    warnings: &mut Vec<String>,
) -> Result<StoppedRegion, Error> {
    kms_os::say_err!("reading {}", files.region);
    StoppedRegion::read(files, staging, warnings)
}

fn write_summary(
    files: &[RegionFiles],
    staging: &Staging,
    as_json: bool,
    warnings: &mut Vec<String>,
) -> Result<(), Failure> {
    let [files] = files else {
        return Err(Error::SeveralRegions.into());
    };
    Summary::write(&read(files, staging, warnings)?, staging)?;
    let region = &files.region;
    let path = staging.target();
    let report =
        json!({ "region": region, "summary": path.to_string_lossy(), "warnings": warnings });
    say::answer(as_json, &report, || {
        say!("wrote the summary of {region} to `{}`", path.display());
        say!("Pass it with --summary when you migrate each other Region. Keep {region} stopped.");
    });
    Ok(())
}

/// A run may have been killed after its last step, so repeating it has to succeed.
fn earlier_reports(
    migrated: &[MigratedRegion<'_>],
    staging: &Staging,
) -> Result<Vec<RegionReport>, Error> {
    let reports = migrated.iter();
    let reports = reports.map(|region| region.earlier_report(staging.target()));
    let reports = reports.collect::<Option<_>>().ok_or(Error::Occupied {
        path: staging.target().to_owned(),
        expected: "the migration of this data in its present state",
    })?;
    staging.sync_target_name()?;
    Ok(reports)
}

fn print(report: &Report, is_local: bool) {
    let to = report.to.display();
    match report.already_migrated {
        true => say!("`{to}` already holds the migration of this data; nothing was changed"),
        false => say!("migrated to `{to}` and verified"),
    }
    for region in &report.regions {
        say!(
            "  {}: {} keys, {} aliases, {} grants, {} identity records; {} log entries replayed",
            region.region,
            region.keys,
            region.aliases,
            region.grants,
            region.identity_records,
            region.replayed_entries
        );
        for node in region.nodes.iter().filter(|_| !is_local) {
            let dir = report.to.join(&node.data_dir);
            say!("    node {}: {}", node.node, dir.display());
        }
    }
    match is_local {
        true => say!("Start it with: meridian local up --data-dir '{to}'"),
        false => say!(
            "When all Regions are migrated, make each directory the `data_dir` of its node and \
             start this release.\nThen run `meridian region recovery-key` and `meridian region \
             upgrade`."
        ),
    }
    say!("Temporary credentials (STS sessions) have ended; access keys keep working.");
}
