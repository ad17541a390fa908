//! `meridian local disk-full|disk-free|skew`: faults of single nodes that go on running.

use clap::Args;
use serde::Serialize;
use serde_json::json;

use crate::{
    commands::flags::OutputArgs,
    error::Error,
    faults::disturb_nodes,
    node_fault::{NodeFault, Skew},
    node_key::NodeKey,
    target::Side,
};

/// Flags of `local disk-full|disk-free`.
#[derive(Debug, Args)]
pub struct DiskArgs {
    /// The nodes: `eu-west-1`, `eu-west-1/2` or `eu-west-1/leader`, or several separated by commas.
    side: Side,
    #[command(flatten)]
    output: OutputArgs,
}

/// Flags of `local skew`.
#[derive(Debug, Args)]
pub struct SkewArgs {
    /// The nodes: `eu-west-1`, `eu-west-1/2` or `eu-west-1/leader`, or several separated by commas.
    side: Side,
    /// The offset from this machine's clock, such as `+90s` or `-5m`. `0` removes it.
    #[arg(allow_hyphen_values = true)]
    skew: Skew,
    #[command(flatten)]
    output: OutputArgs,
}

/// Examples of the commands.
pub(super) const DISK_EXAMPLES: &str = "Examples (disk-full and disk-free alike):
  meridian local disk-full eu-west-1/2       a node that cannot write exits; the others keep serving
  meridian local disk-free eu-west-1/2       restarts the node if it exited";
/// See [`DISK_EXAMPLES`].
pub(super) const SKEW_EXAMPLES: &str = "Examples:
  meridian local skew eu-west-1/2 +90s       one wrong clock of three does not affect Region time
  meridian local skew eu-west-1 -5m          Region time stands still for five minutes
  meridian local skew eu-west-1 0";

/// Runs `local disk-full` or `local disk-free`.
pub(super) async fn disk(fault: NodeFault, args: &DiskArgs) -> Result<(), Error> {
    let nodes = disturb_nodes(&args.output.data_dir()?, fault, &args.side).await?;
    let what = if fault == NodeFault::DiskFull {
        "disk full"
    } else {
        "disk free"
    };
    print(&args.output, what, fault, &nodes);
    Ok(())
}

/// Runs `local skew`.
pub(super) async fn skew(args: &SkewArgs) -> Result<(), Error> {
    let fault = NodeFault::Skew {
        skew_ms: args.skew.ms,
    };
    let nodes = disturb_nodes(&args.output.data_dir()?, fault, &args.side).await?;
    print(&args.output, &format!("clock {}", args.skew), fault, &nodes);
    Ok(())
}

/// What a command has done.
#[derive(Serialize)]
struct Disturbed {
    #[serde(flatten)]
    fault: NodeFault,
    nodes: Vec<String>,
}

fn print(output: &OutputArgs, what: &str, fault: NodeFault, nodes: &[NodeKey]) {
    let names: Vec<String> = nodes.iter().map(ToString::to_string).collect();
    let text = format!("{what}: {}", names.join(", "));
    output.print(
        &text,
        json!(Disturbed {
            fault,
            nodes: names
        }),
    );
}
