//! `meridian backup`: keys of recipients, backups of a Region that runs, and what is in them
//! (docs/operate/backup.md).

mod create;
mod describe;
mod received;

use clap::{Args, Subcommand};
use kms_crypto::RecoveryKey;
use kms_node::backup::{Archive, BackupName, BucketOptions, Catalog, Location, SealedBackup};
use kms_os::{
    error::io_error,
    file::{read_secret, read_text_file, replace_private, write_private},
    say,
    system::OsEntropy,
    verdict::Checks,
};
use kms_recovery::{aws, backup::Selection, select};
use kms_types::{Entropy, Region};
use meridian_local::layout::DataDir;
use serde_json::{Value, json};
use std::{
    collections::BTreeSet,
    path::{Path, PathBuf},
};
use zeroize::Zeroizing;

use crate::{failure::Failure, kit::file::KitOpenerArgs};

pub use create::CreateArgs;
pub(crate) use describe::{describe, left_out, text};

/// Commands of `meridian backup`.
#[derive(Debug, Subcommand)]
pub enum BackupCommand {
    /// Create the key pair for backups. Keep two offline copies of the private key, and none on a
    /// node.
    #[command(after_help = "Examples:
  meridian backup key backup.key         writes backup.key and the public key backup.key.pub
To reuse a key from `meridian region recovery-key`, name its file: only the public key is written.")]
    Key(KeyArgs),
    /// Create a full backup of a running Region.
    #[command(after_help = "Examples:
  meridian backup create --in us-east-1 --recipient backup.key.pub --output /backups --keep 48
  meridian backup create --in us-east-1 --recipient backup.key.pub --output s3://backups/kms
  meridian backup create --operator deployment/operator --output /backups
  meridian backup create --recipient backup.key.pub --recipient second.key.pub --output us-east-1.backup
Any one recipient can decrypt it. For scheduled backups, add [backup] to the nodes' configuration.")]
    Create(CreateArgs),
    /// Show a backup's header without verifying it, or list the backups in a location.
    #[command(after_help = "Examples:
  meridian backup show us-east-1.backup
  meridian backup show /backups
  meridian backup show s3://backups/kms")]
    Show(ShowArgs),
    /// Decrypt and check a backup, its incremental changes and all key material.
    #[command(after_help = "Examples:
  meridian backup verify us-east-1.backup --key backup.key --ca ca.pem
  meridian backup verify /backups --in us-east-1 --key backup.key      the newest one there
  meridian backup verify s3://backups/kms --kit recovery.kit
It chooses the state that `meridian restore` would choose.")]
    Verify(VerifyArgs),
}

/// Flags of `backup key`.
#[derive(Debug, Args)]
pub struct KeyArgs {
    /// The private key file. It is created if it does not exist.
    #[arg(value_name = "FILE")]
    file: PathBuf,
    /// Print JSON.
    #[arg(long)]
    json: bool,
}

/// Flags of `backup show`.
#[derive(Debug, Args)]
pub struct ShowArgs {
    /// A backup file, a directory or `s3://BUCKET/PREFIX`.
    #[arg(value_name = "FILE|DIR|S3")]
    file: Location,
    /// Print JSON.
    #[arg(long)]
    json: bool,
}

/// Flags of `backup verify`.
#[derive(Debug, Args)]
pub struct VerifyArgs {
    /// Backup files or locations. The newest state among them is verified.
    #[arg(value_name = "FILE|DIR|S3", required = true)]
    files: Vec<Location>,
    /// Which history to verify, if there are several. The command lists them.
    #[arg(long, value_name = "NAME")]
    history: Option<String>,
    /// The Region, if the location has backups of several.
    #[arg(long = "in", value_name = "REGION")]
    region: Option<Region>,
    /// The private key of one of the backup's recipients.
    #[arg(long, value_name = "FILE", required_unless_present = "kit")]
    key: Option<PathBuf>,
    /// The recovery kit, instead of --key.
    #[arg(long, value_name = "FILE", conflicts_with = "key")]
    kit: Option<PathBuf>,
    #[command(flatten)]
    kit_opener: KitOpenerArgs,
    /// With --key, the certificate of the deployment's authority [default: ca.pem beside the key,
    /// or that of MERIDIAN_OPERATOR or MERIDIAN_DATA_DIR].
    #[arg(long, value_name = "FILE", conflicts_with = "kit")]
    ca: Option<PathBuf>,
    /// Pass although the backup may be forged, because no known authority vouches for its signer.
    #[arg(long)]
    accept_unknown_authority: bool,
    /// Print JSON.
    #[arg(long)]
    json: bool,
}

/// Runs the command.
pub async fn run(command: &BackupCommand) -> Result<(), Failure> {
    match command {
        BackupCommand::Key(args) => key(args),
        BackupCommand::Create(args) => create::run(args).await,
        BackupCommand::Show(args) => show(args).await,
        BackupCommand::Verify(args) => verify(args).await,
    }
}

fn key(args: &KeyArgs) -> Result<(), Failure> {
    let is_new = !args.file.exists();
    if is_new {
        let entropy: &mut dyn Entropy = &mut OsEntropy;
        let seed = Zeroizing::new(entropy.array::<32>());
        let text = Zeroizing::new(hex::encode(seed.as_slice()));
        write_private(&args.file, text.as_bytes())?;
    }
    let key = read_key(&args.file)?;
    let id = key.public().id();
    let public = args.file.with_added_extension("pub");
    replace_private(&public, hex::encode(key.public().bytes()).as_bytes())?;
    match args.json {
        true => say!(
            "{}",
            json!({ "recipient": id.to_string(), "key": args.file, "public": public })
        ),
        false => say!(
            "recipient {id}: keep `{}` offline. If it is a local cluster's own key, leave it in \
             place and keep a copy.{}\nTo schedule backups of a deployment, copy `{}` to each \
             node, add this to its configuration, and restart the nodes one at a time:\n\
             [backup]\nto = \"/backups\"\nrecipients = [\"{}\"]\nTo allow only `backup create`, \
             add this line at the top instead:\nbackup_recipients = [\"{id}\"]",
            args.file.display(),
            match is_new {
                true => " This key is new, and opens no earlier backup.",
                false => "",
            },
            public.display(),
            public.file_name().unwrap_or_default().display(),
        ),
    }
    Ok(())
}

async fn show(args: &ShowArgs) -> Result<(), Failure> {
    let (place, name) = args.file.clone().of_backup();
    let archive = aws::open(place)?;
    let Some(name) = name else {
        return list(&archive, args.json).await;
    };
    let input = archive.read(&name).await?;
    let read = move || Ok::<_, Failure>(SealedBackup::read(input)?.header().about.clone());
    let about = tokio::task::spawn_blocking(read).await;
    let about = about.map_err(|error| Failure::Server(error.into()))??;
    match args.json {
        true => say!("{}", describe(&about)),
        false => say!("{}; {}", text(&about), describe::writer(&about)),
    }
    Ok(())
}

async fn list(archive: &Archive, as_json: bool) -> Result<(), Failure> {
    let mut catalog = Catalog::new(archive.clone());
    let is_named = |name: &str| name.parse::<BackupName>().is_ok();
    catalog
        .refresh(|name| is_named(name) || name.ends_with(".backup"))
        .await?;
    let mut files: Vec<_> = catalog.files().collect();
    files.sort_by_key(|file| file.parsed_name());
    let is_partial = files.iter().any(|file| file.header.is_err());
    let checks = Checks::default().skip_if(is_partial, "some files could not be read");
    if as_json {
        let backups = files.iter().map(|file| {
            let header = file.header.as_ref();
            json!({
                "name": file.name,
                "bytes": file.bytes,
                "about": header.ok().map(|header| describe(&header.about)),
                "error": header.err().map(ToString::to_string),
            })
        });
        say!("{}", backups.collect::<Value>());
        return Ok(checks.conclude()?);
    }
    for file in files {
        let content = match &file.header {
            Ok(header) => describe::origin(&header.about),
            Err(why) => format!("cannot be read: {why}"),
        };
        let name = file.name.escape_debug();
        let size = file.bytes.div_ceil(1024);
        say!("{name}  {size} KiB  {content}");
    }
    Ok(checks.conclude()?)
}

async fn verify(args: &VerifyArgs) -> Result<(), Failure> {
    let sources = select::sources(&args.files, &BucketOptions::default())?;
    let place = sources.iter().find(|source| source.name.is_none());
    let region = match (&args.region, place) {
        (None, Some(place)) => Some(only_region(&place.archive).await?),
        (region, _) => region.clone(),
    };
    let mut keys = Vec::new();
    let mut authorities = String::new();
    let kit = args
        .kit
        .as_ref()
        .map(|path| args.kit_opener.open(path))
        .transpose()?;
    if let Some(kit) = &kit {
        keys = kit.backup_keys()?;
        authorities = kit.backup_authorities();
    }
    if let Some(path) = &args.key {
        keys.push(read_key(path)?.into());
        if let Some(ca) = args.ca.clone().or_else(|| default_authority(path)) {
            authorities = read_text_file(&ca)
                .map_err(io_error("read", &ca))?
                .to_string();
        }
    }
    let has_authority = !authorities.is_empty();
    let selection = Selection {
        sources,
        region,
        history: args.history.clone(),
        authorities,
    };
    let backup = select::newest(selection, &keys).await?;
    let own = kit.as_ref().and_then(|kit| kit.deployment);
    let found = backup.about().deployment;
    if let Some(own) = own.filter(|own| *own != found) {
        return Err(Failure::Description(format!(
            "the backup is of deployment {found}, and the kit of {own}, so `recover` cannot use \
             it. Pass that deployment's kit, or check the backup alone with --key"
        )));
    }
    let replaced = kit
        .as_ref()
        .and_then(|kit| select::replaced_authority(&backup, kit));
    let doubt = backup.doubt.or(replaced);
    let weakness = match backup.authenticity.signer() {
        Some(_) if !has_authority => Some("is signed; pass --ca or --kit to check by whom"),
        _ => backup.authenticity.weakness().or(doubt),
    };
    let signature = weakness.unwrap_or(match kit {
        Some(_) => "is signed by a node of the kit's authority",
        None => "is signed by a node of the deployment's authority",
    });
    let materials = backup.open_materials()?;
    match args.json {
        true => say!(
            "{}",
            json!({ "about": describe(backup.about()), "materials": materials,
                "left_out": left_out(&backup), "authenticity": backup.authenticity.as_str(),
                "doubt": doubt })
        ),
        false => say!(
            "{}\nintact and complete; all {materials} key materials decrypt\nit {signature}",
            text(backup.about())
        ),
    }
    if has_authority && !args.accept_unknown_authority {
        select::check_authority(&backup)?;
    }
    if backup.left_out().is_empty() {
        let checks = Checks::default().skip_if(
            weakness.is_some() && !args.accept_unknown_authority,
            format!(
                "the backup may be forged: it {signature}. If you trust it, pass \
                 --accept-unknown-authority"
            ),
        );
        return Ok(checks.conclude()?);
    }
    // What was asked for does not open, although something older does.
    Err(Failure::LeftOut(
        backup
            .left_out()
            .iter()
            .map(|file| format!("`{}`: {}", file.name, file.why))
            .collect::<Vec<_>>()
            .join("\n"),
    ))
}

/// `init` and `kit unpack` write the authority beside the backup key.
fn default_authority(key: &Path) -> Option<PathBuf> {
    let directory = |variable| std::env::var_os(variable).filter(|it| !it.is_empty());
    let operator = directory("MERIDIAN_OPERATOR").map(|dir| Path::new(&dir).join("ca.pem"));
    let local = directory("MERIDIAN_DATA_DIR").and_then(|dir| DataDir::new(dir.as_ref()).ok());
    Some(key.with_file_name("ca.pem"))
        .filter(|beside| beside.exists())
        .or(operator)
        .or(local.map(|dir| dir.ca()))
}

async fn only_region(archive: &Archive) -> Result<Region, Failure> {
    let stored = archive.list().await?;
    let names = stored.iter().filter_map(|stored| stored.name.parse().ok());
    let names: Vec<BackupName> = names.collect();
    let regions: BTreeSet<&Region> = names.iter().map(BackupName::region).collect();
    let mut found = regions.iter();
    match (found.next(), found.next()) {
        (Some(region), None) => Ok((*region).clone()),
        (None, _) => Err(Failure::NoNamedBackup(archive.location().to_string())),
        _ => {
            let found: Vec<String> = regions.iter().map(|region| format!("`{region}`")).collect();
            Err(Failure::WhichRegion {
                place: archive.location().to_string(),
                found: found.join(" and "),
            })
        }
    }
}

/// The private half of a recipient's key.
pub(crate) fn read_key(path: &Path) -> Result<RecoveryKey, Failure> {
    let none = || Failure::from(kms_procedures::KeyError::NoRecoveryKey(path.to_owned()));
    let text = Zeroizing::new(read_secret(path)?);
    let mut seed = Zeroizing::new([0; 32]);
    hex::decode_to_slice(text.trim(), seed.as_mut_slice()).map_err(|_| none())?;
    RecoveryKey::from_seed(&seed).map_err(|_| none())
}
