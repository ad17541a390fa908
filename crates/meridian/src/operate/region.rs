//! `meridian region`: what Regions know of each other, which of them vote, and which are members of
//! keys.

mod accept_loss;
mod acknowledge;
mod change;
mod clock;
mod failback;
mod found;
mod health;
mod home_keys;
mod keys_left;
mod prepare;
mod promote;
mod readmit;
mod recovery_key;
mod registers;
mod rekey;
mod renew;
mod status;
pub(crate) mod summary;
mod upgrade;

pub use promote::{PromoteArgs, PromoteKeyArgs, promote_key};

use clap::{Args, Subcommand};
use kms_admin::{admin_messages::RegisterView, confirm::ConfirmArgs};
use kms_procedures::{eviction::Eviction, registers::is_member};
use kms_types::{KeyId, Region};

use crate::{
    failure::Failure,
    operate::{
        forecast::{After, print_outlook},
        print_report,
        target::Target,
    },
};

/// Of commands about any number of keys.
const WHY_IT_TAKES_LONG: &str =
    "Updating keys in batches. If this command is interrupted, run it again.";

/// Commands of `meridian region`.
#[derive(Debug, Subcommand)]
pub enum RegionCommand {
    /// Show each Region's leader, backups, replication lag and alarms.
    #[command(after_help = "Examples:
  meridian region status
  meridian region status --admin 10.0.0.1:9101 --ca ca.pem --cert operator.pem --key-file operator.key --json")]
    Status(status::StatusArgs),
    /// Create a new Region on its empty nodes.
    #[command(after_help = found::EXAMPLES)]
    Found(found::FoundArgs),
    /// Move the primary role for all keys of a lost Region, or for one key, to another Region.
    #[command(after_help = "Examples:
  meridian region promote --lost us-east-1 --to eu-west-1
  meridian region promote --lost us-east-1             to the first other data Region
  meridian region promote --key mrk-0123... --to eu-west-1
  meridian region promote --lost us-east-1 --unsafe    only if no majority of Regions is reachable")]
    Promote(PromoteArgs),
    /// Return the keys and the identity home that promotions took from a Region.
    #[command(after_help = failback::EXAMPLES)]
    Failback(failback::FailbackArgs),
    /// End the alarm about IAM changes that a promotion lost, and that you will not repeat.
    #[command(after_help = accept_loss::EXAMPLES)]
    AcceptIamLoss(accept_loss::AcceptLossArgs),
    /// End the alarms about past events, such as an unsafe promotion or a lost key.
    #[command(after_help = acknowledge::EXAMPLES)]
    Acknowledge(acknowledge::AcknowledgeArgs),
    /// Create the key that recovers access key secrets if the identity home is lost. Store it
    /// offline, not on a node.
    #[command(after_help = recovery_key::EXAMPLES)]
    RecoveryKey(recovery_key::RecoveryKeyArgs),
    /// Remove a Region's replicas of keys, so that rotations no longer wait for it.
    #[command(after_help = "Examples:
  meridian region evict us-east-1 --key mrk-0123... --in eu-west-1    (run in the key's primary Region)
  meridian region evict us-east-1 --in eu-west-1                      (from every key whose primary is eu-west-1)
  meridian region evict us-east-1 --in eu-west-1 --confirm us-east-1  (even if it is running; it loses the replicas)")]
    Evict(EvictArgs),
    /// Give an evicted Region the identity key again, so that IAM can fail over to it.
    #[command(after_help = readmit::EXAMPLES)]
    Readmit(readmit::ReadmitArgs),
    /// Generate the keys and identity of a new Region. Works offline.
    #[command(after_help = prepare::EXAMPLES)]
    Prepare(prepare::PrepareArgs),
    /// Add a prepared Region to the deployment, and write the invitation that its nodes need.
    #[command(visible_alias = "add", after_help = change::INVITE_EXAMPLES)]
    Invite(change::InviteArgs),
    /// Admit a lost Region as a new incarnation, before restoring it.
    #[command(after_help = renew::EXAMPLES)]
    Renew(renew::RenewArgs),
    /// Replace the signing key, root key and domain key of a Region after a theft, and list the
    /// keys whose material should be rotated.
    #[command(after_help = rekey::EXAMPLES)]
    Rekey(rekey::RekeyArgs),
    /// Announce a Region's new node addresses to all Regions.
    #[command(after_help = "Examples:
  meridian region link eu-west-1 --node 10.2.0.11:9101 --node 10.2.0.12:9101")]
    Link(change::LinkArgs),
    /// Remove a Region from the deployment, with its vote and its replicas.
    #[command(after_help = change::REMOVE_EXAMPLES)]
    Remove(change::RemoveArgs),
    /// Cancel a pending invitation, removal or address change. A committed change stays.
    #[command(after_help = change::WITHDRAW_EXAMPLES)]
    Withdraw(change::WithdrawArgs),
    /// Stop replication with a Region; cryptographic operations continue. With `--in`, that other
    /// Region also rejects the sessions that the isolated Region issued.
    #[command(after_help = "Examples:
  meridian region isolate eu-west-1                    eu-west-1 replicates with no other Region
  meridian region isolate eu-west-1 --in us-east-1     us-east-1 does not replicate with eu-west-1")]
    Isolate(change::IsolateArgs),
    /// Resume replication after `isolate`.
    #[command(after_help = "Examples:\n  meridian region return eu-west-1")]
    Return(change::IsolateArgs),
    /// Show the Region time that governs key deletion and rotation, or confirm a clock jump.
    #[command(after_help = clock::EXAMPLES)]
    Clock(clock::ClockArgs),
    /// Show which releases a Region's nodes run, and raise its feature level after an upgrade.
    #[command(after_help = upgrade::EXAMPLES)]
    Upgrade(upgrade::UpgradeArgs),
    /// Show or export a Region's consensus state for multi-Region keys.
    #[command(after_help = registers::EXAMPLES)]
    Registers(registers::RegistersArgs),
}

/// Flags of `region evict`.
#[derive(Debug, Args)]
pub struct EvictArgs {
    /// The Region to remove.
    region: Region,
    /// Evict from this key only [default: every key whose primary is the Region of --in].
    #[arg(long, value_name = "KEY_ID")]
    key: Option<KeyId>,
    /// The primary Region of the keys.
    #[arg(long = "in", value_name = "REGION")]
    primary: Option<Region>,
    #[command(flatten)]
    confirm: ConfirmArgs,
    #[command(flatten)]
    access: Target,
    /// Print JSON.
    #[arg(long)]
    json: bool,
}

/// Runs the command.
pub async fn run(command: &RegionCommand) -> Result<(), Failure> {
    match command {
        RegionCommand::Status(args) => status::status(args).await,
        RegionCommand::Found(args) => found::run(args).await,
        RegionCommand::Promote(args) => promote::promote(args).await,
        RegionCommand::Failback(args) => failback::run(args).await,
        RegionCommand::AcceptIamLoss(args) => accept_loss::run(args).await,
        RegionCommand::Acknowledge(args) => acknowledge::run(args).await,
        RegionCommand::RecoveryKey(args) => recovery_key::run(args).await,
        RegionCommand::Evict(args) => evict(args).await,
        RegionCommand::Readmit(args) => readmit::run(args).await,
        RegionCommand::Prepare(args) => prepare::run(args),
        RegionCommand::Invite(args) => change::invite(args).await,
        RegionCommand::Renew(args) => renew::run(args).await,
        RegionCommand::Rekey(args) => rekey::run(args).await,
        RegionCommand::Link(args) => change::link(args).await,
        RegionCommand::Remove(args) => change::remove(args).await,
        RegionCommand::Withdraw(args) => change::withdraw(args).await,
        RegionCommand::Isolate(args) => change::isolate(args, true).await,
        RegionCommand::Return(args) => change::isolate(args, false).await,
        RegionCommand::Clock(args) => clock::run(args).await,
        RegionCommand::Upgrade(args) => upgrade::run(args).await,
        RegionCommand::Registers(args) => registers::run(args).await,
    }
}

async fn evict(args: &EvictArgs) -> Result<(), Failure> {
    let access = args.access.open()?;
    let mut client = access.leader(args.primary.as_ref()).await?;
    let eviction = Eviction::prepare(&mut client, &args.region, args.key, &args.confirm).await?;
    let what = format!("Keys that still have {} as a member", args.region);
    let is_left = |register: &RegisterView| {
        is_member(register, &args.region)
            && args.key.is_none_or(|key| key.to_string() == register.key)
    };
    let work = eviction.execute(client.clone());
    let report = keys_left::with_keys_left(client, work, &what, is_left).await?;
    let result = print_report(report, args.json);
    // Scripts repeat an eviction from one key many times.
    if args.key.is_none() {
        print_outlook(access, After::OtherChange).await;
    }
    result
}
