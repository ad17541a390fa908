//! The flags of `meridian recover`.

use clap::Args;
use kms_node::backup::Location;
use kms_os::span::Span;
use kms_recovery::{
    directories::parse_host,
    request::{LostRegion, RecoveryRequest},
    restrictions::read_certificates,
};
use kms_types::Region;
use std::path::PathBuf;

use super::RestrictionArgs;
use crate::{kit::file::KitArgs, opener::OpenerArgs};

pub(crate) const EXAMPLES: &str = "Examples:
  meridian recover /backups --kit recovery.kit --rehearse     try it on this machine, and time it
  meridian recover /backups --kit recovery.kit --lost us-east-1 --output ./recovered
  meridian recover --kit recovery.kit --lost us-east-1 --disk ./us-east-1-node-3 --output ./recovered
  meridian recover /backups --kit recovery.kit --lost us-east-1 --output ./second-attempt \\
      --history NAME --carry-keys                             keep the keys of both histories
  meridian recover s3://backups/kms --kit recovery.kit --output ./recovered \\
      --lost us-east-1=10.5.0.11,10.5.0.12,10.5.0.13 --lost eu-west-1=10.6.0.11 --lost eu-central-1=10.7.0.11

It shows a plan, and changes nothing until you confirm it. It then writes a directory for each node,
waits for you to start them, and checks that they decrypt. If it is interrupted, run it again.";

#[derive(Debug, Args)]
pub(crate) struct RecoverArgs {
    /// Backup files or locations, in addition to those that the Regions were configured with. A
    /// rehearsal reads the configured ones only if none is named.
    #[arg(value_name = "FILE|DIR|S3")]
    pub(super) backups: Vec<Location>,
    #[command(flatten)]
    pub(super) kit: KitArgs,
    /// A Region that is lost for good, with its new hosts if it moves. May be repeated.
    #[arg(long, value_name = "REGION[=HOST,...]", value_parser = lost_region)]
    pub(super) lost: Vec<LostRegion>,
    /// The directory or configuration of a surviving, stopped node. It is only read. May be
    /// repeated.
    #[arg(long = "disk", value_name = "DIR")]
    pub(super) disks: Vec<PathBuf>,
    #[command(flatten)]
    pub(super) root_key: OpenerArgs,
    /// The cluster address of a running node that no source knows. May be repeated.
    #[arg(long = "peer", value_name = "HOST:PORT")]
    pub(super) peers: Vec<String>,
    /// Which history to continue, where the command lists several. One name also decides for the
    /// Regions that ran with it. May be repeated.
    #[arg(long = "history", value_name = "NAME")]
    pub(super) histories: Vec<String>,
    #[command(flatten)]
    carry: CarryArgs,
    #[command(flatten)]
    pub(super) restrictions: RestrictionArgs,
    /// A PEM file with the authority of clients' certificates [default: the one in the backups].
    #[arg(long, value_name = "FILE", value_parser = |path: &str| read_certificates(path.as_ref()))]
    client_ca: Option<String>,
    /// A name that client certificates may have. May be repeated [default: those in the backups].
    #[arg(long = "client-name", value_name = "NAME")]
    client_names: Vec<String>,
    /// Rebuild this lost Region although it has no backup or disk. May be repeated.
    #[arg(long, value_name = "REGION")]
    pub(super) without_backup: Vec<Region>,
    /// Let this running Region decide alone, if no majority of Regions is running.
    #[arg(long = "unsafe", value_name = "REGION")]
    pub(super) unsafe_in: Option<Region>,
    /// Recover keys as disabled, so that you can first repeat any revocations that are lost.
    #[arg(long)]
    pub(super) keys_disabled: bool,
    /// Where the recovered Regions write their backups [default: where they did before].
    #[arg(long, value_name = "DIR|S3")]
    pub(super) backup_to: Option<Location>,
    /// The URL of an S3-compatible store [default: the configured one].
    #[arg(long, value_name = "URL")]
    pub(super) s3_endpoint: Option<String>,
    /// The Region of the bucket [default: the configured one].
    #[arg(long, value_name = "REGION")]
    pub(super) s3_region: Option<String>,
    /// A new directory for the node and operator directories.
    #[arg(long, value_name = "DIR")]
    pub(super) output: Option<PathBuf>,
    /// The id of the plan, to confirm it [default: prompt for it].
    #[arg(long, value_name = "ID", requires = "output")]
    pub(super) confirm: Option<String>,
    /// Exit once the directories are written. Repeat the command later to finish and verify.
    #[arg(long, conflicts_with = "timeout")]
    pub(super) no_wait: bool,
    /// How long to wait for the nodes.
    #[arg(long, value_name = "SPAN", default_value = "1h")]
    pub(super) timeout: Span,
    /// Recover all Regions on loopback addresses, report the time, and delete the result. It never
    /// contacts the deployment's nodes, and writes no backups.
    #[arg(long, conflicts_with_all = ["lost", "peers", "unsafe_in", "backup_to", "confirm", "no_wait", "seal", "client_ca", "client_names"])]
    pub(super) rehearse: bool,
    /// Let a rehearsal pass although a backup is signed under an authority that the kit does not
    /// know. In a real recovery, you accept that by confirming the plan.
    #[arg(long, requires = "rehearse", conflicts_with = "lost")]
    accept_unknown_authority: bool,
    /// Print JSON.
    #[arg(long)]
    pub(super) json: bool,
}

#[derive(Debug, Args)]
#[command(group = clap::ArgGroup::new("carry").multiple(true).args(["carry_keys", "carry_key", "carry_denials", "carry_from", "drop_denials_of"]))]
pub(crate) struct CarryArgs {
    /// Also recover the keys and key materials that other histories made. Keys arrive disabled,
    /// with the default policy; materials of existing keys only decrypt.
    #[arg(long)]
    carry_keys: bool,
    /// Like --carry-keys, for one key. May be repeated.
    #[arg(long, value_name = "KEY_ID")]
    carry_key: Vec<kms_types::KeyId>,
    /// Apply other histories' key stops, disabled states, revoked grants and access keys, retired
    /// secrets and reported thefts. This is the default.
    #[arg(long, conflicts_with = "drop_denials_of")]
    carry_denials: bool,
    /// Leave the denials of this history behind, and those of the Regions that ran with it, as for
    /// a lab's copy. May be repeated.
    #[arg(long, value_name = "NAME")]
    drop_denials_of: Vec<String>,
    /// Carry only from this history and the Regions that ran with it [default: all others that show
    /// no sign of forgery]. May be repeated.
    #[arg(long, value_name = "NAME")]
    carry_from: Vec<String>,
}

impl CarryArgs {
    pub(crate) fn request(&self) -> RecoveryRequest {
        RecoveryRequest {
            carry_from: self.carry_from.clone(),
            carry_keys: self.carry_keys,
            carry_key: self.carry_key.clone(),
            drop_denials_of: self.drop_denials_of.clone(),
            ..RecoveryRequest::default()
        }
    }
}

impl RecoverArgs {
    pub(super) fn request(&self) -> RecoveryRequest {
        RecoveryRequest {
            backups: self.backups.clone(),
            lost: self.lost.clone(),
            disks: self.disks.clone(),
            peers: self.peers.clone(),
            histories: self.histories.clone(),
            without_backup: self.without_backup.clone(),
            keys_disabled: self.keys_disabled,
            backup_to: self.backup_to.clone(),
            s3_endpoint: self.s3_endpoint.clone(),
            s3_region: self.s3_region.clone(),
            output: self.output.clone(),
            confirm: self.confirm.clone(),
            rehearse: self.rehearse,
            accept_unknown_authority: self.accept_unknown_authority,
            client_ca: self.client_ca.clone(),
            client_names: self.client_names.clone(),
            ..self.restrictions.add_to(self.carry.request())
        }
    }
}

fn lost_region(text: &str) -> Result<LostRegion, String> {
    let (region, hosts) = text.split_once('=').unzip();
    let hosts = hosts.into_iter().flat_map(|hosts| hosts.split(','));
    Ok(LostRegion {
        region: region
            .unwrap_or(text)
            .parse()
            .map_err(|error| format!("{error}"))?,
        hosts: hosts.map(parse_host).collect::<Result<_, _>>()?,
    })
}
