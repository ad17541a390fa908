//! `meridian region invite|link|remove|withdraw|isolate|return`: which Regions vote, where they
//! are, and who is not spoken to.

use clap::Args;
use kms_admin::{
    access::{Access, Contact},
    admin_messages::{self as messages, cost_request::Command},
    confirm::ConfirmArgs,
    node_file::Role,
};
use kms_os::{error::io_error, file::write_output, say};
use kms_types::Region;
use serde_json::{Value, json};
use std::path::{Path, PathBuf};

use super::{prepare::PreparedRegion, print_change};
use crate::{
    failure::Failure,
    operate::{
        forecast::{After, print_outlook},
        secrets::Exposures,
        target::Target,
    },
};

pub(super) const INVITE_EXAMPLES: &str = "Examples:
  meridian region prepare ap-south-1 --output ./ap-south-1
  meridian region invite ./ap-south-1 --node 10.4.0.11:9101 --node 10.4.0.12:9101 --output invitation.json
  (start its nodes with `invitation = \"invitation.json\"`, then replicate keys to it)";
pub(super) const REMOVE_EXAMPLES: &str = "Examples:
  meridian region promote --lost us-east-1 --to eu-west-1     (its keys get another primary first)
  meridian region remove us-east-1 --in eu-west-1
  meridian region remove us-east-1 --in eu-west-1 --confirm us-east-1    (keys that only it holds are lost with it)
  meridian region remove us-east-1 --in eu-west-1 --unsafe    only when no majority of Regions can be reached
Any loss is shown first. The removal waits for unreachable Regions; `region withdraw` cancels it.";
pub(super) const WITHDRAW_EXAMPLES: &str = "Examples:
  meridian region status                    (shows the pending change)
  meridian region withdraw --in eu-west-1";

/// Flags of `region invite`.
#[derive(Debug, Args)]
pub struct InviteArgs {
    /// The directory that `region prepare` wrote, or its `region.json`.
    prepared: PathBuf,
    /// The cluster address of one of its nodes. May be repeated.
    #[arg(long = "node", value_name = "HOST:PORT", required = true)]
    nodes: Vec<String>,
    /// Where to write the invitation; without it, it is printed.
    #[arg(long, value_name = "FILE")]
    output: Option<PathBuf>,
    #[command(flatten)]
    asked: AskedArgs,
}

/// Flags of `region link`.
#[derive(Debug, Args)]
pub struct LinkArgs {
    /// The Region whose addresses have changed.
    region: Region,
    /// The cluster address of one of its nodes. May be repeated.
    #[arg(long = "node", value_name = "HOST:PORT", required = true)]
    nodes: Vec<String>,
    #[command(flatten)]
    asked: AskedArgs,
}

/// Flags of `region remove`.
#[derive(Debug, Args)]
pub struct RemoveArgs {
    /// The Region to remove.
    region: Region,
    /// Proceed without a majority of voting Regions.
    #[arg(long = "unsafe")]
    unsafe_removal: bool,
    #[command(flatten)]
    confirm: ConfirmArgs,
    #[command(flatten)]
    asked: AskedArgs,
}

/// Flags of `region withdraw`.
#[derive(Debug, Args)]
pub struct WithdrawArgs {
    #[command(flatten)]
    asked: AskedArgs,
}

/// Flags of `region isolate` and `region return`.
#[derive(Debug, Args)]
pub struct IsolateArgs {
    /// The Region.
    region: Region,
    /// The Region that applies the change [default: that of --admin, or the named Region].
    #[arg(long = "in", value_name = "REGION")]
    commanded: Option<Region>,
    #[command(flatten)]
    access: Target,
    /// Print JSON.
    #[arg(long)]
    json: bool,
}

/// Whom to ask.
#[derive(Debug, Args)]
pub(super) struct AskedArgs {
    /// The Region that proposes the change [default: that of --admin, or the first with a leader].
    #[arg(long = "in", value_name = "REGION")]
    proposer: Option<Region>,
    #[command(flatten)]
    access: Target,
    /// Print JSON.
    #[arg(long)]
    json: bool,
}

impl AskedArgs {
    /// The first Region but the changed one, unless another is named.
    fn region(&self, access: &Access, changed: &Region) -> Option<Region> {
        let mut regions = access.regions().map(|(region, _)| region);
        let other = regions.find(|region| *region != changed);
        self.proposer.clone().or_else(|| other.cloned())
    }
}

/// Runs `region invite`.
pub(super) async fn invite(args: &InviteArgs) -> Result<(), Failure> {
    let PreparedRegion {
        region,
        role,
        incarnation,
        verifying_key,
    } = PreparedRegion::read(&args.prepared)?;
    let is_witness = role == "witness";
    let access = args.asked.access.open()?;
    let mut leader = access
        .leader(args.asked.region(&access, &region).as_ref())
        .await?;
    let request = messages::RegionInviteRequest {
        stays_primary: false,
        region: region.to_string(),
        role,
        incarnation: incarnation.to_string(),
        verifying_key,
        nodes: args.nodes.clone(),
        // Signed by the client.
        order: None,
        ..messages::RegionInviteRequest::default()
    };
    let reply = leader.region_invite(request).await?;
    access.remember(Contact {
        role: match is_witness {
            true => Role::Witness,
            false => Role::Data,
        },
        nodes: args.nodes.clone(),
        region,
    })?;
    if let Some(path) = &args.output {
        write_invitation(path, &reply.invitation)?;
    }
    // Parsed for `--json` only. The file has the text as the Region wrote it.
    let invitation: Value = serde_json::from_str(&reply.invitation).unwrap_or_default();
    let answer =
        json!({ "summary": reply.summary, "in_force": reply.in_force, "invitation": invitation });
    say::answer(args.asked.json, &answer, || match &args.output {
        Some(path) => say!("{}; it is in `{}`", reply.summary, path.display()),
        None => say!("{}\n{}", reply.summary, reply.invitation),
    });
    Ok(())
}

/// Writes an invitation durably. It is no secret, and repeating the command writes it again.
pub(super) fn write_invitation(path: &Path, invitation: &str) -> Result<(), Failure> {
    let written = write_output(path, invitation.as_bytes());
    Ok(written.map_err(io_error("write", path))?)
}

/// Runs `region link`.
pub(super) async fn link(args: &LinkArgs) -> Result<(), Failure> {
    let access = args.asked.access.open()?;
    let mut leader = access
        .leader(args.asked.region(&access, &args.region).as_ref())
        .await?;
    let request = messages::RegionLinkRequest {
        region: args.region.to_string(),
        nodes: args.nodes.clone(),
        // Signed by the client.
        order: None,
    };
    let reply = leader.region_link(request).await?;
    let known = access.regions().find(|(region, _)| **region == args.region);
    access.remember(Contact {
        region: args.region.clone(),
        role: known.map_or(Role::Data, |(_, role)| role),
        nodes: args.nodes.clone(),
    })?;
    print_change(&reply, args.asked.json);
    Ok(())
}

/// Runs `region remove`.
pub(super) async fn remove(args: &RemoveArgs) -> Result<(), Failure> {
    let access = args.asked.access.open()?;
    let mut leader = access
        .leader(args.asked.region(&access, &args.region).as_ref())
        .await?;
    let mut request = messages::RegionRemoveRequest {
        region: args.region.to_string(),
        unsafe_without_majority: args.unsafe_removal,
        ..messages::RegionRemoveRequest::default()
    };
    let command = Command::RegionRemove(request.clone());
    request.confirmation = args
        .confirm
        .of_command(&mut leader, command.clone())
        .await?;
    let views = access.views().await.unwrap_or_default();
    if let Some(view) = views.iter().find(|it| it.region == args.region.as_str()) {
        view.identity.warn_before_removal();
    }
    // A report is permanent, so it waits for a removal that the Region will not refuse.
    let command = Some(command);
    let cost = leader.cost(messages::CostRequest { command }).await;
    if !cost.is_ok_and(|cost| !cost.losses.is_empty() && cost.name != request.confirmation) {
        Exposures::keep_theft_of(&access, &args.region).await;
    }
    let reply = leader.region_remove(request).await?;
    print_change(&reply, args.asked.json);
    print_outlook(access, After::Removal(&args.region)).await;
    Ok(())
}

/// Runs `region withdraw`.
pub(super) async fn withdraw(args: &WithdrawArgs) -> Result<(), Failure> {
    let access = args.asked.access.open()?;
    let mut leader = access.leader(args.asked.proposer.as_ref()).await?;
    // Signed by the client.
    let request = messages::RegionWithdrawRequest { order: None };
    print_change(&leader.region_withdraw(request).await?, args.asked.json);
    Ok(())
}

/// Runs `region isolate` and `region return`.
pub(super) async fn isolate(args: &IsolateArgs, isolated: bool) -> Result<(), Failure> {
    let access = args.access.open()?;
    let commanded = args
        .commanded
        .clone()
        // A Region that is asked to isolate itself stops its messages with all others.
        .or_else(|| access.regions().next().map(|_| args.region.clone()));
    let mut leader = access.leader(commanded.as_ref()).await?;
    let request = messages::RegionIsolateRequest {
        region: args.region.to_string(),
        isolated,
    };
    print_change(&leader.region_isolate(request).await?, args.json);
    Ok(())
}
