//! `meridian local`: its subcommands, each in a file with its flags, its examples and what it
//! prints. What they do is done by the modules beside this one, which know no command line.

mod clock;
mod emulate;
mod env;
pub mod flags;
mod heal;
mod inject;
mod interfaces;
mod latency;
mod logs;
mod processes;
mod regions;
pub mod remote;
mod seen_calls;
mod serving;
mod snapshot;
mod status;
mod status_text;
mod up;
mod view;

use clap::Subcommand;
use futures::future::BoxFuture;
use kms_os::{error::explain, stdin::stdin_ended};
use meridian_runner::clean_up;
use std::path::PathBuf;

use self::flags::CommandOutput;
use crate::error::Error;

/// Commands of `meridian local`.
#[derive(Debug, Subcommand)]
pub enum LocalCommand {
    /// Start a cluster, with one gateway port for all Regions.
    #[command(after_help = UP_EXAMPLES)]
    Up(Box<up::UpArgs>),
    /// Take the place of LocalStack or local-kms, with their ports, variables, seeds and hooks.
    #[command(after_help = emulate::EXAMPLES)]
    Emulate(emulate::EmulateArgs),
    /// Print the environment variables that point AWS tools at the cluster.
    #[command(after_help = ENV_EXAMPLES)]
    Env(env::EnvArgs),
    /// Show Regions, leaders, terms, applied indexes, members and lag.
    #[command(after_help = STATUS_EXAMPLES)]
    Status(status::StatusArgs),
    /// Print the nodes' logs.
    #[command(after_help = LOGS_EXAMPLES)]
    Logs(logs::LogsArgs),
    /// The faults.
    #[command(flatten)]
    Inject(inject::InjectCommand),
    /// Set the round-trip times between Regions.
    #[command(after_help = latency::EXAMPLES)]
    Latency(latency::LatencyCommandArgs),
    /// List the active faults, with their ids and hits.
    #[command(after_help = heal::LIST_EXAMPLES)]
    Faults(heal::ListArgs),
    /// Remove network, request, disk and clock faults.
    #[command(after_help = heal::HEAL_EXAMPLES)]
    Heal(heal::HealArgs),
    /// List the KMS requests that clients have sent, with their results.
    #[command(after_help = seen_calls::EXAMPLES)]
    Calls(seen_calls::CallsArgs),
    /// Save the cluster's data for `reset`.
    #[command(after_help = snapshot::EXAMPLES)]
    Snapshot(snapshot::SnapshotArgs),
    /// Return to the snapshot: later keys and time are discarded, and faults end.
    #[command(after_help = snapshot::EXAMPLES)]
    Reset(snapshot::ResetArgs),
    /// Show Region time, or advance it to trigger rotations and deletions.
    #[command(subcommand)]
    Clock(clock::ClockCommand),
    /// Add a data Region or a witness to the running cluster.
    #[command(after_help = regions::ADD_EXAMPLES)]
    AddRegion(regions::AddRegionArgs),
    /// Remove a Region from the running cluster, with its data.
    #[command(after_help = regions::REMOVE_EXAMPLES)]
    RemoveRegion(regions::RemoveRegionArgs),
    /// Print hosts file entries that point AWS's host names at the cluster.
    #[command(after_help = serving::HOSTS_EXAMPLES)]
    Hosts(serving::HostsArgs),
    /// Stop the cluster; its data stays for the next `up`.
    #[command(after_help = DOWN_EXAMPLES)]
    Down(processes::DownArgs),
    /// The process behind `up --detach`.
    #[command(hide = true)]
    Supervise(up::SuperviseArgs),
    /// The watchdog that cleans up after users' commands once its standard input ends.
    #[command(hide = true)]
    CleanUp {
        /// The directory of a `Workspace`.
        workspace: PathBuf,
    },
}

const UP_EXAMPLES: &str = "Examples:
  meridian local up                                      three Regions of three nodes, until Ctrl-C
  meridian local up --detach                             the same in the background
  meridian local up --all-regions                        AWS's 17 default Regions, of one node each
  meridian local up --regions us-east-1,eu-west-1 --witness --nodes 1
  meridian local up --data-dir /tmp/kms --port 7600      ports 7600, 7601, ...
  meridian local up --listen 0.0.0.0                     for containers: `meridian local env --host host.docker.internal`
  meridian local up --seed keys.toml                     keys with given ids, aliases and materials";
const ENV_EXAMPLES: &str = "Examples:
  eval \"$(meridian local env)\" && aws kms create-key --multi-region
  meridian local env --shell fish | source
  aws --profile meridian-eu-west-1 kms list-keys         (after the eval)";
const STATUS_EXAMPLES: &str = "Examples:
  meridian local status
  meridian local status --json | jq '.regions[].leader'";
const LOGS_EXAMPLES: &str = "Examples:
  meridian local logs                    the last lines of every node
  meridian local logs eu-west-1/2 -f     follow one node's log
  meridian local logs eu-west-1 -n 200";
const DOWN_EXAMPLES: &str = "Examples:
  meridian local down
  meridian local down --wipe       deletes the cluster's data and keys; asks for its name if it has any

MERIDIAN_LOCAL_ASSUME_YES=1 accepts the loss of keys without --confirm.";

/// Runs the command. Boxed: an async function is compiled by the crate that calls it, and the
/// program that calls this one is compiled last of all.
#[inline(never)]
pub fn run(command: LocalCommand) -> BoxFuture<'static, Result<(), Error>> {
    Box::pin(async move { dispatch(&command).await })
}

async fn dispatch(command: &LocalCommand) -> Result<(), Error> {
    match command {
        LocalCommand::Up(args) => up::run(args).await,
        LocalCommand::Emulate(args) => emulate::run(args).await,
        LocalCommand::Env(args) => env::run(args),
        LocalCommand::Logs(args) => logs::run(args).await,
        LocalCommand::Hosts(args) => serving::hosts(args),
        LocalCommand::CleanUp { workspace } => {
            stdin_ended().await;
            clean_up(workspace).map_err(|error| Error::Cleanup(explain(&error)))
        }
        LocalCommand::Down(args) => processes::down(args).await,
        LocalCommand::Supervise(args) => up::supervise(args).await,
        other => output_of(other).await.map(CommandOutput::print),
    }
}

/// Runs one of the commands that have a single result, and need no terminal.
async fn output_of(command: &LocalCommand) -> Result<CommandOutput, Error> {
    match command {
        LocalCommand::Env(args) => env::query(args),
        LocalCommand::Status(args) => status::run(args).await,
        LocalCommand::Inject(command) => inject::run(command).await,
        LocalCommand::Latency(args) => latency::run(args).await,
        LocalCommand::Faults(args) => heal::list(args).await,
        LocalCommand::Heal(args) => heal::heal(args).await,
        LocalCommand::Calls(args) => seen_calls::run(args).await,
        LocalCommand::Snapshot(args) => snapshot::save(args).await,
        LocalCommand::Reset(args) => snapshot::reset(args).await,
        LocalCommand::Clock(command) => clock::run(command).await,
        LocalCommand::AddRegion(args) => regions::add(args).await,
        LocalCommand::RemoveRegion(args) => regions::remove(args).await,
        LocalCommand::Up(_)
        | LocalCommand::Emulate(_)
        | LocalCommand::Logs(_)
        | LocalCommand::Hosts(_)
        | LocalCommand::CleanUp { .. }
        | LocalCommand::Down(_)
        | LocalCommand::Supervise(_) => Err(Error::Usage("this command needs a terminal".into())),
    }
}
