//! `meridian local partition|isolate|heal|delay|loss|rate|slow-replication|faults`: faults of the
//! network between nodes, by name.

use clap::Args;
use serde_json::json;
use std::time::Duration;

use crate::{
    commands::flags::OutputArgs,
    control,
    error::{Error, RequestError},
    faults::{cut_off, disturb, mend, resolve, start_all},
    links::{BitRate, Latency, LinkFault, LinkReport, Share, Way},
    target::Side,
};

/// Between whom.
#[derive(Debug, Args)]
pub(super) struct BetweenArgs {
    /// The first side: `eu-west-1`, `eu-west-1/2`, `eu-west-1/leader`, or several separated by
    /// commas.
    a: Side,
    /// The other side.
    b: Side,
    /// Only from the first side to the second.
    #[arg(long)]
    one_way: bool,
    #[command(flatten)]
    output: OutputArgs,
}

/// Flags of `local partition`.
#[derive(Debug, Args)]
pub struct PartitionArgs {
    #[command(flatten)]
    between: BetweenArgs,
}

/// Flags of `local isolate`.
#[derive(Debug, Args)]
pub struct IsolateArgs {
    /// The nodes to isolate: `eu-west-1`, `eu-west-1/2` or `eu-west-1/leader`, or several separated
    /// by commas.
    side: Side,
    #[command(flatten)]
    output: OutputArgs,
}

/// Flags of `local heal`.
#[derive(Debug, Args)]
pub struct HealArgs {
    /// The first side. Without sides, all faults are removed.
    #[arg(requires = "b")]
    a: Option<Side>,
    /// The other side.
    b: Option<Side>,
    /// Also start and resume every node, and wait until all serve.
    #[arg(long, conflicts_with = "a")]
    all: bool,
    #[command(flatten)]
    output: OutputArgs,
}

/// Flags of `local delay`.
#[derive(Debug, Args)]
pub struct DelayArgs {
    #[command(flatten)]
    between: BetweenArgs,
    /// The delay in each direction, such as `80ms`. A round trip is delayed twice. `0ms` removes
    /// it.
    delay: Latency,
    /// Vary the delay at random by up to this duration.
    #[arg(long, value_name = "TIME", default_value = "0ms")]
    jitter: Latency,
}

/// Flags of `local loss`.
#[derive(Debug, Args)]
pub struct LossArgs {
    #[command(flatten)]
    between: BetweenArgs,
    /// The percentage of segments lost on each transmission, such as `5%`. `0%` removes the loss.
    loss: Share,
}

/// Flags of `local slow-replication`.
#[derive(Debug, Args)]
pub struct SlowReplicationArgs {
    #[command(flatten)]
    between: BetweenArgs,
    /// The delay before key material is installed or a Region becomes a key's primary, such as
    /// `20s`. `0s` removes it.
    delay: Latency,
}

/// Flags of `local faults`.
#[derive(Debug, Args)]
pub struct ListArgs {
    #[command(flatten)]
    output: OutputArgs,
}

/// Flags of `local rate`.
#[derive(Debug, Args)]
pub struct RateArgs {
    #[command(flatten)]
    between: BetweenArgs,
    /// The bandwidth per second in each direction, shared by all connections, such as `1mbit`.
    rate: BitRate,
}

/// Examples of the commands.
pub(super) const PARTITION_EXAMPLES: &str = "Examples:
  meridian local partition us-east-1 eu-west-1              two Regions cannot reach each other
  meridian local partition us-east-1 eu-west-1 --one-way    eu-west-1 receives nothing from us-east-1
  meridian local partition us-east-1/leader us-east-1       a leader and the rest of its Region
  meridian local partition us-east-1/1,us-east-1/2 eu-west-1/3
Connections stall, as with an unplugged cable; `heal` delivers the queued data. Clients and operators still reach every node.";
/// See [`PARTITION_EXAMPLES`].
pub(super) const ISOLATE_EXAMPLES: &str = "Examples:
  meridian local isolate eu-west-1           its nodes reach only each other
  meridian local isolate eu-west-1/leader    one node reaches no other node";
/// See [`PARTITION_EXAMPLES`].
pub(super) const HEAL_EXAMPLES: &str = "Examples:
  meridian local heal                          everything, everywhere
  meridian local heal --all                    also starts killed nodes and resumes paused ones
  meridian local heal us-east-1 eu-west-1      every fault between the two, in both directions";
/// See [`PARTITION_EXAMPLES`].
pub(super) const DELAY_EXAMPLES: &str = "Examples:
  meridian local delay us-east-1 eu-west-1 80ms                  the round trip takes 160 ms more
  meridian local delay us-east-1 eu-west-1 80ms --jitter 10ms
  meridian local delay us-east-1/1 us-east-1/2 5ms --one-way";
/// See [`PARTITION_EXAMPLES`].
pub(super) const LOSS_EXAMPLES: &str = "Examples:
  meridian local loss us-east-1 eu-west-1 5%
  meridian local loss us-east-1/1 us-east-1 0.5% --one-way
A lost segment arrives after a retransmission timeout, and what was sent after it waits.";
/// See [`PARTITION_EXAMPLES`].
pub(super) const SLOW_REPLICATION_EXAMPLES: &str = "Examples:
  meridian local slow-replication us-east-1 eu-west-1 20s     a replica stays `Creating`, a new primary `Updating`, for 20 s
  meridian local slow-replication us-east-1 eu-west-1 0s";
/// See [`PARTITION_EXAMPLES`].
pub(super) const FAULTS_EXAMPLES: &str = "Examples:
  meridian local faults
  meridian local faults --json | jq .links
Faults end with `heal`, `resume`, `start`, and with the cluster: a new `up` has none.";
/// See [`PARTITION_EXAMPLES`].
pub(super) const RATE_EXAMPLES: &str = "Examples:
  meridian local rate us-east-1 eu-west-1 1mbit         all nodes of the two Regions together
  meridian local rate us-east-1 eu-west-1 64kbit --one-way";

/// Runs `local partition`.
pub(super) async fn partition(args: &PartitionArgs) -> Result<(), Error> {
    between(LinkFault::Partition, &args.between).await
}

/// Runs `local delay`.
pub(super) async fn delay(args: &DelayArgs) -> Result<(), Error> {
    let fault = LinkFault::Delay {
        delay_us: args.delay.us,
        jitter_us: args.jitter.us,
    };
    between(fault, &args.between).await
}

/// Runs `local loss`.
pub(super) async fn loss(args: &LossArgs) -> Result<(), Error> {
    between(LinkFault::Loss { ppm: args.loss.ppm }, &args.between).await
}

/// Runs `local rate`.
pub(super) async fn rate(args: &RateArgs) -> Result<(), Error> {
    between(
        LinkFault::Rate {
            bits_per_s: args.rate.bits_per_s,
        },
        &args.between,
    )
    .await
}

/// Runs `local slow-replication`.
pub(super) async fn slow_replication(args: &SlowReplicationArgs) -> Result<(), Error> {
    between(
        LinkFault::SlowReplication {
            delay_us: args.delay.us,
        },
        &args.between,
    )
    .await
}

/// Runs `local faults`.
pub(super) async fn list(args: &ListArgs) -> Result<(), Error> {
    let report = control::report(&args.output.data_dir()?).await?;
    let lines = report.faults();
    let nodes: Vec<_> = report
        .nodes()
        .filter(|(_, node)| !node.faults().is_empty())
        .map(|(region, node)| {
            let name = format!("{}/{}", region.name, node.id);
            json!({
                "node": name,
                "process": node.process,
                "disk_full": node.disk_full,
                "skew_ms": node.skew_ms,
            })
        })
        .collect();
    let text = if lines.is_empty() {
        "no active faults".to_owned()
    } else {
        lines.join("\n")
    };
    args.output.print(
        &text,
        json!({ "links": report.links, "nodes": nodes, "calls": report.calls }),
    );
    Ok(())
}

async fn between(fault: LinkFault, args: &BetweenArgs) -> Result<(), Error> {
    let dir = args.output.data_dir()?;
    fault.check().map_err(RequestError::from)?;
    let sides = resolve(&dir, &args.a, &args.b).await?;
    let way = if args.one_way { Way::OneWay } else { Way::Both };
    disturb(&dir, fault, sides, way).await?;
    let arrow = if args.one_way { "-->" } else { "<->" };
    args.output.print(
        &format!("{fault}: {} {arrow} {}", args.a, args.b),
        json!(LinkReport {
            fault,
            from: args.a.to_string(),
            to: args.b.to_string(),
            way
        }),
    );
    Ok(())
}

/// Runs `local isolate`.
pub(super) async fn isolate(args: &IsolateArgs) -> Result<(), Error> {
    let dir = args.output.data_dir()?;
    cut_off(&dir, &args.side).await?;
    args.output.print(
        &format!("isolated: {}", args.side),
        json!({ "isolated": args.side.to_string() }),
    );
    Ok(())
}

/// Runs `local heal`.
pub(super) async fn heal(args: &HealArgs) -> Result<(), Error> {
    let dir = args.output.data_dir()?;
    let (text, sides) = match (&args.a, &args.b) {
        // `leader` is whoever leads now, which need not be the node that was cut off.
        (Some(a), Some(b)) => (
            format!("healed: {a} <-> {b}"),
            Some(resolve(&dir, a, b).await?),
        ),
        _ => ("healed: everything".to_owned(), None),
    };
    mend(&dir, sides).await?;
    if args.all {
        start_all(&dir, Duration::from_secs(120)).await?;
    }
    args.output.print(
        &text,
        json!({ "healed": text.trim_start_matches("healed: ") }),
    );
    Ok(())
}
