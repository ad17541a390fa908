//! `meridian root-key` and `meridian domain-key`: the keys that everything in a Region lies under
//! (docs/operate/root-keys.md).

mod rotate;

use clap::{Args, Subcommand};
use kms_admin::admin_messages as messages;
use kms_crypto::ShareCount;
use kms_node::keys::root_tokens;
use kms_os::say;
use kms_procedures::{
    Remainder,
    root_key::{self, ShareDirectory, retire::RetirementReport},
};
use kms_rootkey::{FileProvider, Opener, Recipients};
use kms_types::Region;
use serde_json::json;
use std::path::PathBuf;

use crate::{
    failure::Failure,
    opener::{OpenerArgs, ask, read_passphrase, read_tokens, share_count},
    operate::{print_summary, target::Target},
};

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
    /// themselves. Fails if there is nothing to retire.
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
    /// A copy of the root key file that the Region's nodes have. With operator access, the Region
    /// is asked which keys are retired. Offline, a file with several keys stays unchanged
    /// [default: the file of a Region of a local cluster].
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
        RootKeyCommand::Rotate(args) => rotate::run(args).await,
        RootKeyCommand::Seal(args) => seal(args).await,
        RootKeyCommand::Unlock(args) => unlock(args).await,
        RootKeyCommand::Retire(args) => retire(args).await,
    }
}

/// Runs the command.
pub async fn run_domain_key(command: &DomainKeyCommand) -> Result<(), Failure> {
    let DomainKeyCommand::Rotate(args) = command;
    let access = args.access.open()?;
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
    let written = root_key::seal(&file, &recipients, output.as_ref())?;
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
    let report = root_key::unlock(&access, args.region.region.as_ref(), &request).await?;
    for summary in &report.steps {
        print_summary(summary, args.region.json);
    }
    Ok(Remainder::conclude(&report.remainders)?)
}
