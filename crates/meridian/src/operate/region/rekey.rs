//! `meridian region rekey`: after the theft of a machine, the keys of its Region are replaced, and
//! the operator is told what the thief could open (docs/operate/root-keys.md).
//!
//! Every step can be repeated, so an interrupted command continues when it is run again.

pub(super) mod key_files;

use self::key_files::{KeyFiles, KeySwitch, NewKeys, RekeyReason};
use clap::Args;
use kms_admin::{
    AdminClient, AdminError, OperatorError,
    access::Access,
    admin_messages::{self as messages, cost_request::Command},
    confirm::ConfirmArgs,
};
use kms_failover::risk::secrets::SecretKind;
use kms_os::say;
use kms_rootkey::FileProvider;
use kms_types::Region;
use meridian_local::layout::DataDir;
use serde_json::json;
use std::{
    path::{Path, PathBuf},
    time::Duration,
};
use tokio::time::{Instant, sleep};

use crate::{
    failure::Failure,
    opener::OpenerArgs,
    operate::{
        key_error::KeyError,
        root_key::{
            leader_status,
            retire::{drop_retired_keys, retire_when_enrolled},
        },
        secrets::{Exposures, Theft},
        target::Target,
    },
};

pub(super) const EXAMPLES: &str = "Examples:
  meridian region rekey us-east-1                          a Region of a local cluster
  meridian node remove 2 --in us-east-1 ...                in a deployment, remove the stolen node first
  meridian region rekey us-east-1 --files ./us-east-1 ...  makes keys in your copies, and says where to put them
  meridian region rekey us-east-1 --files ./us-east-1 ...  again, once the files are on the nodes
  meridian region rekey us-east-1 --list ...               the keys whose material is still to be rotated";

/// Nodes look at their files every second.
const TAKEN_UP_WITHIN: Duration = Duration::from_secs(15);
const PAUSE: Duration = Duration::from_millis(100);
/// Keys that are printed for a person; JSON has all.
const SHOWN: usize = 20;

/// Flags of `region rekey`.
#[derive(Debug, Args)]
pub struct RekeyArgs {
    /// The Region.
    region: Region,
    /// A directory with your copies of the Region's `root.key` and `signing.key` [default: those of
    /// a local cluster].
    #[arg(long, value_name = "DIR")]
    files: Option<PathBuf>,
    /// Only list the keys whose material is still to be rotated.
    #[arg(long)]
    list: bool,
    /// Report a theft: an alarm stays until each exposed secret is replaced or acknowledged.
    #[arg(long, conflicts_with = "list")]
    stolen: bool,
    #[command(flatten)]
    opener: OpenerArgs,
    #[command(flatten)]
    confirm: ConfirmArgs,
    #[command(flatten)]
    access: Target,
    /// Print JSON.
    #[arg(long)]
    json: bool,
}

/// Runs the command.
pub(super) async fn run(args: &RekeyArgs) -> Result<(), Failure> {
    let access = args.access.open()?;
    let mut done = Vec::new();
    let secrets = match args.list {
        true => None,
        false => Some(replace_keys(args, &access, &mut done).await?),
    };
    let mut leader = access.leader(Some(&args.region)).await?;
    let exposed = keys_to_rotate(&mut leader).await?;
    match args.json {
        true => {
            let keys = exposed.iter();
            let keys: Vec<_> = keys
                .map(|key| json!({ "arn": key.arn, "what": key.what }))
                .collect();
            let secrets = secrets.map(|it| it.as_json());
            say!(
                "{}",
                json!({ "done": done, "to_rotate": keys, "secrets": secrets })
            );
        }
        false => {
            done.iter().for_each(|line| say!("{line}."));
            print_exposed(&exposed);
            secrets.iter().for_each(Exposures::print);
        }
    }
    Ok(())
}

async fn replace_keys(
    args: &RekeyArgs,
    access: &Access,
    done: &mut Vec<String>,
) -> Result<Exposures, Failure> {
    let region = Some(&args.region);
    let leader = access.leader(region).await;
    if leader.is_err() && args.stolen {
        Theft::report_node(access, &args.region).await?;
    }
    let mut leader = leader?;
    let status = leader.status(messages::StatusRequest::default()).await?;
    let mut request = messages::RegionRekeyRequest {
        region: args.region.to_string(),
        ..messages::RegionRekeyRequest::default()
    };
    let command = Command::RegionRekey(request.clone());
    request.confirmation = args.confirm.of_command(&mut leader, command).await?;
    let files = find_files(args, access, &status)?;
    let reason = match args.stolen {
        false => RekeyReason::Routine,
        true if Exposures::recorded(access)
            .await
            .lists(SecretKind::SigningKey, &args.region) =>
        {
            RekeyReason::ReportedTheft
        }
        true => RekeyReason::NewTheft,
    };
    let next = files.add_new_keys(&status, reason)?;
    let theft = Theft::of_node(&args.region, &status);
    if args.stolen {
        // Both kinds are recognized by the signing key in use, which may be the new one already.
        let replaced: &[_] = match status.known_signing_key == next.signing_key {
            true => &[SecretKind::SigningKey, SecretKind::RootKey],
            false => &[],
        };
        theft.report(access, replaced).await;
    }
    until_taken_up(access, &status, &next, args.files.as_deref()).await?;
    request.stolen_credentials_replaced =
        Exposures::recorded(access).await.are_credentials_replaced();
    files.record_switch(Some(KeySwitch::new(&next.signing_key, &status)))?;
    // The signing key goes first: the node checks what was confirmed before anything is lost.
    request.verifying_key = next.signing_key.clone();
    let rekey = async |leader: &mut AdminClient| Ok(leader.region_rekey(request.clone()).await?);
    let reply = access.command(region, rekey).await;
    if let Err(OperatorError::Refused(AdminError::Invalid(_) | AdminError::Refused(_))) = reply
        && status.known_signing_key != next.signing_key
    {
        files.record_switch(None)?;
    }
    done.push(reply?.summary);
    if let (Some(keep), Some(file)) = (next.root_key, &files.root_key) {
        done.push(
            retire_when_enrolled(access, region, keep, false)
                .await?
                .summary,
        );
        let add = async |leader: &mut AdminClient| {
            let request = messages::AddDomainKeyRequest {};
            Ok(leader.add_domain_key(request).await?)
        };
        done.push(access.command(region, add).await?.summary);
        drop_retired_keys(access, region, file, keep).await?;
    }
    let after = leader_status(access, region).await?;
    verify(&status, &after, &next)?;
    if next.predate_theft {
        kms_os::say_err!(
            "warning: this rekey began before the theft was reported, so its keys stay listed as \
             exposed. Run another, or acknowledge them if no stolen node had them."
        );
        Theft::of_node(&args.region, &after)
            .report(access, &[])
            .await;
    }
    files.finish()?;
    Ok(theft.remaining(access, args.stolen).await)
}

fn find_files(
    args: &RekeyArgs,
    access: &Access,
    status: &messages::NodeStatus,
) -> Result<KeyFiles, Failure> {
    let (root_key, signing_key) =
        match (&args.files, &access.local().map(DataDir::new).transpose()?) {
            (Some(dir), _) => (dir.join("root.key"), dir.join("signing.key")),
            (None, Some(dir)) => (dir.root_key(&args.region), dir.signing_key(&args.region)),
            (None, None) => return Err(Failure::NoKeyFiles),
        };
    let holds_material = !status.root_keys.is_empty();
    let root_key = match holds_material {
        true => Some(args.opener.open(FileProvider::new(root_key))?),
        false => None,
    };
    Ok(KeyFiles {
        root_key,
        signing_key,
    })
}

/// Checks the signing key and the domain key; `drop_retired_keys` has checked the root key.
fn verify(
    before: &messages::NodeStatus,
    after: &messages::NodeStatus,
    next: &NewKeys,
) -> Result<(), KeyError> {
    if after.known_signing_key != next.signing_key {
        return Err(KeyError::Unverified("the Region uses another signing key"));
    }
    let domain_key = |status: &messages::NodeStatus| status.domain_keys.last().map(|it| it.version);
    if next.root_key.is_some() && domain_key(after) <= domain_key(before) {
        return Err(KeyError::Unverified("the Region has no new domain key"));
    }
    Ok(())
}

/// Nothing is replaced before every node has what comes next: one without it would be shut out.
async fn until_taken_up(
    access: &Access,
    status: &messages::NodeStatus,
    next: &NewKeys,
    copies: Option<&Path>,
) -> Result<(), Failure> {
    let deadline = Instant::now() + TAKEN_UP_WITHIN;
    loop {
        let mut late = Vec::new();
        for member in &status.members {
            let has_all = match access.operator().status(&member.cluster).await {
                Ok(node) => {
                    node.signing_keys.contains(&next.signing_key)
                        && next
                            .root_key
                            .is_none_or(|key| key.to_string() == node.own_root_key)
                }
                Err(_) => false,
            };
            if !has_all {
                late.push(member.node.to_string());
            }
        }
        match late.is_empty() {
            true => return Ok(()),
            // Somebody has to bring the files there first.
            false if copies.is_some() || Instant::now() >= deadline => {
                return Err(Failure::KeysNotOnNodes {
                    nodes: late.join(", "),
                });
            }
            false => sleep(PAUSE).await,
        }
    }
}

async fn keys_to_rotate(leader: &mut AdminClient) -> Result<Vec<messages::KeyToRotate>, Failure> {
    let mut keys = Vec::new();
    let mut after = String::new();
    loop {
        let request = messages::KeysToRotateRequest { after };
        let page = leader.keys_to_rotate(request).await?;
        keys.extend(page.keys);
        after = page.next;
        if after.is_empty() {
            return Ok(keys);
        }
    }
}

fn print_exposed(keys: &[messages::KeyToRotate]) {
    if keys.is_empty() {
        return say!("No key still encrypts with material from before the rekey.");
    }
    say!(
        "Anyone with the disk and the root key could read the material of {} keys. Rotate them",
        keys.len()
    );
    say!("to protect new data, and re-encrypt the existing data:");
    for key in keys.iter().take(SHOWN) {
        say!("  {}  {}", key.arn, key.what);
    }
    if keys.len() > SHOWN {
        say!(
            "  and {} more: --list --json has them all",
            keys.len() - SHOWN
        );
    }
}
