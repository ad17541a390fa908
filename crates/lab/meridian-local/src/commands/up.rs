//! `meridian local up`: makes or opens a cluster and runs it, in the foreground or behind a
//! supervisor process.

use clap::Args;
use kms_admin::node_file::Role;
use kms_os::{
    file::private_dir,
    say,
    signal::{SIGHUP, SIGINT, SIGTERM, Signals},
    stdin::stdin_ended,
};
use kms_types::{AccountId, NodeId, Region};
use meridian_runner::own_program;
use serde_json::json;
use std::{
    fs::{File, OpenOptions},
    path::PathBuf,
    process::{Command, Stdio},
    time::{Duration, Instant},
};

use crate::{
    commands::{
        flags::DirArgs,
        interfaces::InterfaceArgs,
        latency::{self, LatencyArgs},
        serving::{self, ServingArgs},
        view::{self, Changes},
    },
    console_address, control,
    control_api::Access,
    conventions::EmulatorStatus,
    credentials::parse_account,
    emulator::{EmulatorArgs, keep_through_resets},
    error::{ClusterError, Error, SpecError, io_error},
    generate::wipe,
    identities,
    layout::{Cluster, DataDir},
    links::Carriage,
    ports,
    process::tail,
    protocol::Request,
    readiness::readiness,
    running::{self, Running, is_supervised},
    seed::Seed,
    snapshot,
    spec::{ClusterSpec, aws_default_regions, warn_if_large},
    supervisor::Restart,
};

const TAIL_LINES: usize = 30;

/// Flags of `local up`.
#[derive(Debug, Clone, Args)]
pub struct UpArgs {
    #[command(flatten)]
    dir: DirArgs,
    #[command(flatten)]
    shape: ShapeArgs,
    #[command(flatten)]
    serving: ServingArgs,
    #[command(flatten)]
    latency: LatencyArgs,
    #[command(flatten)]
    interfaces: InterfaceArgs,
    /// Create the keys in this file unless they exist: TOML, or the YAML of local-kms. See
    /// docs/reference/seeds.md.
    #[arg(long, value_name = "FILE")]
    seed: Option<PathBuf>,
    /// Connect nodes directly, without the proxy. This avoids its overhead, but disables network
    /// faults.
    #[arg(long, conflicts_with_all = ["file", "preset"])]
    direct: bool,
    /// Return once every Region serves; the cluster keeps running in the background.
    #[arg(long)]
    detach: bool,
    /// Restart nodes that crash. Nodes killed with `local kill` stay down.
    #[arg(long)]
    restart: bool,
    /// Stop when standard input ends, as it does when the program that started this one dies.
    #[arg(long, conflicts_with = "detach")]
    stop_on_stdin_eof: bool,
    /// On exit, kill the nodes and delete the cluster. Only for a new cluster.
    #[arg(long, conflicts_with = "detach")]
    wipe: bool,
    /// How long to wait for all nodes to be ready, in seconds.
    #[arg(long, value_name = "SECS", default_value_t = 60)]
    wait: u64,
    /// Print JSON.
    #[arg(long)]
    json: bool,
}

/// What a new cluster is to be; an existing one must agree with what is named.
#[derive(Debug, Clone, Default, Args)]
pub(super) struct ShapeArgs {
    /// The data Regions of a new cluster. The first is the default of `env` [default:
    /// us-east-1,eu-west-1,ap-southeast-2].
    #[arg(long, value_delimiter = ',', value_name = "REGION,...")]
    pub regions: Vec<Region>,
    /// Start the 17 Regions that AWS enables in a new account.
    #[arg(long, conflicts_with = "regions")]
    pub all_regions: bool,
    /// Nodes per data Region of a new cluster; or a number for each, `3,1,1` [default: 3].
    /// With --all-regions, --drop-in or --emulator, the default is 1.
    #[arg(long, value_delimiter = ',', value_name = "NODES")]
    pub nodes: Vec<NodeId>,
    /// Add a witness Region: one node that votes between Regions and holds no key material.
    #[arg(long, value_name = "REGION", num_args = 0..=1, default_missing_value = WITNESS)]
    pub witness: Option<Region>,
    /// The first port of a new cluster; without it, free ports are chosen. Ports are kept across
    /// `down` and `up`.
    #[arg(long, value_name = "BASE")]
    pub port: Option<u16>,
    /// The port that serves all Regions.
    #[arg(long, value_name = "PORT")]
    pub gateway_port: Option<u16>,
    /// The account of a new cluster, for the access key `test`, placeholders and --seed [default:
    /// 000000000000, or that of a drop-in's emulator].
    #[arg(long, value_name = "ID", value_parser = parse_account)]
    pub account: Option<AccountId>,
}

const WITNESS: &str = "eu-central-1";

impl ShapeArgs {
    fn named_regions(&self) -> Option<Vec<Region>> {
        match self.all_regions {
            true => Some(aws_default_regions()),
            false => (!self.regions.is_empty()).then(|| self.regions.clone()),
        }
    }

    /// The cluster that the flags describe.
    fn spec(&self, services: &EmulatorArgs) -> ClusterSpec {
        let default = ClusterSpec::default();
        ClusterSpec {
            regions: self.named_regions().unwrap_or(default.regions),
            witness: self.witness.clone(),
            nodes: match self.nodes[..] {
                // A reset restarts every node.
                [] if services.is_drop_in() => vec![1],
                [] if self.all_regions => vec![1],
                [] => default.nodes,
                _ => self.nodes.clone(),
            },
            port: self.port,
            gateway: self.gateway_port,
            services: services.clone(),
        }
    }

    /// Refuses flags that an existing cluster contradicts: its shape and node ports are part of its
    /// Raft membership.
    fn agree(&self, dir: &DataDir, cluster: &Cluster) -> Result<(), SpecError> {
        let differs = |has: String, asked: String| {
            Err(SpecError::Differs {
                dir: dir.root().to_owned(),
                has,
                asked,
            })
        };
        let account = cluster
            .twin_account()
            .unwrap_or(cluster.serving.first_account());
        if let Some(asked) = self.account.filter(|it| it.to_string() != account) {
            return differs(format!("account {account}"), asked.to_string());
        }
        let names: Vec<&Region> = cluster.data_regions().map(|r| &r.name).collect();
        if let Some(asked) = self.named_regions()
            && asked.iter().collect::<Vec<_>>() != names
        {
            return differs(format!("Regions {}", join(names)), join(&asked));
        }
        let sizes = cluster.data_regions().map(|region| region.nodes.len());
        let differ = |(size, asked): &(usize, NodeId)| usize::try_from(*asked) != Ok(*size);
        let asked = self.nodes.iter().copied().cycle();
        if let Some((has, asked)) = sizes.zip(asked).find(differ) {
            return differs(format!("a Region of {has} nodes"), asked.to_string());
        }
        let witness = cluster
            .regions
            .iter()
            .find(|r| r.role == Role::Witness)
            .map(|r| &r.name);
        if let Some(asked) = self
            .witness
            .as_ref()
            .filter(|asked| Some(*asked) != witness)
        {
            return differs(
                format!("witness {}", witness.map_or("none", |w| w.as_str())),
                asked.to_string(),
            );
        }
        // The gateway has the first port of the block, the first Region the next. The gateway may
        // have moved since, so the Region's port tells where the block began.
        let base = cluster
            .regions
            .iter()
            .filter_map(|r| r.gateway)
            .min()
            .unwrap_or(1)
            .saturating_sub(1);
        match self
            .port
            .filter(|asked| ![base, cluster.gateway].contains(asked))
        {
            Some(asked) => differs(format!("base port {base}"), asked.to_string()),
            None => Ok(()),
        }
    }
}

fn join<'a>(names: impl IntoIterator<Item = &'a Region>) -> String {
    names
        .into_iter()
        .map(|r| r.as_str())
        .collect::<Vec<_>>()
        .join(",")
}

/// Opens or makes the cluster; a new gateway port is remembered.
fn open(dir: &DataDir, shape: &ShapeArgs, serving: &ServingArgs) -> Result<Cluster, Error> {
    if is_supervised(dir) {
        return Err(ClusterError::AlreadyRunning(dir.root().to_owned()).into());
    }
    let is_new = !dir.cluster_file().exists();
    let mut cluster = running::prepare(dir, &shape.spec(&serving.emulator()))?;
    if !is_new {
        shape.agree(dir, &cluster)?;
    }
    // It may be the directory of MERIDIAN_PERSIST.
    if std::mem::take(&mut cluster.serving.emulates) {
        snapshot::finish_reset(dir)?;
        cluster.regions = Cluster::open(dir)?.regions;
        cluster.save(dir)?;
    }
    if shape.account.is_some() {
        cluster.serving.account = shape.account;
        cluster.save(dir)?;
    }
    // The only port that can change: those of nodes are in the logs of their Regions.
    if let Some(port) = shape.gateway_port.filter(|port| *port != cluster.gateway) {
        cluster.gateway = port;
        cluster.save(dir)?;
    }
    if serving.apply(&mut cluster, shape.gateway_port)? {
        cluster.save(dir)?;
    }
    Ok(cluster)
}

/// Runs the command.
pub(super) async fn run(args: &UpArgs) -> Result<(), Error> {
    let is_taken = |dir: &DataDir| is_supervised(dir) || args.wipe && dir.cluster_file().exists();
    let dir = args.dir.dir_to_start(is_taken)?;
    // What this command deletes in the end must be of its own making.
    if args.wipe && dir.cluster_file().exists() {
        return Err(ClusterError::HoldsCluster(dir.root().to_owned()).into());
    }
    // Before `open`, which writes the file.
    let age = if dir.cluster_file().exists() {
        Age::Old
    } else {
        Age::New
    };
    // A mistake in a file is to show now, and not after nine nodes have started.
    if let Some(path) = &args.seed {
        Seed::read(path)?.warn();
    }
    args.interfaces.check()?;
    let cluster = open(&dir, &args.shape, &args.serving)?;
    args.latency.check(&cluster)?;
    warn_if_large(cluster.data_regions().count());
    serving::warn_if_trusting(&cluster);
    warn_if_rates_are_off();
    if args.detach {
        return detach(&dir, &cluster, age, args).await;
    }
    let result = foreground(&dir, cluster, age, args).await;
    // Regions may have come in while it ran.
    let wiped = if args.wipe {
        Cluster::open(&dir).and_then(|now| wipe(&dir, &now))
    } else {
        Ok(())
    };
    result.and(wiped)
}

/// The nodes say so too, but only in their logs.
fn warn_if_rates_are_off() {
    let variable = |name| std::env::var_os(name).unwrap_or_default();
    if !variable("MERIDIAN_REQUEST_RATE").is_empty() && variable("MERIDIAN_REQUEST_RATES") != "aws"
    {
        kms_os::say_err!("warning: MERIDIAN_REQUEST_RATE needs MERIDIAN_REQUEST_RATES=aws");
    }
}

/// Whether the command made the cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Age {
    New,
    /// Its Regions may lack identities for good: a Region can have been evicted.
    Old,
}

fn restart(args: &UpArgs) -> Restart {
    if args.restart {
        Restart::Backoff
    } else {
        Restart::Never
    }
}

async fn start(
    dir: &DataDir,
    cluster: Cluster,
    restart: Restart,
    direct: bool,
    has_seed: bool,
) -> Result<Running, Error> {
    let carriage = if direct {
        Carriage::Direct
    } else {
        Carriage::Supervisor
    };
    let has_emulator = cluster.serving.services.is_some();
    let status = (has_seed || !has_emulator).then(|| EmulatorStatus::awaiting_seed(has_emulator));
    running::start_with_status(dir, cluster, restart, carriage, status).await
}

/// Runs until a signal or `down`, then leaves nothing running.
async fn foreground(dir: &DataDir, cluster: Cluster, age: Age, args: &UpArgs) -> Result<(), Error> {
    // Before the first node starts, so that an early Ctrl-C stops nodes in order as well.
    let mut signals = Signals::catch(&[SIGINT, SIGTERM, SIGHUP])?;
    let running = start(
        dir,
        cluster,
        restart(args),
        args.direct,
        args.seed.is_some(),
    )
    .await?;
    let _interfaces = args.interfaces.start(dir, &running.cluster)?;
    // Now, and not when all is well: the page shows how the nodes come up.
    if let Some(address) = console_address::address(dir).filter(|_| !args.json) {
        say!("console: {address}");
    }
    let stopping = running.stopping();
    let result = tokio::select! {
        result = serve_and_show(&running, age, args) => result,
        _ = signals.recv() => Ok(()),
        () = stopping.cancelled() => Ok(()),
        () = stdin_ended(), if args.stop_on_stdin_eof => Ok(()),
    };
    if !args.json {
        say!("stopping");
    }
    let lock = if args.wipe {
        running.kill().await
    } else {
        running.stop().await
    };
    release_at_exit(lock);
    result
}

async fn serve_and_show(running: &Running, age: Age, args: &UpArgs) -> Result<(), Error> {
    let mut changes = Changes::default();
    let quiet = args.json;
    let progress = |report: &_| {
        let lines = changes.lines(report);
        lines
            .iter()
            .filter(|_| !quiet)
            .for_each(|line| say!("{line}"));
    };
    running
        .serves(Duration::from_secs(args.wait), progress)
        .await?;
    settled(&running.dir, &running.cluster, age, args).await?;
    announce(&running.dir, &running.cluster, args.json);
    // The program that started this one has read its line and may have closed the pipe. Whoever
    // writes to a closed pipe ends.
    if args.json {
        std::future::pending::<()>().await;
    }
    view::show(running, changes).await;
    Ok(())
}

async fn settled(dir: &DataDir, cluster: &Cluster, age: Age, args: &UpArgs) -> Result<(), Error> {
    if cluster.serving.emulator.drop_in {
        control::request(dir, &Request::AwaitServices).await?;
    }
    // Users cannot call a Region before it holds the identity key, nor could it take over from a
    // home that is lost.
    if age == Age::New {
        identities::everywhere(dir, cluster, Duration::from_secs(args.wait)).await?;
    }
    if let Some(path) = &args.seed {
        Seed::read(path)?.apply(dir, cluster).await?;
    }
    keep_through_resets(dir, cluster, args.seed.as_deref(), age == Age::New).await?;
    latency::apply(dir, &args.latency).await?;
    control::request(dir, &Request::NoteSeeded).await.map(drop)
}

fn announce(dir: &DataDir, cluster: &Cluster, as_json: bool) {
    let control = Access::load(dir).ok().flatten();
    if as_json {
        say!(
            "{}",
            json!({
                "data_dir": dir.root(),
                "endpoint": cluster.endpoint(),
                "console": console_address::address(dir),
                "control": control.map(|it| json!({ "url": it.url(None), "token": it.token })),
                "cluster": cluster,
            })
        );
        return;
    }
    let flag = format!("--data-dir '{}'", dir.root().display());
    say!("every Region serves; all Regions on {}", cluster.endpoint());
    say!("  eval \"$(meridian local env {flag})\"     points the AWS CLI and SDKs at it");
    say!("  meridian local status {flag}");
    if let Some(address) = console_address::address(dir) {
        say!("  {address}     the console, for status and fault injection");
    }
    if let Some(control) = control {
        say!(
            "  {}     the control API; `local env` has its token",
            control.url(None)
        );
    }
    if let Some(url) = &cluster.serving.services {
        say!("  {url}     is the emulator; clients that call it directly bypass their keys");
    }
    if !serving::hosts_lines(cluster).is_empty() {
        say!("  meridian local hosts {flag}     prints hosts file entries for AWS's names");
    }
}

/// Starts a supervisor process and waits until it serves or has failed.
async fn detach(dir: &DataDir, cluster: &Cluster, age: Age, args: &UpArgs) -> Result<(), Error> {
    private_dir(dir.root())?;
    // The supervisor checks as well, but from here the reason reaches whoever typed the command.
    ports::check(cluster)?;
    let log_path = dir.supervisor_log();
    // Its end is shown if the supervisor fails, and must not be that of an earlier one.
    let _ = std::fs::remove_file(&log_path);
    let log = OpenOptions::new()
        .create(true)
        .append(true)
        .open(&log_path)
        .map_err(io_error("open", &log_path))?;
    let errors = log.try_clone().map_err(io_error("open", &log_path))?;
    let program = own_program()?;
    let mut command = Command::new(&program);
    command
        .args(["local", "supervise", "--data-dir"])
        .arg(dir.root());
    if args.restart {
        command.arg("--restart");
    }
    if args.direct {
        command.arg("--direct");
    }
    if args.seed.is_some() {
        command.arg("--awaits-seed");
    }
    if cluster.serving.trusts_remote {
        command.arg("--drop-in-remote");
    }
    command.args(args.interfaces.flags());
    command.stdin(Stdio::null()).stdout(log).stderr(errors);
    let mut supervisor = command.spawn().map_err(io_error("run", &program))?;
    let result = match served(dir, &mut supervisor, Duration::from_secs(args.wait)).await {
        Ok(()) => settled(dir, cluster, age, args).await,
        failed => failed,
    };
    match result {
        Ok(()) => announce(dir, cluster, args.json),
        Err(_) => give_up(dir, &mut supervisor).await,
    }
    result
}

async fn served(
    dir: &DataDir,
    supervisor: &mut std::process::Child,
    wait: Duration,
) -> Result<(), Error> {
    let until = Instant::now() + wait;
    loop {
        if let Ok(report) = control::report(dir).await
            && let Some(result) = readiness(dir, &report, until, wait)
        {
            return result;
        }
        let ended = supervisor.try_wait().is_ok_and(|status| status.is_some());
        // `readiness` ends the wait in time, and names the nodes that do not serve. The extra
        // seconds are for a supervisor that answers nothing.
        if ended || Instant::now() > until + Duration::from_secs(5) {
            let log = dir.supervisor_log();
            let tail = tail(&log, TAIL_LINES);
            return Err(ClusterError::SupervisorFailed { log, tail }.into());
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}

/// What did not come up as a whole is taken down as a whole.
async fn give_up(dir: &DataDir, supervisor: &mut std::process::Child) {
    let _ = control::request(dir, &Request::Down).await;
    // The supervisor gives its nodes ten seconds to stop, and ten more after it has killed them.
    let until = Instant::now() + Duration::from_secs(25);
    while supervisor.try_wait().is_ok_and(|status| status.is_none()) {
        if Instant::now() > until {
            let _ = supervisor.kill();
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

/// Flags of the hidden command that `--detach` runs.
#[derive(Debug, Clone, Args)]
pub struct SuperviseArgs {
    #[command(flatten)]
    dir: DirArgs,
    #[arg(long)]
    restart: bool,
    #[arg(long)]
    direct: bool,
    #[arg(long)]
    drop_in_remote: bool,
    /// `up --detach` applies the seed, and reports when it is done.
    #[arg(long)]
    awaits_seed: bool,
    #[command(flatten)]
    interfaces: InterfaceArgs,
}

/// The supervisor process: its own session, deaf to the terminal, until `down` or SIGTERM.
pub(super) async fn supervise(args: &SuperviseArgs) -> Result<(), Error> {
    // Fails only for a process that already leads a session or group, which then needs none.
    let _ = rustix::process::setsid();
    let dir = args.dir.data_dir()?;
    // A terminal that closes must not end what was detached from it.
    Signals::catch(&[SIGHUP])?;
    let mut signals = Signals::catch(&[SIGINT, SIGTERM])?;
    let restart = if args.restart {
        Restart::Backoff
    } else {
        Restart::Never
    };
    let mut cluster = Cluster::open(&dir)?;
    cluster.serving.trusts_remote = args.drop_in_remote;
    let running = start(&dir, cluster, restart, args.direct, args.awaits_seed).await?;
    let _interfaces = args.interfaces.start(&dir, &running.cluster)?;
    let stopping = running.stopping();
    tokio::select! {
        _ = signals.recv() => {}
        () = stopping.cancelled() => {}
    }
    release_at_exit(running.stop().await);
    Ok(())
}

/// Leaves the lock to the kernel, which releases it when this process is gone.
fn release_at_exit(lock: File) {
    std::mem::forget(lock);
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::FromArgMatches;

    #[test]
    fn all_regions_have_one_node_each_unless_nodes_says_otherwise() {
        let sizes = |line: &str| {
            let command = ShapeArgs::augment_args(clap::Command::new("up"));
            let matches = command.try_get_matches_from(line.split(' ')).ok()?;
            let spec = ShapeArgs::from_arg_matches(&matches)
                .unwrap()
                .spec(&EmulatorArgs::default());
            Some(spec.sizes().collect::<Vec<_>>())
        };
        assert_eq!(sizes("up"), Some(vec![3; 3]));
        assert_eq!(sizes("up --all-regions"), Some(vec![1; 17]));
        assert_eq!(sizes("up --all-regions --nodes 3"), Some(vec![3; 17]));
        assert_eq!(sizes("up --all-regions --regions us-east-1"), None);
    }
}
