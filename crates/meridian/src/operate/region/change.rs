//! `meridian region invite|link|remove|withdraw|isolate|return`: which Regions vote, where they
//! are, and who is not spoken to.

use clap::Args;
use kms_admin::{access::Access, admin_messages as messages, confirm::ConfirmArgs};
use kms_os::{error::io_error, file::write_output, say};
use kms_procedures::{
    Remainder,
    regions::{Admission, RegionChange, prepare::PreparedRegion},
};
use kms_types::Region;
use serde_json::{Value, json};
use std::path::{Path, PathBuf};

use crate::{
    failure::Failure,
    operate::{
        forecast::{After, print_outlook},
        notify, print_report, print_summary,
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
    /// Accept that its root key may be in clear, although the other Regions' are sealed.
    #[arg(long)]
    unsealed: bool,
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
    confirm: ConfirmArgs,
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
    fn change<'a>(&'a self, access: &'a Access) -> RegionChange<'a> {
        let proposer = self.proposer.as_ref();
        RegionChange { access, proposer }
    }
}

/// Runs `region invite`.
pub(super) async fn invite(args: &InviteArgs) -> Result<(), Failure> {
    let prepared = PreparedRegion::read(&args.prepared)?;
    let access = args.asked.access.open()?;
    if !args.unsealed {
        prepared.check_seal(&args.prepared, &access).await?;
    }
    let change = args.asked.change(&access);
    let Admission { reply, remainders } = change.invite(&prepared, &args.nodes).await?;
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
    Ok(Remainder::conclude(&remainders)?)
}

/// Writes an invitation durably. It is no secret, and repeating the command writes it again.
pub(super) fn write_invitation(path: &Path, invitation: &str) -> Result<(), Failure> {
    let written = write_output(path, invitation.as_bytes());
    Ok(written.map_err(io_error("write", path))?)
}

/// Runs `region link`.
pub(super) async fn link(args: &LinkArgs) -> Result<(), Failure> {
    let access = args.asked.access.open()?;
    let change = args.asked.change(&access);
    let link = change.link(&args.region, &args.nodes, &args.confirm);
    print_report(link.await?, args.asked.json)
}

/// Runs `region remove`.
pub(super) async fn remove(args: &RemoveArgs) -> Result<(), Failure> {
    let access = args.asked.access.open()?;
    let change = args.asked.change(&access);
    let removal = change.remove(&args.region, args.unsafe_removal, &args.confirm, notify);
    let result = print_report(removal.await?, args.asked.json);
    print_outlook(access, After::Removal(&args.region)).await;
    result
}

/// Runs `region withdraw`.
pub(super) async fn withdraw(args: &WithdrawArgs) -> Result<(), Failure> {
    let access = args.asked.access.open()?;
    let summary = args.asked.change(&access).withdraw().await?;
    print_summary(&summary, args.asked.json);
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
    print_summary(&leader.region_isolate(request).await?.summary, args.json);
    Ok(())
}
