//! `meridian node add|replace|promote|remove|transfer-leader|compare|pin|snapshot`: changes of one
//! Region's Raft group.

mod compare;
mod prepare;

use clap::{Args, Subcommand};
use kms_admin::{AdminClient, AdminError, admin_messages as messages, confirm::ConfirmArgs};
use kms_procedures::{ChangeReport, ProcedureError, membership::Membership, pins};
use kms_types::{NodeId, Region};
use std::path::PathBuf;

use crate::{
    failure::Failure,
    kit::file::KitOpenerArgs,
    operate::{patience::patiently, print_report, print_summary, target::Target},
};

const WHY_IT_TAKES_LONG: &str =
    "Waiting for the node to catch up; a million keys take half a minute or more.";

/// Commands of `meridian node`.
#[derive(Debug, Subcommand)]
pub enum NodeCommand {
    /// Write the complete directory of a new node.
    #[command(after_help = prepare::EXAMPLES)]
    Prepare(prepare::PrepareArgs),
    /// Add a node as a learner and wait until it has caught up.
    #[command(after_help = "Examples:
  meridian node add 2 --promote --in eu-west-1    one of the nodes that the Region is configured with
  meridian node add 4 --in eu-west-1 --cluster-address 10.2.0.14:9101 --api-address 10.2.0.14:8101")]
    Add(AddArgs),
    /// Replace a node whose disk was lost. Start it with an empty data directory first.
    #[command(after_help = "Examples:
  meridian node replace 2 --in eu-west-1
The same as `node remove`, `node add --promote`, at the same address. It is safe to repeat.")]
    Replace(RemoveArgs),
    /// Make a learner a voter.
    #[command(after_help = "Examples:\n  meridian node promote 4 --in eu-west-1")]
    Promote(NodeArgs),
    /// Remove a voter or learner. A leader transfers leadership first.
    #[command(after_help = "Examples:
  meridian node remove 2 --in eu-west-1
  meridian node remove 2 --in eu-west-1 --confirm eu-west-1/2    even if the Region stops without it")]
    Remove(RemoveArgs),
    /// Transfer leadership to a node, by default the most up-to-date voter.
    #[command(after_help = "Examples:
  meridian node transfer-leader --in eu-west-1
  meridian node transfer-leader 3 --in eu-west-1")]
    TransferLeader(TransferArgs),
    /// Check that all nodes of a Region have the same state.
    #[command(
        after_help = "Examples:\n  meridian node compare --in eu-west-1    for example after an upgrade"
    )]
    Compare(RegionArgs),
    /// Pin the keys of a Region's nodes, so that they may get secrets.
    #[command(after_help = "Examples:
  meridian node pin --in eu-west-1
  meridian node pin --in eu-west-1 --kit recovery.kit    after a restore with new keys")]
    Pin(PinArgs),
    /// Make the leader take a snapshot now.
    #[command(after_help = "Examples:\n  meridian node snapshot --in eu-west-1")]
    Snapshot(RegionArgs),
}

/// Which Region, and how it is reached.
#[derive(Debug, Args)]
pub struct RegionArgs {
    /// The Region. A change of members needs it if a deployment has several [default: that of
    /// --admin, or the first].
    #[arg(long = "in", value_name = "REGION")]
    region: Option<Region>,
    #[command(flatten)]
    access: Target,
    /// Print JSON.
    #[arg(long)]
    json: bool,
}

/// Flags of `node add`.
#[derive(Debug, Args)]
pub struct AddArgs {
    /// The new node's number.
    node: NodeId,
    /// Its cluster address [default: the one in the leader's configuration].
    #[arg(long, value_name = "HOST:PORT", requires = "api_address")]
    cluster_address: Option<String>,
    /// Its API address.
    #[arg(long, value_name = "HOST:PORT", requires = "cluster_address")]
    api_address: Option<String>,
    /// Make it a voter as soon as it has caught up.
    #[arg(long)]
    promote: bool,
    #[command(flatten)]
    region: RegionArgs,
}

/// Flags of commands about one node.
#[derive(Debug, Args)]
pub struct NodeArgs {
    /// The node's number.
    node: NodeId,
    #[command(flatten)]
    region: RegionArgs,
}

/// Flags of `node remove` and `node replace`.
#[derive(Debug, Args)]
pub struct RemoveArgs {
    /// The node's number.
    node: NodeId,
    #[command(flatten)]
    confirm: ConfirmArgs,
    #[command(flatten)]
    region: RegionArgs,
}

/// Flags of `node pin`.
#[derive(Debug, Args)]
pub struct PinArgs {
    /// The recovery kit, to replace pins that no majority of the members can change.
    #[arg(long, value_name = "FILE")]
    kit: Option<PathBuf>,
    #[command(flatten)]
    kit_opener: KitOpenerArgs,
    #[command(flatten)]
    confirm: ConfirmArgs,
    #[command(flatten)]
    region: RegionArgs,
}

/// Flags of `node transfer-leader`.
#[derive(Debug, Args)]
pub struct TransferArgs {
    /// The new leader.
    node: Option<NodeId>,
    #[command(flatten)]
    region: RegionArgs,
}

/// Runs the command.
pub async fn run(command: &NodeCommand) -> Result<(), Failure> {
    match command {
        NodeCommand::Prepare(args) => prepare::run(args).await,
        NodeCommand::Add(args) => {
            let node = messages::AddNodeRequest {
                node: args.node,
                cluster: args.cluster_address.clone().unwrap_or_default(),
                api: args.api_address.clone().unwrap_or_default(),
            };
            let add = async |it: Membership<'_>| {
                patiently(it.add(node, args.promote), WHY_IT_TAKES_LONG).await
            };
            args.region.change(add).await
        }
        NodeCommand::Replace(args) => {
            let replace = async |it: Membership<'_>| {
                patiently(it.replace(args.node, &args.confirm), WHY_IT_TAKES_LONG).await
            };
            args.region.change(replace).await
        }
        NodeCommand::Promote(NodeArgs { node, region }) => {
            region.change(async |it| it.promote(*node).await).await
        }
        NodeCommand::Remove(args) => {
            let remove = async |it: Membership<'_>| it.remove(args.node, &args.confirm).await;
            args.region.change(remove).await
        }
        NodeCommand::TransferLeader(TransferArgs { node, region }) => {
            let request = messages::TransferLeaderRequest { node: *node };
            let transfer = async |leader: &mut AdminClient| leader.transfer_leader(request).await;
            region.command(transfer).await
        }
        NodeCommand::Compare(args) => compare::run(args).await,
        NodeCommand::Pin(args) => {
            let kit = args.kit.as_deref().map(|path| args.kit_opener.open(path));
            let kit = kit.transpose()?;
            let access = args.region.access.open()?;
            let region = args.region.region.as_ref();
            let report = pins::pin(&access, region, kit.as_ref(), &args.confirm).await?;
            print_report(report, args.region.json)
        }
        NodeCommand::Snapshot(region) => {
            let request = messages::TriggerSnapshotRequest {};
            let take = async |leader: &mut AdminClient| leader.trigger_snapshot(request).await;
            region.command(take).await
        }
    }
}

impl RegionArgs {
    async fn change(
        &self,
        change: impl AsyncFnOnce(Membership<'_>) -> Result<ChangeReport, ProcedureError>,
    ) -> Result<(), Failure> {
        let access = self.access.open()?;
        access.check_names_one(self.region.as_ref(), |_| true)?;
        let report = change(Membership::new(&access, self.region.as_ref())).await?;
        print_report(report, self.json)
    }

    async fn command(
        &self,
        mut give: impl AsyncFnMut(&mut AdminClient) -> Result<messages::ChangeReply, AdminError>,
    ) -> Result<(), Failure> {
        let access = self.access.open()?;
        let given = access.command(self.region.as_ref(), async |leader: &mut AdminClient| {
            Ok(give(leader).await?)
        });
        print_summary(&given.await?.summary, self.json);
        Ok(())
    }
}
