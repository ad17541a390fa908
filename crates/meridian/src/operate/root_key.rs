//! `meridian root-key` and `meridian domain-key`: the keys that everything in a Region lies under
//! (docs/operate/root-keys.md).

mod rotate;
mod seal;

use clap::{Args, Subcommand};
use kms_admin::{access::Access, admin_messages as messages, node_file::Role};
use kms_crypto::ShareCount;
use kms_os::say;
use kms_procedures::{
    ChangeReport, Remainder,
    delivery::{
        keys::{KeyChange, KeyDelivery},
        saved::SavedSecrets,
    },
    kit::Kit,
    root_key::{self, retire::RetirementReport},
};
use kms_rootkey::{FileProvider, Opener};
use kms_types::Region;
use serde_json::json;
use std::path::PathBuf;

use crate::{
    failure::Failure,
    kit::file::DeliveryArgs,
    opener::{OpenerArgs, share_count},
    operate::{print_summary, target::Target},
};

/// Commands of `meridian root-key`.
#[derive(Debug, Subcommand)]
pub enum RootKeyCommand {
    /// Replace a Region's root key. With --file, earlier keys remain valid until `retire`.
    #[command(after_help = "Examples:
  meridian root-key rotate --in us-east-1 --kit recovery.kit
  meridian root-key rotate --in us-east-1       in a local cluster
  meridian root-key rotate --file root.key      adds a key to the file; copy the file to every node, then run
  meridian root-key retire --file root.key --admin 10.1.0.11:9101 --ca ca.pem --cert operator.pem --key-file operator.key")]
    Rotate(RotateArgs),
    /// Retire a Region's earlier root keys, once every node has the newest in its file. Also
    /// enrolls a key from a file without any of the Region's keys, which nodes do not do by
    /// themselves. Fails if there is nothing to retire.
    #[command(after_help = "Examples:
  meridian root-key retire --file root.key --admin 10.1.0.11:9101 --ca ca.pem --cert operator.pem --key-file operator.key")]
    Retire(RetireArgs),
    /// Give a Region a root key that is encrypted with a passphrase, shares or PKCS#11 tokens. If
    /// you combine these methods, any one of them unlocks it.
    #[command(after_help = "Examples:
  meridian root-key seal --in us-east-1 --kit recovery.kit           asks for the passphrase
  meridian root-key seal --in us-east-1 --kit recovery.kit --new-shares 3/5 --output ./shares
  meridian root-key seal --in us-east-1 --kit recovery.kit --new-tokens meridian.toml
  meridian root-key seal --file root.key                             only seals that file, which you copy to every node
A node must be unlocked after each start, unless it has `passphrase_file` or tokens under [root_key].")]
    Seal(SealArgs),
    /// Unlock the sealed root key on a Region's locked nodes.
    #[command(after_help = "Examples:
  meridian root-key unlock --in us-east-1                                   asks for the passphrase
  meridian root-key unlock --share ann.share --share bob.share --share eve.share --admin 10.1.0.11:9101 ...")]
    Unlock(UnlockArgs),
}

/// Commands of `meridian domain-key`.
#[derive(Debug, Subcommand)]
pub enum DomainKeyCommand {
    /// Create a new domain key, and rewrap existing key material while the Region keeps serving.
    #[command(after_help = "Examples:
  meridian domain-key rotate --in us-east-1
  meridian region status                        how many materials are still to be rewrapped")]
    Rotate(RegionArgs),
}

/// Which Region, and how it is reached.
#[derive(Debug, Args)]
pub struct RegionArgs {
    /// The Region. Changing or unlocking its keys needs it if a deployment has several data Regions
    /// [default: that of --admin, or the first].
    #[arg(long = "in", value_name = "REGION")]
    region: Option<Region>,
    #[command(flatten)]
    access: Target,
    /// Print JSON.
    #[arg(long)]
    json: bool,
}

/// Flags of `root-key seal`.
#[derive(Debug, Args)]
pub struct SealArgs {
    /// A root key file to seal in place, instead of --kit.
    #[arg(long, value_name = "FILE", required_unless_present = "kit", conflicts_with_all = ["kit", "region"])]
    file: Option<PathBuf>,
    #[command(flatten)]
    kit: DeliveryArgs,
    /// A file with the new passphrase [default: prompt for it, unless there are shares or tokens].
    #[arg(long, value_name = "FILE")]
    new_passphrase_file: Option<PathBuf>,
    /// The number of shares needed to unlock it, and the total number, such as 3/5.
    #[arg(long, value_name = "M/N", value_parser = share_count, requires = "output")]
    new_shares: Option<ShareCount>,
    /// A node's configuration, or any file with [[root_key.token]] entries. Each token gets a new
    /// key; two are needed, or one beside a passphrase or shares.
    #[arg(long, value_name = "FILE")]
    new_tokens: Option<PathBuf>,
    /// Where to write the shares, one file for each person. Must be new or empty.
    #[arg(long, value_name = "DIR")]
    output: Option<PathBuf>,
    #[command(flatten)]
    opener: OpenerArgs,
    #[command(flatten)]
    region: RegionArgs,
}

/// Flags of `root-key unlock`.
#[derive(Debug, Args)]
pub struct UnlockArgs {
    #[command(flatten)]
    opener: OpenerArgs,
    #[command(flatten)]
    region: RegionArgs,
}

/// Flags of `root-key rotate`.
#[derive(Debug, Args)]
pub struct RotateArgs {
    /// A copy of the root key file that the Region's nodes have. With operator access, the Region
    /// is asked which keys are retired. Offline, a file with several keys stays unchanged
    /// [default: the file of a Region of a local cluster].
    #[arg(long, value_name = "FILE", conflicts_with = "kit")]
    file: Option<PathBuf>,
    #[command(flatten)]
    kit: DeliveryArgs,
    #[command(flatten)]
    opener: OpenerArgs,
    #[command(flatten)]
    region: RegionArgs,
}

/// Flags of `root-key retire`.
#[derive(Debug, Args)]
pub struct RetireArgs {
    /// Your copy of the root key file. Its newest key is the one that stays valid, so that you have
    /// a copy off the nodes.
    #[arg(long, value_name = "FILE")]
    file: PathBuf,
    #[command(flatten)]
    opener: OpenerArgs,
    #[command(flatten)]
    region: RegionArgs,
}

impl RegionArgs {
    fn open_for_change(&self) -> Result<Access, Failure> {
        let access = self.access.open()?;
        access.check_names_one(self.region.as_ref(), |role| role == Role::Data)?;
        Ok(access)
    }
}

/// Runs the command.
pub async fn run(command: &RootKeyCommand) -> Result<(), Failure> {
    match command {
        RootKeyCommand::Rotate(args) => rotate::run(args).await,
        RootKeyCommand::Seal(args) => seal::run(args).await,
        RootKeyCommand::Unlock(args) => unlock(args).await,
        RootKeyCommand::Retire(args) => retire(args).await,
    }
}

/// Runs the command.
pub async fn run_domain_key(command: &DomainKeyCommand) -> Result<(), Failure> {
    let DomainKeyCommand::Rotate(args) = command;
    let access = args.open_for_change()?;
    let summary = root_key::rotate_domain_key(&access, args.region.as_ref()).await?;
    print_summary(&summary, args.json);
    Ok(())
}

async fn retire(args: &RetireArgs) -> Result<(), Failure> {
    let file = args.opener.open(FileProvider::new(&args.file))?;
    let access = args.region.access.open()?;
    let show = |RetirementReport { summary, retired }| {
        let answer = json!({ "summary": summary, "retired": retired });
        say::answer(args.region.json, &answer, || {
            say!("{summary}");
            say!("`{}` now contains only that key.", args.file.display());
            for key in &retired {
                say!("Retired root key {key}: it no longer unlocks the nodes.");
            }
        });
    };
    Ok(root_key::retire::retire(&access, args.region.region.as_ref(), &file, show).await?)
}

/// Replaces the root key on the running nodes.
async fn deliver(
    args: &RegionArgs,
    kit: &Kit,
    change: KeyChange<'_>,
) -> Result<ChangeReport, Failure> {
    let access = &args.open_for_change()?;
    let job = KeyDelivery {
        access,
        region: args.region.as_ref(),
        kit,
        saved: &SavedSecrets::of(access, kit)?,
        change,
    };
    Ok(job.run().await?)
}

async fn unlock(args: &UnlockArgs) -> Result<(), Failure> {
    let access = args.region.open_for_change()?;
    let request = match args.opener.opener()? {
        Opener::Passphrase(passphrase) => messages::UnlockRootKeyRequest {
            passphrase: Some(passphrase.as_str().to_owned()),
            shares: Vec::new(),
        },
        Opener::Token(_) => return Err(Failure::TokensOfNodes),
        Opener::Shares(shares) => messages::UnlockRootKeyRequest {
            passphrase: None,
            shares: shares
                .iter()
                .map(|share| share.to_text().as_str().to_owned())
                .collect(),
        },
    };
    let report = root_key::unlock(&access, args.region.region.as_ref(), &request).await?;
    for summary in &report.steps {
        print_summary(summary, args.region.json);
    }
    Ok(Remainder::conclude(&report.remainders)?)
}
