//! `meridian local add-region|remove-region`.

use clap::Args;
use kms_admin::{confirm::ConfirmArgs, node_file::Role};
use kms_os::system::OsEntropy;
use kms_types::{NodeId, Region};
use serde_json::json;
use std::time::Duration;

use crate::{
    commands::flags::{CommandOutput, OutputArgs},
    error::Error,
    generate::Places,
    layout::{Cluster, loopback},
    regions::{Newcomer, let_in, turn_out},
};

/// Flags of `local add-region`.
#[derive(Debug, Args)]
pub struct AddRegionArgs {
    /// The Region.
    region: Region,
    /// A witness: one node that votes between Regions and holds no key material.
    #[arg(long, conflicts_with = "nodes")]
    witness: bool,
    /// How many nodes [default: as many as the first data Region has].
    #[arg(long)]
    nodes: Option<NodeId>,
    /// How long to wait until the Region serves and votes, in seconds.
    #[arg(long, value_name = "SECS", default_value_t = 60)]
    wait: u64,
    #[command(flatten)]
    output: OutputArgs,
}

/// Flags of `local remove-region`.
#[derive(Debug, Args)]
pub struct RemoveRegionArgs {
    /// The Region.
    region: Region,
    #[command(flatten)]
    pub(super) confirm: ConfirmArgs,
    #[command(flatten)]
    output: OutputArgs,
}

/// Examples of the commands.
pub(super) const ADD_EXAMPLES: &str = "Examples:
  meridian local add-region sa-east-1                  starts its nodes and adds it as a voter
  meridian local add-region eu-central-1 --witness     the third vote of two data Regions
  aws kms replicate-key --key-id \"$key\" --replica-region sa-east-1     (a new Region has no keys)";
/// See [`ADD_EXAMPLES`].
pub(super) const REMOVE_EXAMPLES: &str = "Examples:
  meridian region promote --lost sa-east-1 --to us-east-1    (moves its keys first)
  meridian local remove-region sa-east-1               stops its nodes and deletes its data
  meridian local remove-region sa-east-1 --confirm sa-east-1     even if some keys exist only there
  meridian local remove-region sa-east-1 && meridian local add-region sa-east-1     recreates it empty";

/// Runs `local add-region`.
pub(super) async fn add(args: &AddRegionArgs) -> Result<CommandOutput, Error> {
    let dir = args.output.data_dir()?;
    let cluster = Cluster::open(&dir)?;
    let first = cluster
        .data_regions()
        .next()
        .map_or(1, |region| region.nodes.len());
    let (role, nodes) = match args.witness {
        true => (Role::Witness, 1),
        false => (
            Role::Data,
            args.nodes.unwrap_or(NodeId::try_from(first).unwrap_or(1)),
        ),
    };
    let newcomer = Newcomer {
        region: args.region.clone(),
        role,
        // Not used where an earlier attempt is taken up again, which has its ports.
        places: Places::free(role, nodes, &mut OsEntropy)?,
        wait: Duration::from_secs(args.wait),
    };
    let plan = let_in(&dir, newcomer).await?;
    let endpoint = plan
        .gateway
        .map(|port| format!("http://{}", loopback(port)));
    let nodes: Vec<String> = plan
        .nodes
        .iter()
        .map(|node| format!("{}/{}", plan.name, node.id))
        .collect();
    let serves = if let [one] = nodes.as_slice() {
        format!("its node {one} serves")
    } else {
        format!("its {} nodes serve", nodes.len())
    };
    let text = format!(
        "{} was added: {serves}, and it votes with the others",
        plan.name
    );
    Ok(args.output.reply(
        &text,
        json!({ "region": plan.name, "role": role, "endpoint": endpoint, "nodes": nodes }),
    ))
}

/// Runs `local remove-region`.
pub(super) async fn remove(args: &RemoveRegionArgs) -> Result<CommandOutput, Error> {
    let dir = args.output.data_dir()?;
    turn_out(&dir, &args.region, &args.confirm).await?;
    let text = format!(
        "{} is removed; its nodes have stopped and its data is deleted",
        args.region
    );
    Ok(args.output.reply(&text, json!({ "removed": args.region })))
}
