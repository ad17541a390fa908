//! `meridian region renew`: the others agree that a Region which was lost goes on as a new
//! incarnation (docs/adr/0035-backups.md).

use clap::Args;
use kms_admin::{AdminClient, admin_messages as messages};
use kms_os::say;
use kms_procedures::registers::{self, identity_key};
use kms_types::Region;
use serde_json::json;
use std::path::PathBuf;

use super::{change::write_invitation, prepare::PreparedRegion};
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
    let PreparedRegion {
        region,
        role,
        incarnation,
        verifying_key,
    } = PreparedRegion::read(&args.prepared)?;
    let mut leader = args.access.open()?.leader(Some(&args.proposer)).await?;
    if args.stays_primary && !args.accept_iam_loss && !args.without_majority {
        check_identity_home(&mut leader, &region).await?;
    }
    let request = messages::RegionInviteRequest {
        region: region.to_string(),
        role,
        incarnation: incarnation.to_string(),
        verifying_key,
        nodes: args.nodes.clone(),
        renews: true,
        stays_primary: args.stays_primary,
        unsafe_without_majority: args.without_majority,
        confirmation: args.confirm.clone().unwrap_or_default(),
        // Signed by the client.
        order: None,
    };
    let reply = leader.region_invite(request).await?;
    write_invitation(&args.output, &reply.invitation)?;
    let answer = json!({ "summary": reply.summary, "invitation": args.output });
    say::answer(args.json, &answer, || say!("{}", reply.summary));
    Ok(())
}

/// A restored home continues from its backup, and the other Regions give up their newer records.
async fn check_identity_home(leader: &mut AdminClient, renewed: &Region) -> Result<(), Failure> {
    let status = leader.status(messages::StatusRequest::default()).await?;
    // Without the identity key this Region could not take over, but a third one might.
    let mut peers = status.peer_regions.iter();
    let has_third = peers.any(|peer| peer.role == "data" && peer.region != renewed.as_str());
    let Some(key) = identity_key(&status).filter(|_| status.identity_ready || has_third) else {
        return Ok(());
    };
    let register = registers::get(leader, key).await?;
    match register.is_some_and(|it| it.primary == renewed.as_str()) {
        true => Err(Failure::Description(format!(
            "{renewed} is the identity home, so its restore would undo the IAM changes since its \
             backup. Run `meridian key promote {key} --in {}` with --kit first, or pass \
             --accept-iam-loss",
            if status.identity_ready {
                &status.region
            } else {
                "REGION"
            }
        ))),
        false => Ok(()),
    }
}
