//! `meridian region renew`: the others agree that a Region which was lost goes on as a new
//! incarnation (docs/adr/0035-backups.md).

use clap::Args;
use kms_os::say;
use kms_procedures::{
    Remainder,
    regions::{Admission, RegionChange, Renewal, prepare::PreparedRegion},
};
use kms_types::Region;
use serde_json::json;
use std::path::PathBuf;

use super::change::write_invitation;
use crate::{failure::Failure, operate::target::Target};

pub(super) const EXAMPLES: &str = "Examples:
  meridian region promote --lost us-east-1 --to eu-west-1     (its keys get another primary first)
  meridian region prepare us-east-1 --output ./us-east-1
  meridian region renew ./us-east-1 --in eu-west-1 --node 10.1.0.11:9101 --output invitation.json --confirm us-east-1
  (restore its first node with `invitation = \"invitation.json\"`: docs/operate/backup.md)
  meridian region renew ./us-east-1 --in eu-west-1 ... --unsafe    only when no majority of Regions is left";

/// Flags of `region renew`.
#[derive(Debug, Args)]
pub struct RenewArgs {
    /// The directory that `region prepare` wrote, or its `region.json`.
    prepared: PathBuf,
    /// Another Region, which proposes the change.
    #[arg(long = "in", value_name = "REGION")]
    proposer: Region,
    /// The cluster address of one of its nodes. May be repeated.
    #[arg(long = "node", value_name = "HOST:PORT", required = true)]
    nodes: Vec<String>,
    /// Where to write the invitation that its nodes need.
    #[arg(long, value_name = "FILE")]
    output: PathBuf,
    /// The renewed Region's name, to confirm. Its old nodes must never run again.
    #[arg(long, value_name = "REGION")]
    confirm: Option<String>,
    /// Proceed although the Region is still the primary of keys with replicas. It stays their
    /// primary. Use this if `region promote` finds no other primary for them.
    #[arg(long)]
    stays_primary: bool,
    /// With --stays-primary, let it stay the identity home too. IAM changes since its backup are
    /// undone. Implied by --unsafe.
    #[arg(long, requires = "stays_primary")]
    accept_iam_loss: bool,
    /// Proceed without a majority of voting Regions.
    #[arg(long = "unsafe")]
    without_majority: bool,
    #[command(flatten)]
    access: Target,
    /// Print JSON.
    #[arg(long)]
    json: bool,
}

/// Runs the command.
pub(super) async fn run(args: &RenewArgs) -> Result<(), Failure> {
    let prepared = PreparedRegion::read(&args.prepared)?;
    let change = RegionChange {
        access: &args.access.open()?,
        proposer: Some(&args.proposer),
    };
    let renewal = Renewal {
        confirmation: args.confirm.clone().unwrap_or_default(),
        stays_primary: args.stays_primary,
        accepts_iam_loss: args.accept_iam_loss,
        is_unsafe: args.without_majority,
    };
    let Admission { reply, remainders } = change.renew(&prepared, &args.nodes, renewal).await?;
    write_invitation(&args.output, &reply.invitation)?;
    let answer = json!({ "summary": reply.summary, "invitation": args.output });
    say::answer(args.json, &answer, || say!("{}", reply.summary));
    Ok(Remainder::conclude(&remainders)?)
}
