//! `meridian region found`: the one-time step that creates a new Region on empty nodes.

use clap::Args;
use kms_admin::admin_messages as messages;
use kms_os::say;
use kms_types::Region;
use serde_json::json;

use crate::{failure::Failure, operate::target::Target};

pub(super) const EXAMPLES: &str = "Examples:
  meridian region found --operator deployment/operator                   every Region of a new deployment
  meridian region found --operator deployment/operator --in eu-west-1
Start all nodes of the Region first. Run this once, and never from a start script: a Region whose
data volumes are not mounted looks like a new one. It is refused if a node, another Region or the
backup location shows that the Region has existed before.";

/// Flags of `region found`.
#[derive(Debug, Args)]
pub struct FoundArgs {
    /// The Region [default: that of --admin, or all Regions].
    #[arg(long = "in", value_name = "REGION")]
    region: Option<Region>,
    #[command(flatten)]
    access: Target,
    /// Print JSON.
    #[arg(long)]
    json: bool,
}

/// Runs the command.
pub(super) async fn run(args: &FoundArgs) -> Result<(), Failure> {
    let access = args.access.open()?;
    let mut regions: Vec<Option<&Region>> =
        access.regions().map(|(region, _)| Some(region)).collect();
    if args.region.is_some() || regions.is_empty() {
        regions = vec![args.region.as_ref()];
    }
    let mut summaries = Vec::new();
    for region in regions {
        let mut founder = access.first_node(region).await?;
        let reply = founder.found(messages::FoundRequest {}).await?;
        if !args.json {
            say!("{}", reply.summary);
        }
        summaries.push(reply.summary);
    }
    say::answer(args.json, &json!({ "summaries": summaries }), || {});
    Ok(())
}
