//! `meridian region upgrade`: what a Region's nodes run, and letting it use what their release has
//! new (docs/adr/0040-upgrades.md).

use clap::Args;
use kms_admin::{AdminClient, admin_messages as messages};
use kms_os::say;
use kms_types::Region;
use serde_json::{Value, json};

use crate::{failure::Failure, operate::target::Target, version::with_commit};

pub(super) const EXAMPLES: &str = "Examples:
  meridian region upgrade --in eu-west-1                        which releases its nodes run, and what comes next
  meridian region upgrade --in eu-west-1 --confirm eu-west-1    raise the level now; this cannot be undone
A Region raises its level by itself once every node has run a new release for a day. Until then, any
node can go back to the previous release. `meridian server --raise-level-after` postpones the raise.";

/// Flags of `region upgrade`.
#[derive(Debug, Args)]
pub struct UpgradeArgs {
    /// The Region's name, to raise its feature level. After that, no node can be downgraded.
    #[arg(long, value_name = "REGION")]
    confirm: Option<Region>,
    /// The Region [default: that of --admin, or the first].
    #[arg(long = "in", value_name = "REGION")]
    region: Option<Region>,
    #[command(flatten)]
    access: Target,
    /// Print JSON.
    #[arg(long)]
    json: bool,
}

/// Runs the command.
pub(super) async fn run(args: &UpgradeArgs) -> Result<(), Failure> {
    let confirmation = args.confirm.as_ref().map(Region::to_string);
    let request = messages::UpgradeRequest {
        confirmation: confirmation.unwrap_or_default(),
    };
    let access = args.access.open()?;
    let ask = async |leader: &mut AdminClient| Ok(leader.upgrade(request.clone()).await?);
    let reply = access.command(args.region.as_ref(), ask).await?;
    say::answer(args.json, &as_json(&reply), || print(&reply));
    let is_raised = reply.level >= reply.next_level;
    match args.confirm.is_none() || (is_raised && silent(&reply).next().is_none()) {
        true => Ok(()),
        // Who has typed the name wanted more than to look.
        false => Err(Failure::NotRaised),
    }
}

fn silent(reply: &messages::UpgradeReply) -> impl Iterator<Item = &messages::NodeRelease> {
    reply.nodes.iter().filter(|node| !node.silence.is_empty())
}

fn as_json(reply: &messages::UpgradeReply) -> Value {
    let node = |node: &messages::NodeRelease| match node.silence.is_empty() {
        true => {
            json!({ "node": node.node, "version": node.version, "commit": node.commit,
                "knows_level": node.knows_level })
        }
        false => json!({ "node": node.node, "silence": node.silence }),
    };
    json!({
        "region": reply.region,
        "level": reply.level,
        "next_level": reply.next_level,
        "level_wait": reply.level_wait,
        "nodes": reply.nodes.iter().map(node).collect::<Vec<_>>(),
    })
}

fn print(reply: &messages::UpgradeReply) {
    let messages::UpgradeReply {
        region,
        level,
        next_level,
        nodes,
        level_wait,
    } = reply;
    say!("{region}  feature level {level}");
    for node in nodes {
        match node.silence.as_str() {
            "" => say!(
                "  node {}  release {}, supports levels up to {}",
                node.node,
                with_commit(&node.version, node.commit.as_deref()),
                node.knows_level
            ),
            why => say!("  node {}  release unknown: {why}", node.node),
        }
    }
    if silent(reply).next().is_some() {
        say!(
            "The level can be raised once every node responds: start or remove the missing nodes."
        );
    } else if next_level > level {
        say!("Every node supports level {next_level}.");
        if let Some(wait) = level_wait {
            say!("The automatic raise waits for {wait}.");
        }
        say!("To raise the level now, which rules out a downgrade, run:");
        say!("  meridian region upgrade --in {region} --confirm {region}");
    } else if nodes.iter().any(|node| node.knows_level > *level) {
        say!("Some nodes run a later release than others: upgrade the others as well.");
    } else {
        say!("That is the newest level that its nodes support.");
    }
}
