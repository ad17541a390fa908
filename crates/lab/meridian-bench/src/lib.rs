//! `meridian bench`: throughput of one node and one Region, as ratios to what the same machine does
//! without Meridian's work: the same server's `GET /health`, and a plain write and fdatasync on the
//! same disk.
//!
//! Figures of one run on one machine compare with each other and with nothing else.

mod disk;
pub mod error;
mod http_load;
mod operations;
mod restore;
mod result;
mod target;

use clap::{Args, Subcommand};
use futures::future::LocalBoxFuture;
use http::Uri;
use kms_admin::operator::Operator;
use kms_os::say;
use kms_types::Region;
use meridian_local::{
    client::client, environment::Environment, layout::DataDir, links::Carriage,
    operator::LocalOperator, spec::ClusterSpec,
};
use serde_json::Value;
use std::{
    net::SocketAddr,
    path::{Path, PathBuf},
    time::Duration,
};
use tokio_util::sync::CancellationToken;

use crate::error::Error;
use result::{Bench, Line};
use target::Target;

/// Examples of the command.
pub const EXAMPLES: &str = "Examples:
  meridian bench
  meridian bench --seconds 5 --connections 1,16,128 --json
  meridian bench --against http://127.0.0.1:4566
  meridian bench operations
  meridian bench restore --keys 100000";

const REGION: &str = "us-east-1";
const PLAINTEXT_BYTES: usize = 32;

/// Flags of `bench`.
#[derive(Debug, Args)]
#[command(args_conflicts_with_subcommands = true)]
pub struct BenchArgs {
    #[command(subcommand)]
    what: Option<BenchCommand>,
    /// How long each measurement takes, in seconds (0.05 to 600).
    #[arg(long, default_value_t = 2.0)]
    seconds: f64,
    /// The numbers of concurrent connections. Each sends one request at a time.
    #[arg(long, value_delimiter = ',', default_values_t = [1, 8, 64])]
    connections: Vec<usize>,
    /// Also measure another KMS server, such as an emulator, with the same requests. It must accept
    /// a local cluster's credentials. Keys created there are not deleted.
    #[arg(long, value_name = "URL")]
    against: Option<Uri>,
    /// The directory for the temporary cluster. Its disk is the one that is measured.
    #[arg(long, value_name = "DIR", default_value = ".meridian")]
    data_dir: PathBuf,
    /// Print JSON.
    #[arg(long)]
    json: bool,
}

/// Benchmarks of another kind.
#[derive(Debug, Subcommand)]
enum BenchCommand {
    /// Compare every cryptographic operation's request with its library call.
    #[command(after_help = operations::EXAMPLES)]
    Operations(operations::OperationsArgs),
    /// Measure the time to back up and restore a Region with many keys.
    #[command(after_help = restore::EXAMPLES)]
    Restore(restore::RestoreArgs),
}

/// Runs the command. Boxed: an async function is compiled by the crate that calls it, and the
/// program that calls this one is compiled last of all.
#[inline(never)]
pub fn run(args: BenchArgs) -> LocalBoxFuture<'static, Result<(), Error>> {
    Box::pin(async move { dispatch(&args).await })
}

/// Each kind of benchmark has a Region of three nodes of its own.
async fn dispatch(args: &BenchArgs) -> Result<(), Error> {
    match &args.what {
        Some(BenchCommand::Operations(args)) => operations::run(args).await,
        Some(BenchCommand::Restore(args)) => restore::run(args).await,
        None => throughput(args).await,
    }
}

async fn throughput(args: &BenchArgs) -> Result<(), Error> {
    if !(0.05..=600.0).contains(&args.seconds)
        || args.connections.iter().any(|n| !(1..=1024).contains(n))
    {
        return Err(Error::Range(
            "--seconds must be 0.05 to 600, and each of --connections 1 to 1024",
        ));
    }
    let other = match &args.against {
        Some(url) => Some(Target::at(url, &REGION.parse().map_err(error::broken)?).await?),
        None => None,
    };
    let (environment, region) = own_region(&args.data_dir).await?;
    let measured = all(args, other.as_ref(), &environment, &region);
    let measured = unless_interrupted(measured).await;
    // In any case, and only then a failure is passed on: no cluster is left running.
    environment.close(false).await?;
    let bench = measured?;
    if args.json {
        say!(
            "{}",
            serde_json::to_string_pretty(&bench).unwrap_or_default()
        );
    } else {
        say!("{}", bench.text().trim_end());
    }
    Ok(())
}

/// A Region of three nodes that ends with the benchmark.
async fn own_region(data_dir: &Path) -> Result<(Environment, Region), Error> {
    let region: Region = REGION.parse().map_err(error::broken)?;
    let spec = ClusterSpec {
        regions: vec![region.clone()],
        ..ClusterSpec::default()
    };
    let own = data_dir.join(format!("bench-{}", std::process::id()));
    let environment = Environment::temporary(
        DataDir::new(&own)?,
        &spec,
        // The supervisor between the nodes would be measured as well.
        Carriage::Direct,
        &CancellationToken::new(),
    )
    .await?;
    Ok((environment, region))
}

async fn unless_interrupted<T>(
    measure: impl Future<Output = Result<T, Error>>,
) -> Result<T, Error> {
    tokio::select! {
        measured = measure => measured,
        () = kms_os::signal::stop_requested() => Err(Error::Interrupted),
    }
}

async fn all(
    args: &BenchArgs,
    other: Option<&Target>,
    environment: &Environment,
    region: &Region,
) -> Result<Bench, Error> {
    let time = Duration::from_secs_f64(args.seconds);
    let (mut nodes, leader) = nodes(environment, region).await?;
    nodes.sort_by_key(|node| *node != leader);
    let own = Target::new(nodes, region).await?;
    let mut bench = Bench::new(args.seconds, PLAINTEXT_BYTES, args.against.as_ref());
    // Cryptography, at one node, beside the same node's HTTP alone. Each line of the other server
    // follows its own: what else the machine does changes within a run.
    for connections in args.connections.iter().copied() {
        let health = own.health(connections, time).await?;
        let base = health.per_second;
        bench
            .cryptography
            .push(Line::new("GET /health", connections, &health, base));
        for operation in ["Encrypt", "Decrypt"] {
            let measured = own.measure(operation, connections, time).await?;
            bench
                .cryptography
                .push(Line::new(operation, connections, &measured, base));
            if let Some(other) = other {
                let theirs = other.measure(operation, connections, time).await?;
                bench.against.push(Line::new(
                    operation,
                    connections,
                    &theirs,
                    measured.per_second,
                ));
            }
        }
    }
    // Changes, at all nodes, beside the same disk alone.
    let dir = environment.dir.root().to_owned();
    let syncs = tokio::task::spawn_blocking(move || disk::syncs(&dir, time)).await;
    let syncs = syncs.map_err(error::broken)??;
    let base = syncs.per_second;
    bench
        .management
        .push(Line::new("write 1 KiB + fdatasync", 1, &syncs, base));
    for connections in args.connections.iter().copied() {
        let created = own.measure("CreateKey", connections, time).await?;
        bench
            .management
            .push(Line::new("CreateKey", connections, &created, base));
        if let Some(other) = other {
            let theirs = other.measure("CreateKey", connections, time).await?;
            bench.against.push(Line::new(
                "CreateKey",
                connections,
                &theirs,
                created.per_second,
            ));
        }
    }
    Ok(bench)
}

/// The API addresses of all nodes, and of the leader.
async fn nodes(
    environment: &Environment,
    region: &Region,
) -> Result<(Vec<SocketAddr>, SocketAddr), Error> {
    let none = || Error::NoLeader(region.clone());
    let plan = environment.region(region).ok_or_else(none)?;
    let leader = Operator::of_cluster(&environment.dir)?
        .leader(&environment.cluster(), region)
        .await
        .ok_or_else(none)?;
    let leader = plan
        .nodes
        .iter()
        .find(|node| node.id == leader)
        .ok_or_else(none)?;
    Ok((
        plan.nodes.iter().map(|node| node.api()).collect(),
        leader.api(),
    ))
}

fn plaintext() -> String {
    use base64::{Engine, prelude::BASE64_STANDARD};
    BASE64_STANDARD.encode([7; PLAINTEXT_BYTES])
}

async fn call(
    node: SocketAddr,
    region: &Region,
    operation: &str,
    body: Value,
) -> Result<Value, Error> {
    let client = client(&format!("http://{node}"), region, Duration::from_secs(10));
    client
        .call(operation, body)
        .await
        .map_err(|error| Error::Call {
            operation: operation.to_owned(),
            error,
        })
}

/// A text of an answer. An error does not repeat the answer, which may hold a plaintext.
fn text(answer: &Value, pointer: &str) -> Result<String, Error> {
    let found = answer
        .pointer(pointer)
        .and_then(Value::as_str)
        .map(str::to_owned);
    found.ok_or_else(|| Error::NoMember(pointer.to_owned()))
}
