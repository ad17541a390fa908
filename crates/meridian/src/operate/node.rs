//! `meridian node add|replace|promote|remove|transfer-leader|compare|snapshot`: changes of one
//! Region's Raft group.

mod compare;
mod prepare;

use clap::{Args, Subcommand};
use kms_admin::{
    AdminClient, AdminError,
    admin_messages::{self as messages, cost_request::Command},
    confirm::ConfirmArgs,
    deployment::announce_nodes,
    readmission,
};
use kms_state::Level;
use kms_types::{NodeId, Region};

use crate::{
    failure::Failure,
    operate::{patience::patiently, region::print_change, target::Target},
};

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
    /// Make the leader take a snapshot now.
    #[command(after_help = "Examples:\n  meridian node snapshot --in eu-west-1")]
    Snapshot(RegionArgs),
}

/// Which Region, and how it is reached.
#[derive(Debug, Args)]
pub struct RegionArgs {
    /// The Region [default: that of --admin, or a local cluster's first].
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

/// Flags of `node transfer-leader`.
#[derive(Debug, Args)]
pub struct TransferArgs {
    /// The new leader.
    node: Option<NodeId>,
    #[command(flatten)]
    region: RegionArgs,
}

impl RegionArgs {
    /// Changes the members, and then announces their addresses.
    async fn announced(
        &self,
        change: impl Future<Output = Result<messages::ChangeReply, Failure>>,
    ) -> Result<messages::ChangeReply, Failure> {
        let access = self.access.open()?;
        // A local cluster gives its nodes their addresses itself.
        if access.local().is_some() {
            return change.await;
        }
        let mut leader = access.leader(self.region.as_ref()).await?;
        let before = leader.status(messages::StatusRequest::default()).await?;
        let reply = change.await?;
        // The change has happened, so the command must not report a failure.
        if let Err(error) = announce_nodes(&access, before).await {
            let error = kms_os::error::explain(&error);
            kms_os::say_err!(
                "warning: tell the other Regions with `meridian region link`: {error}"
            );
        }
        Ok(reply)
    }

    async fn command(
        &self,
        mut give: impl AsyncFnMut(&mut AdminClient) -> Result<messages::ChangeReply, AdminError>,
    ) -> Result<messages::ChangeReply, Failure> {
        let access = self.access.open()?;
        let given = access.command(self.region.as_ref(), async |leader: &mut AdminClient| {
            Ok(give(leader).await?)
        });
        Ok(given.await?)
    }

    async fn add(
        &self,
        request: messages::AddNodeRequest,
    ) -> Result<messages::ChangeReply, Failure> {
        let add = async |leader: &mut AdminClient| leader.add_node(request.clone()).await;
        let why = "Waiting for the node to catch up; a million keys take half a minute or more.";
        let reply = patiently(self.command(add), why).await?;
        let node = request.node;
        // The members have changed, so the command must not report a failure.
        self.readmit(node).await.unwrap_or_else(warn_of_readmission);
        Ok(reply)
    }

    async fn readmit(&self, node: NodeId) -> Result<(), Failure> {
        let sign = async |leader: &mut AdminClient| readmission::sign(leader, node).await;
        let level = self
            .access
            .open()?
            .command(self.region.as_ref(), sign)
            .await;
        let level = level.map_err(|error| {
            Failure::Description(format!(
                "cannot store the readmission of node {node}: {}. Its backups may be taken for a \
                 removed node's until `meridian node promote {node}` succeeds",
                kms_os::error::explain(&error)
            ))
        })?;
        if level == Level::SIGNED_BACKUPS {
            kms_os::say_err!(
                "note: if node {node} was a member before, its backups may be taken for a removed \
                 node's. Run `meridian region upgrade`, and then `meridian node promote {node}`"
            );
        }
        Ok(())
    }

    async fn promote(&self, node: NodeId) -> Result<messages::ChangeReply, Failure> {
        let request = messages::NodeRequest { node };
        let promote = async |leader: &mut AdminClient| leader.promote_node(request).await;
        self.command(promote).await
    }

    /// `node add` may have been interrupted, or have run below level 8.
    async fn promote_and_readmit(&self, node: NodeId) -> Result<messages::ChangeReply, Failure> {
        let mut leader = self.access.open()?.leader(self.region.as_ref()).await?;
        let before = leader.status(messages::StatusRequest::default()).await?;
        let was_voter = before.members.iter().any(|it| it.node == node && it.voter);
        let reply = self.promote(node).await?;
        match self.readmit(node).await {
            // The readmission was all that there was to do.
            Err(error) if was_voter && Level::from(before.level) >= Level::READMISSIONS => {
                return Err(error);
            }
            readmitted => readmitted.unwrap_or_else(warn_of_readmission),
        }
        Ok(reply)
    }
}

fn warn_of_readmission(error: Failure) {
    kms_os::say_err!("warning: {}", error.explain());
}

/// Runs the command.
pub async fn run(command: &NodeCommand) -> Result<(), Failure> {
    let (region, reply) = match command {
        NodeCommand::Prepare(args) => return prepare::run(args).await,
        NodeCommand::Add(args) => (&args.region, args.region.announced(add(args)).await?),
        NodeCommand::Replace(args) => (&args.region, replace(args).await?),
        NodeCommand::Promote(NodeArgs { node, region }) => {
            (region, region.promote_and_readmit(*node).await?)
        }
        NodeCommand::Remove(args) => (&args.region, args.region.announced(remove(args)).await?),
        NodeCommand::TransferLeader(TransferArgs { node, region }) => {
            let request = messages::TransferLeaderRequest { node: *node };
            let transfer = async |leader: &mut AdminClient| leader.transfer_leader(request).await;
            (region, region.command(transfer).await?)
        }
        NodeCommand::Compare(args) => return compare::run(args).await,
        NodeCommand::Snapshot(region) => {
            let request = messages::TriggerSnapshotRequest {};
            let take = async |leader: &mut AdminClient| leader.trigger_snapshot(request).await;
            (region, region.command(take).await?)
        }
    };
    print_change(&reply, region.json);
    Ok(())
}

async fn add(args: &AddArgs) -> Result<messages::ChangeReply, Failure> {
    let added = args
        .region
        .add(messages::AddNodeRequest {
            node: args.node,
            // Without them the leader looks into its configuration.
            cluster: args.cluster_address.clone().unwrap_or_default(),
            api: args.api_address.clone().unwrap_or_default(),
        })
        .await?;
    match args.promote {
        true => args.region.promote(args.node).await,
        false => Ok(added),
    }
}

/// The node's earlier incarnation goes, and with it what the others remember of the lost disk.
async fn replace(args: &RemoveArgs) -> Result<messages::ChangeReply, Failure> {
    let RemoveArgs { node, region, .. } = args;
    let mut leader = region.access.open()?.leader(region.region.as_ref()).await?;
    let status = leader.status(messages::StatusRequest::default()).await?;
    let member = status.members.into_iter().find(|known| known.node == *node);
    // None when it was removed already, as by a command that broke off.
    let member = member.unwrap_or_default();
    if member.node == *node {
        remove(args).await?;
    }
    let request = messages::AddNodeRequest {
        node: *node,
        cluster: member.cluster,
        api: member.api,
    };
    region.add(request).await.inspect_err(|_| {
        kms_os::say_err!(
            "node {node} is not a voter now: fix the cause below, and repeat this command"
        );
    })?;
    region.promote(*node).await
}

/// The leader hands over before it goes, so that the command may need two nodes.
async fn remove(args: &RemoveArgs) -> Result<messages::ChangeReply, Failure> {
    let RemoveArgs {
        node,
        confirm,
        region,
    } = args;
    let access = region.access.open()?;
    let remove = async |leader: &mut AdminClient| {
        let mut request = messages::RemoveNodeRequest {
            node: *node,
            ..messages::RemoveNodeRequest::default()
        };
        let command = Command::RemoveNode(request.clone());
        request.confirmation = confirm.of_command(leader, command).await?;
        Ok(leader.remove_node(request).await?)
    };
    Ok(access.command(region.region.as_ref(), remove).await?)
}
