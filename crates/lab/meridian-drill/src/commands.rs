//! `meridian drill list|show|run|heal|trend|NAME`.

mod again;
mod flags;
mod heal;
mod named;
mod programs;
mod run;

use clap::{Args, Subcommand};
use futures::future::LocalBoxFuture;
use kms_client::AwsEnvironment;
use kms_os::{
    say,
    say::answer,
    table::{Align::Left, Table},
    verdict::Checks,
};
use serde_json::json;
use std::path::PathBuf;

use crate::{built_in, definition::Definition, error::Error, history};
use flags::RunFlags;
use named::NamedDrill;

/// Commands of `meridian drill`.
#[derive(Debug, Subcommand)]
pub enum DrillCommand {
    /// List the built-in drills.
    #[command(after_help = "Examples:\n  meridian drill list\n  meridian drill list --json")]
    List(ListArgs),
    /// Print a drill's definition, to read or to use as a template.
    #[command(after_help = "Examples:
  meridian drill show region-loss
  meridian drill show leader-loss > our-drill.toml && meridian drill run our-drill.toml")]
    Show(NameArgs),
    /// Run a built-in drill or a definition file.
    #[command(after_help = RUN_EXAMPLES)]
    Run(RunArgs),
    /// Undo the faults that a killed drill has left on a deployment or a running local cluster.
    #[command(after_help = "Examples:
  meridian drill heal --dry-run                         shows what would be done
  meridian drill heal                                   shows it, asks, and does it
  meridian drill heal production --confirm production   one deployment, without a prompt

Run it as the user and on the machine that ran the drill. The undo files are in
~/.local/state/meridian/drills, or under XDG_STATE_HOME. Running drills are left alone.")]
    Heal(heal::HealArgs),
    /// Show how the figures of a drill have changed from run to run.
    #[command(after_help = "Examples:
  meridian drill trend region-loss
  meridian drill trend region-loss --last 5 --json")]
    Trend(TrendArgs),
    /// Lose a whole Region under load, promote another, bring it back, and check every ciphertext
    /// and every change.
    #[command(after_help = REGION_LOSS_EXAMPLES)]
    RegionLoss(FlagsOnly),
    /// Take a Region away from your service by AWS's rules, and check that it fails over.
    #[command(after_help = AWS_OUTAGE_EXAMPLES)]
    AwsOutage(FlagsOnly),
    /// Any other built-in drill.
    #[command(flatten)]
    Named(NamedDrill),
}

/// The end of `meridian drill --help`.
pub const EXAMPLES: &str = "Examples:
  meridian drill aws-outage --probe http://127.0.0.1:8080/orders -- ./service
  meridian drill region-loss --lost eu-west-1
  meridian drill leader-loss          any name that `meridian drill list` shows

`aws-outage` tests a service, and the other drills test Meridian. For a program that ends, see
`meridian test`; for an AWS account, `meridian twin`. `meridian status --if-lost` predicts a loss in
a Meridian deployment without causing one.";
const AWS_OUTAGE_EXAMPLES: &str = "Examples:
  meridian drill aws-outage --setup ./make-keys --probe http://127.0.0.1:8080/orders -- ./service
  meridian drill aws-outage --setup ./make-keys --check ./read-old-data \\
      --probe http://127.0.0.1:8080/orders --report-dir reports -- ./service
  meridian drill aws-outage --regions us-west-2,us-east-2 --setup ./make-keys -- ./worker

The same as `meridian drill run aws-outage`. For a program that ends, see `meridian test`.";

const RUN_EXAMPLES: &str = "Examples:
  meridian drill run leader-loss                       on a temporary cluster
  meridian drill run leader-loss --use-running         on the running local cluster
  meridian drill run region-loss --use-running --dry-run   shows what it would change there
  meridian drill run our-drill.toml --rto 5s --rpo 0   fails if a target is missed
  meridian drill run primary-failover --part first=eu-west-1 --part second=us-east-1
  meridian drill run rolling-restart --quick --seed 7 --json
  meridian drill run region-loss --on production.toml --dry-run   on a deployment; shows what would be done

The reports are STORE/NAME/TIME/report.html, report.json, junit.xml and timeline.txt; STORE/NAME/latest links to the
newest.";
const REGION_LOSS_EXAMPLES: &str = "Examples:
  meridian drill region-loss                          on a temporary cluster
  meridian drill region-loss --use-running            on the running local cluster
  meridian drill region-loss --lost eu-west-1 --seed 7 --rate 50 --duration 60
  meridian drill region-loss --rto 5s --json          fails if an outage lasted longer
  meridian drill region-loss --use-running --probe http://127.0.0.1:8080/check      tests your application too
  meridian drill region-loss --quick --repeat 100     RTO p50 and p99 over the runs

The same as `meridian drill run region-loss`. The reports are STORE/region-loss/TIME/report.html, report.json,
junit.xml and timeline.txt; STORE/region-loss/latest links to the newest.";

/// Flags of `drill list`.
#[derive(Debug, Args)]
pub struct ListArgs {
    /// Print JSON.
    #[arg(long)]
    json: bool,
}

/// Flags of `drill show`.
#[derive(Debug, Args)]
pub struct NameArgs {
    /// The drill.
    #[arg(value_name = "NAME")]
    drill: String,
}

/// Flags of `drill run`.
#[derive(Debug, Args)]
pub struct RunArgs {
    /// The name of a drill, or a definition file.
    #[arg(value_name = "NAME|FILE")]
    drill: String,
    #[command(flatten)]
    flags: RunFlags,
}

/// Flags of `drill trend`.
#[derive(Debug, Args)]
pub struct TrendArgs {
    /// The name of the drill.
    #[arg(value_name = "NAME")]
    drill: String,
    /// Show only this many of the most recent runs.
    #[arg(long, value_name = "N", default_value_t = 20)]
    last: usize,
    /// Where reports are kept.
    #[arg(long, value_name = "DIR", default_value = "store")]
    store: PathBuf,
    /// Print JSON.
    #[arg(long)]
    json: bool,
}

/// Flags of a drill that is its own subcommand.
#[derive(Debug, Args)]
pub struct FlagsOnly {
    #[command(flatten)]
    flags: RunFlags,
}

/// Runs the command. Boxed: an async function is compiled by the crate that calls it, and the
/// program that calls this one is compiled last of all.
#[inline(never)]
pub fn run(
    command: DrillCommand,
    aws: AwsEnvironment,
) -> LocalBoxFuture<'static, Result<(), Error>> {
    Box::pin(dispatch(command, aws))
}

async fn dispatch(command: DrillCommand, aws: AwsEnvironment) -> Result<(), Error> {
    match command {
        DrillCommand::List(args) => list(&args),
        DrillCommand::Show(args) => {
            say!("{}", built_in::find(&args.drill)?.text().trim_end());
            Ok(())
        }
        DrillCommand::Run(args) | DrillCommand::Named(NamedDrill(args)) => {
            run::run(&args.drill, &args.flags, &aws).await
        }
        DrillCommand::Heal(args) => heal::heal(&args).await,
        DrillCommand::Trend(args) => trend(&args),
        DrillCommand::RegionLoss(args) => run::run("region-loss", &args.flags, &aws).await,
        DrillCommand::AwsOutage(args) => run::run("aws-outage", &args.flags, &aws).await,
    }
}

fn trend(args: &TrendArgs) -> Result<(), Error> {
    let (mut runs, is_partial) = history::runs(&args.store.join(&args.drill))?;
    runs.drain(..runs.len().saturating_sub(args.last));
    answer(
        args.json,
        &json!({ "drill": args.drill, "runs": runs }),
        || {
            say!("{}", history::table(&args.drill, &runs).trim_end());
        },
    );
    let checks = Checks::default().skip_if(is_partial, "some reports could not be read");
    checks
        .conclude()
        .map_err(|error| Error::Local(error.into()))
}

fn list(args: &ListArgs) -> Result<(), Error> {
    let all: Vec<Definition> = built_in::ALL
        .iter()
        .map(|known| built_in::find(known.name))
        .collect::<Result<_, _>>()?;
    if args.json {
        let entries = all
            .iter()
            .map(|drill| json!({ "name": drill.name, "description": drill.description, "needs_application": drill.aws_rules }));
        say!("{}", json!({ "drills": entries.collect::<Vec<_>>() }));
    } else {
        let mut table = Table::new("", &[Left]);
        all.iter()
            .for_each(|drill| table.row([&drill.name, &drill.description]));
        say!("{}", table.to_string().trim_end());
    }
    Ok(())
}
