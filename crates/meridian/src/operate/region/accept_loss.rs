//! `meridian region accept-iam-loss`: ends the alarm about IAM changes that a promotion lost.

use clap::Args;
use kms_admin::{
    admin_messages::AcceptIamLossRequest,
    confirm::{ConfirmArgs, Cost},
};
use kms_os::table::escape_text;
use kms_types::Region;

use crate::{
    failure::Failure,
    operate::{print_summary, target::Target},
};

pub(super) const EXAMPLES: &str = "Examples:
  meridian region accept-iam-loss --in us-east-1

First repeat the revocations that the alarm names, which takes them off it.";

/// Flags of `region accept-iam-loss`.
#[derive(Debug, Args)]
pub struct AcceptLossArgs {
    /// The Region that has the alarm.
    #[arg(long = "in", value_name = "REGION")]
    region: Region,
    #[command(flatten)]
    confirm: ConfirmArgs,
    #[command(flatten)]
    access: Target,
    /// Print JSON.
    #[arg(long)]
    json: bool,
}

pub(super) async fn run(args: &AcceptLossArgs) -> Result<(), Failure> {
    let mut leader = args.access.open()?.leader(Some(&args.region)).await?;
    let changes = leader
        .status(Default::default())
        .await?
        .identity_lost_changes;
    let loss = |change: &String| format!("the last change of {} stays undone", escape_text(change));
    args.confirm.of(&Cost {
        losses: changes.iter().map(loss).collect(),
        name: args.region.to_string(),
    })?;
    let reply = leader
        .accept_iam_loss(AcceptIamLossRequest { changes })
        .await?;
    print_summary(&reply.summary, args.json);
    Ok(())
}
