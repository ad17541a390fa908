//! `meridian region acknowledge`: ends a Region's stored alarms about past events.

use clap::Args;
use kms_types::Region;

use crate::{
    failure::Failure,
    operate::{print_summary, target::Target},
};

pub(super) const EXAMPLES: &str = "Examples:
  meridian region acknowledge --in eu-west-1

It prints the alarms that it ends. An alarm about a lasting condition ends only with its cause.";

/// Flags of `region acknowledge`.
#[derive(Debug, Args)]
pub struct AcknowledgeArgs {
    /// The Region that has the alarms.
    #[arg(long = "in", value_name = "REGION")]
    region: Region,
    #[command(flatten)]
    access: Target,
    /// Print JSON.
    #[arg(long)]
    json: bool,
}

pub(super) async fn run(args: &AcknowledgeArgs) -> Result<(), Failure> {
    let mut leader = args.access.open()?.leader(Some(&args.region)).await?;
    let reply = leader.acknowledge_alarms(Default::default()).await?;
    print_summary(&reply.summary, args.json);
    Ok(())
}
