//! `meridian root-key` and `meridian domain-key`: the keys that everything in a Region lies under
//! (docs/operate/root-keys.md).

mod share_directory;

use self::share_directory::ShareDirectory;
use clap::{Args, Subcommand};
use kms_admin::{
    AdminClient, AdminError, OperatorError, access::Access, admin_messages as messages,
};
use kms_crypto::{RecipientId, ShareCount};
use kms_node::keys::root_tokens;
use kms_os::{say, system::OsEntropy};
use kms_rootkey::{FileProvider, Opener, Recipients, RootKeyProvider};
use kms_types::Region;
use meridian_local::layout::{Cluster, DataDir};
use serde_json::json;
use std::{
    path::{Path, PathBuf},
    time::Duration,
};
use tokio::time::{Instant, sleep};

use crate::{
    failure::Failure,
    opener::{OpenerArgs, ask, read_passphrase, read_tokens, share_count},
    operate::{key_error::KeyError, region::print_change, target::Target},
};

/// Nodes look at their files every second.
const TAKEN_UP_WITHIN: Duration = Duration::from_secs(30);
/// Nodes read their key files once a second. After this time, the file was probably not copied.
const RELOADED_WITHIN: Duration = Duration::from_secs(5);
const PAUSE: Duration = Duration::from_millis(100);

/// Commands of `meridian root-key`.
#[derive(Debug, Subcommand)]
pub enum RootKeyCommand {
    /// Create a new root key for a Region. Earlier keys remain valid until `retire`.
    #[command(after_help = "Examples:
  meridian root-key rotate --in us-east-1       the whole rotation, in a local cluster
  meridian root-key rotate --file root.key      adds a key to the file; copy the file to every node, then run
  meridian root-key retire --file root.key --admin 10.1.0.11:9101 --ca ca.pem --cert operator.pem --key-file operator.key")]
    Rotate(RotateArgs),
    /// Retire a Region's earlier root keys, once every node has the newest in its file. Also
    /// enrolls a key from a file without any of the Region's keys, which nodes do not do by
    /// themselves.
    #[command(after_help = "Examples:
  meridian root-key retire --file root.key --admin 10.1.0.11:9101 --ca ca.pem --cert operator.pem --key-file operator.key")]
    Retire(RetireArgs),
    /// Encrypt a root key file with a passphrase, shares or PKCS#11 tokens. If you combine these
    /// methods, any one of them unlocks it.
    #[command(after_help = "Examples:
  meridian root-key seal --file root.key                             asks for the passphrase
  meridian root-key seal --file root.key --new-shares 3/5 --output ./shares
  meridian root-key seal --file root.key --new-tokens meridian.toml  for its [[root_key.token]] entries
Then copy the file to every node. A node must be unlocked after each start, unless it has `passphrase_file` or tokens under [root_key].")]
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
    /// The Region [default: that of --admin, or a local cluster's first].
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
    /// The root key file; it is replaced.
    #[arg(long, value_name = "FILE")]
    file: PathBuf,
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
    /// Print JSON.
    #[arg(long)]
    json: bool,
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
    /// A copy of the root key file that the Region's nodes have. No node is contacted [default: the
    /// file of a Region of a local cluster].
    #[arg(long, value_name = "FILE")]
    file: Option<PathBuf>,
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

/// Runs the command.
pub async fn run(command: &RootKeyCommand) -> Result<(), Failure> {
    match command {
        RootKeyCommand::Rotate(args) => match &args.file {
            Some(path) => {
                let file = args.opener.open(FileProvider::new(path))?;
                prepare(path, &file, args.region.json)
            }
            None => rotate(args).await,
        },
        RootKeyCommand::Seal(args) => seal(args).await,
        RootKeyCommand::Unlock(args) => unlock(args).await,
        RootKeyCommand::Retire(args) => retire(args).await,
    }
}

/// Runs the command.
pub async fn run_domain_key(command: &DomainKeyCommand) -> Result<(), Failure> {
    let DomainKeyCommand::Rotate(args) = command;
    let access = args.access.open()?;
    let add = async |leader: &mut AdminClient| {
        let request = messages::AddDomainKeyRequest {};
        Ok(leader.add_domain_key(request).await?)
    };
    let reply = access.command(args.region.as_ref(), add).await?;
    print_change(&reply, args.json);
    Ok(())
}

/// The newest root key of the file, a new one unless a rotation is under way.
fn next_key(file: &FileProvider) -> Result<RecipientId, Failure> {
    let keys = file.root_keys()?;
    match keys.iter().count() {
        1 => Ok(file.add(&mut OsEntropy)?),
        _ => Ok(keys.newest().recipient()),
    }
}

fn prepare(path: &Path, file: &FileProvider, as_json: bool) -> Result<(), Failure> {
    let is_under_way = file.root_keys()?.iter().count() > 1;
    let name = next_key(file)?;
    let path = path.display();
    if is_under_way {
        kms_os::say_err!(
            "No key was added: `{path}` has a rotation that `retire` has not finished."
        );
    }
    if as_json {
        say!(
            "{}",
            json!({ "root_key": name.to_string(), "file": path.to_string() })
        );
        return Ok(());
    }
    say!("`{path}` begins with root key {name}, followed by the earlier one.");
    say!(
        "Copy it over the root key file of every node of the Region, in any order: nodes reload it"
    );
    say!(
        "within a second, and may restart at any time. Keep a copy off the nodes. When all have it:"
    );
    say!("  meridian root-key retire --file {path} --admin ...");
    Ok(())
}

/// The nodes of a local cluster share one file on this machine, so that one command does it all.
async fn rotate(args: &RotateArgs) -> Result<(), Failure> {
    let RotateArgs {
        opener,
        region: args,
        ..
    } = args;
    let access = args.access.open()?;
    let dir = &DataDir::new(access.local().ok_or(Failure::NoRootKeyFile)?)?;
    let cluster = Cluster::open(dir)?;
    let region = match &args.region {
        Some(name) => cluster.region(name),
        None => cluster.regions.first(),
    };
    let region = &region.ok_or(OperatorError::NoRegion)?.name;
    let file = opener.open(FileProvider::new(dir.root_key(region)))?;
    check_related(&file, &leader_status(&access, Some(region)).await?)?;
    let keep = next_key(&file)?;
    let reply = retire_when_enrolled(&access, Some(region), keep, false).await?;
    drop_retired_keys(&access, Some(region), &file, keep).await?;
    print_change(&reply, args.json);
    Ok(())
}

async fn retire(args: &RetireArgs) -> Result<(), Failure> {
    let file = args.opener.open(FileProvider::new(&args.file))?;
    let keep = file.root_keys()?.newest().recipient();
    let access = args.region.access.open()?;
    let region = args.region.region.as_ref();
    let reply = match is_unrelated_on_all_nodes(&access, region, keep).await? {
        true => retire_when_enrolled(&access, region, keep, true).await?,
        false => retire_within(&access, region, keep, false, RELOADED_WITHIN).await?,
    };
    drop_retired_keys(&access, region, &file, keep).await?;
    print_change(&reply, args.region.json);
    if !args.region.json {
        say!(
            "`{}` now contains only that key. The earlier key no longer unlocks the nodes.",
            args.file.display()
        );
    }
    Ok(())
}

async fn seal(args: &SealArgs) -> Result<(), Failure> {
    let file = FileProvider::new(&args.file);
    let output = args.output.as_deref();
    let output = output.map(|path| ShareDirectory::check(path, &file));
    let output = output.transpose()?;
    let from_file = args.new_passphrase_file.as_deref().map(read_passphrase);
    let from_file = from_file.transpose()?;
    let file = match (args.opener.open(file.clone()), &from_file) {
        // An interrupted run may already have sealed it for the new passphrase.
        (Err(error), Some(new)) => {
            let opened = file.opened_by(&Opener::Passphrase(new.clone()));
            opened.map_err(|_| error)?
        }
        (opened, _) => opened?,
    };
    let passphrase = match (from_file, args.new_shares) {
        (Some(passphrase), _) => Some(passphrase),
        (None, Some(_)) => None,
        (None, None) if args.new_tokens.is_some() => None,
        (None, None) => {
            let typed = ask("New passphrase: ")?;
            if ask("Repeat it: ")? != typed {
                return Err(Failure::Mistyped);
            }
            Some(typed)
        }
    };
    let mut recipients = Recipients {
        passphrase,
        shares: args.new_shares,
        tokens: Vec::new(),
    };
    let tokens = args.new_tokens.as_deref().map(read_tokens).transpose()?;
    for token in tokens.iter().flatten() {
        kms_os::say_err!("Creating a key in token `{}`...", token.label);
        recipients
            .tokens
            .push(root_tokens::new_recipient(token).await?);
    }
    let mut written = Vec::new();
    file.seal(&recipients, &mut OsEntropy, |shares| {
        if let Some(output) = &output {
            written = output.write(shares)?;
        }
        Ok::<_, Failure>(())
    })?;
    output.iter().try_for_each(ShareDirectory::finish)?;
    let answer = json!({ "file": args.file, "shares": written });
    say::answer(args.json, &answer, || {
        say!(
            "`{}` is sealed: put it on every node of the Region.",
            args.file.display()
        );
        for (_, secret) in &recipients.tokens {
            say!(
                "Token `{}` unlocks it with its key `{}`.",
                secret.token,
                secret.key
            );
        }
        say!(
            "Older copies can unlock the Region until you run `meridian root-key rotate` and \
             `retire`."
        );
        if let (Some(count), Some(output)) = (args.new_shares, &args.output) {
            say!(
                "Give each person one of the {} shares in `{}`, and delete them here: any {} \
                 unlock it.",
                count.made,
                output.display(),
                count.needed
            );
        }
    });
    Ok(())
}

/// Each node has its own memory: all are told.
async fn unlock(args: &UnlockArgs) -> Result<(), Failure> {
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
    let access = args.region.access.open()?;
    let mut leader = access.leader(args.region.region.as_ref()).await?;
    let status = leader.status(messages::StatusRequest::default()).await?;
    let mut closed = Vec::new();
    for member in &status.members {
        let unlocked = async {
            let mut node = access.operator().connect(&member.cluster).await?;
            Ok::<_, Failure>(node.unlock_root_key(request.clone()).await?)
        };
        match unlocked.await {
            Ok(reply) => print_change(&reply, args.region.json),
            Err(error) => closed.push(format!("node {}: {}", member.node, error.explain())),
        }
    }
    match closed.is_empty() {
        true => Ok(()),
        false => Err(Failure::StillSealed(closed.join("\n"))),
    }
}

pub(super) async fn leader_status(
    access: &Access,
    region: Option<&Region>,
) -> Result<messages::NodeStatus, Failure> {
    let mut leader = access.leader(region).await?;
    Ok(leader.status(messages::StatusRequest::default()).await?)
}

/// Refuses a file that has none of the keys that open the Region.
pub(super) fn check_related(
    file: &FileProvider,
    status: &messages::NodeStatus,
) -> Result<(), Failure> {
    let keys = file.root_keys()?;
    let mut names = keys.iter().map(|key| key.recipient().to_string());
    if names.any(|name| status.root_keys.contains(&name)) {
        return Ok(());
    }
    let path = file.path().to_owned();
    let region = status.region.clone();
    Err(KeyError::UnrelatedFile { path, region }.into())
}

/// Returns `true` if `key` does not open the Region although it is the newest on every node. A
/// file that was copied to some nodes by mistake does not meet that.
async fn is_unrelated_on_all_nodes(
    access: &Access,
    region: Option<&Region>,
    key: RecipientId,
) -> Result<bool, Failure> {
    let status = leader_status(access, region).await?;
    let key = key.to_string();
    if status.root_keys.contains(&key) {
        return Ok(false);
    }
    for member in &status.members {
        if access
            .operator()
            .status(&member.cluster)
            .await?
            .own_root_key
            != key
        {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Retires the other keys, after waiting for the nodes to read their files and enroll `keep`.
pub(super) async fn retire_when_enrolled(
    access: &Access,
    region: Option<&Region>,
    keep: RecipientId,
    enroll: bool,
) -> Result<messages::ChangeReply, Failure> {
    retire_within(access, region, keep, enroll, TAKEN_UP_WITHIN).await
}

async fn retire_within(
    access: &Access,
    region: Option<&Region>,
    keep: RecipientId,
    enroll: bool,
    limit: Duration,
) -> Result<messages::ChangeReply, Failure> {
    let deadline = Instant::now() + limit;
    loop {
        match retire_others(access, region, keep, enroll).await {
            Err(error) if is_early(&error) && Instant::now() < deadline => sleep(PAUSE).await,
            done => return done,
        }
    }
}

/// Removes the earlier keys from the file, after checking that `keep` alone opens the Region.
pub(super) async fn drop_retired_keys(
    access: &Access,
    region: Option<&Region>,
    file: &FileProvider,
    keep: RecipientId,
) -> Result<(), Failure> {
    if leader_status(access, region).await?.root_keys != [keep.to_string()] {
        return Err(KeyError::Unverified("another root key still unlocks the Region").into());
    }
    Ok(file.keep_only(keep, &mut OsEntropy)?)
}

async fn retire_others(
    access: &Access,
    region: Option<&Region>,
    keep: RecipientId,
    enroll: bool,
) -> Result<messages::ChangeReply, Failure> {
    let request = messages::RetireRootKeysRequest {
        keep: keep.to_string(),
        enroll,
    };
    let retire =
        async |leader: &mut AdminClient| Ok(leader.retire_root_keys(request.clone()).await?);
    Ok(access.command(region, retire).await?)
}

/// A node has not looked at its file yet.
fn is_early(error: &Failure) -> bool {
    matches!(
        error,
        Failure::Operator(OperatorError::Refused(AdminError::Unavailable(_)))
    )
}
