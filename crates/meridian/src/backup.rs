//! `meridian backup`: keys of recipients, backups of a Region that runs, and what is in them
//! (docs/operate/backup.md).

mod received;

use clap::{Args, Subcommand};
use kms_crypto::RecoveryKey;
use kms_node::{
    backup::{
        About, Archive, BackupName, Location, Retention, SealedBackup, Wanted, outdated,
        read_recipient,
    },
    restore::Recovered,
};
use kms_transport::{admin_messages as messages, read_secret};
use kms_types::{Entropy, Region};
use meridian_local::{
    backup::receive,
    error::io_error,
    files::{replace_private, write_private},
    say,
    system::OsEntropy,
};
use received::Received;
use serde_json::{Value, json};
use std::{
    collections::BTreeSet,
    fs::{self, File},
    io::IsTerminal,
    num::NonZeroU32,
    path::{Path, PathBuf},
    sync::Arc,
    time::{Duration, Instant},
};
use zeroize::Zeroizing;

use crate::{aws, failure::Failure, operate::access::AccessArgs};

/// Whoever waits longer is told how far it is.
const PATIENCE: Duration = Duration::from_secs(1);

/// Commands of `meridian backup`.
#[derive(Debug, Subcommand)]
pub enum BackupCommand {
    /// Make the key that opens backups. It lies on no node: keep it offline, and twice.
    #[command(after_help = "Examples:
  meridian backup key backup.key         the private half, and backup.key.pub for who takes backups
A recovery key of `meridian region recovery-key` serves as well: name its file, and its public half is written.")]
    Key(KeyArgs),
    /// Take a backup of a Region that runs, with everything in it.
    #[command(after_help = "Examples:
  meridian backup create --in us-east-1 --recipient backup.key.pub --output /backups --keep 48
  meridian backup create --in us-east-1 --recipient backup.key.pub --output s3://backups/kms
  meridian backup create --operator deployment/operator --output /backups
  meridian backup create --recipient backup.key.pub --recipient second.key.pub --output us-east-1.backup
Every recipient can open it alone. Nodes make them by themselves with [backup] in their configuration.")]
    Create(CreateArgs),
    /// Say what a backup is of, without a key and without proof; or list those of a place.
    #[command(after_help = "Examples:
  meridian backup show us-east-1.backup
  meridian backup show /backups
  meridian backup show s3://backups/kms")]
    Show(ShowArgs),
    /// Open a backup, all changes that follow it, and every key material.
    #[command(after_help = "Examples:
  meridian backup verify us-east-1.backup --key backup.key
  meridian backup verify /backups --in us-east-1 --key backup.key      the newest one there
  meridian backup verify s3://backups/kms --key backup.key")]
    Verify(VerifyArgs),
}

/// Flags of `backup key`.
#[derive(Debug, Args)]
pub struct KeyArgs {
    /// Where the private half is written, or is already.
    #[arg(value_name = "FILE")]
    file: PathBuf,
    /// Print JSON.
    #[arg(long)]
    json: bool,
}

/// Flags of `backup create`.
#[derive(Debug, Args)]
pub struct CreateArgs {
    /// The Region [default: that of --admin, or a local cluster's first].
    #[arg(long = "in", value_name = "REGION")]
    region: Option<Region>,
    /// The public half of a key that can open the backup. May be repeated [default: that of the
    /// operator's folder].
    #[arg(long, value_name = "FILE")]
    recipient: Vec<PathBuf>,
    /// Where to write it: a new file; or a directory or `s3://BUCKET/PREFIX`, where it gets a name
    /// by Region and time.
    #[arg(long, value_name = "FILE|DIR|S3")]
    output: Location,
    /// In a directory or in S3: remove older backups of the Region, but for so many in all.
    #[arg(long, value_name = "N")]
    keep: Option<NonZeroU32>,
    #[command(flatten)]
    access: AccessArgs,
    /// Print JSON.
    #[arg(long)]
    json: bool,
}

/// Flags of `backup show`.
#[derive(Debug, Args)]
pub struct ShowArgs {
    /// The backup, or the place.
    #[arg(value_name = "FILE|DIR|S3")]
    file: Location,
    /// Print JSON.
    #[arg(long)]
    json: bool,
}

/// Flags of `backup verify`.
#[derive(Debug, Args)]
pub struct VerifyArgs {
    /// The backup, or the place that has it.
    #[arg(value_name = "FILE|DIR|S3")]
    file: Location,
    /// In a place: of which Region [default: the only one there].
    #[arg(long = "in", value_name = "REGION")]
    region: Option<Region>,
    /// The private half of a recipient's key.
    #[arg(long, value_name = "FILE")]
    key: PathBuf,
    /// Print JSON.
    #[arg(long)]
    json: bool,
}

/// Runs the command.
pub async fn run(command: &BackupCommand) -> Result<(), Failure> {
    match command {
        BackupCommand::Key(args) => key(args),
        BackupCommand::Create(args) => create(args).await,
        BackupCommand::Show(args) => show(args).await,
        BackupCommand::Verify(args) => verify(args).await,
    }
}

fn key(args: &KeyArgs) -> Result<(), Failure> {
    if !args.file.exists() {
        let entropy: &mut dyn Entropy = &mut OsEntropy;
        let seed = Zeroizing::new(entropy.array::<32>());
        let text = Zeroizing::new(hex::encode(seed.as_slice()));
        write_private(&args.file, text.as_bytes())?;
    }
    let key = read_key(&args.file)?;
    let id = key.public().id();
    let public = with_suffix(&args.file, ".pub");
    replace_private(&public, hex::encode(key.public().bytes()).as_bytes())?;
    match args.json {
        true => say!(
            "{}",
            json!({ "recipient": id.to_string(), "key": args.file, "public": public })
        ),
        false => say!(
            "recipient {id}: keep `{}` offline. Backups make themselves once `{}` is on each node, \
             and this in its configuration; restart one node after the other:\n\
             [backup]\n\
             to = \"/backups\"\n\
             recipients = [\"{}\"]\n\
             For `backup create` alone this line does, at the beginning:\n\
             backup_recipients = [\"{id}\"]",
            args.file.display(),
            public.display(),
            public.file_name().unwrap_or_default().display(),
        ),
    }
    Ok(())
}

async fn create(args: &CreateArgs) -> Result<(), Failure> {
    let access = args.access.open()?;
    let usual = access
        .backup_recipient()
        .filter(|_| args.recipient.is_empty());
    let paths: Vec<&PathBuf> = args.recipient.iter().chain(&usual).collect();
    if paths.is_empty() {
        return Err(Failure::NoRecipient);
    }
    let recipients = paths.iter().map(|path| read_recipient(path));
    let recipients = recipients
        .map(|public| Ok(public?.bytes().to_vec()))
        .collect::<Result<_, Failure>>()?;
    let mut leader = access.leader(args.region.as_ref()).await?;
    let parts = leader
        .backup(messages::BackupRequest { recipients })
        .await?;
    let Taken {
        file,
        about,
        bytes,
        removed,
    } = match &args.output {
        Location::Folder(path) if !path.is_dir() => to_file(parts, path).await?,
        place => to_archive(parts, aws::open(place.clone())?, args.keep).await?,
    };
    match args.json {
        true => say!(
            "{}",
            json!({ "file": file, "removed": removed, "bytes": bytes, "about": describe(&about) })
        ),
        false => say!("`{file}`, {} KiB: {}", bytes.div_ceil(1024), text(&about)),
    }
    Ok(())
}

/// A backup that is whole.
struct Taken {
    file: String,
    about: About,
    bytes: u64,
    /// How many older ones had to go.
    removed: usize,
}

async fn to_file(parts: kms_transport::BackupParts, path: &Path) -> Result<Taken, Failure> {
    // Beside the file: only there renaming replaces nothing half-way.
    let aside = with_suffix(path, ".part");
    // Left by a command that was interrupted.
    let _ = fs::remove_file(&aside);
    let written = match receive(parts, &aside, progress()).await {
        Ok(bytes) => name(&aside, path).map(|about| (about, bytes)),
        Err(error) => Err(error.into()),
    };
    let (about, bytes) = written.inspect_err(|_| {
        // Half a backup is of no use.
        let _ = fs::remove_file(&aside);
    })?;
    Ok(Taken {
        file: path.display().to_string(),
        about,
        bytes,
        removed: 0,
    })
}

async fn to_archive(
    parts: kms_transport::BackupParts,
    archive: Archive,
    keep: Option<NonZeroU32>,
) -> Result<Taken, Failure> {
    let received = Received::begin(parts, progress()).await?;
    let about = received.about.clone();
    let name = BackupName::whole(about.region.clone(), about.region_time, about.log_index);
    let kept = archive.keep(&name.to_string(), received).await?;
    // Only now: the new one is whole, and durable.
    let mut removed = 0;
    if let Some(keep) = keep {
        // Each counts, however soon after another it was taken.
        let retention = Retention { keep, every_s: 0 };
        for outdated in outdated(&names(&archive).await?, &name, retention) {
            archive.remove(&outdated.to_string()).await?;
            removed += usize::from(outdated.is_whole());
        }
    }
    Ok(Taken {
        file: in_place(&archive, &name),
        about,
        bytes: kept.bytes,
        removed,
    })
}

/// What this program has named there.
async fn names(archive: &Archive) -> Result<Vec<BackupName>, Failure> {
    let stored = archive.list().await?;
    Ok(stored
        .iter()
        .filter_map(|stored| stored.name.parse().ok())
        .collect())
}

fn in_place(archive: &Archive, name: &BackupName) -> String {
    let place = archive.location().to_string();
    format!("{}/{name}", place.trim_end_matches('/'))
}

/// Says how far it is to who waits for long.
fn progress() -> impl FnMut(u64) {
    let mut told = Instant::now();
    move |bytes| {
        if told.elapsed() > PATIENCE && std::io::stderr().is_terminal() {
            told = Instant::now();
            eprintln!("{} MiB so far", bytes >> 20);
        }
    }
}

/// Gives a backup that is whole its name.
fn name(aside: &Path, path: &Path) -> Result<About, Failure> {
    let file = File::open(aside).map_err(io_error("read", aside))?;
    let about = SealedBackup::read(file)?.header().about.clone();
    fs::rename(aside, path).map_err(io_error("write", path))?;
    let dir = path.parent().filter(|dir| !dir.as_os_str().is_empty());
    let dir = dir.unwrap_or(Path::new("."));
    // The name is durable only after its directory is.
    let synced = File::open(dir).and_then(|dir| dir.sync_all());
    synced.map_err(io_error("write", dir))?;
    Ok(about)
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
        false => say!("{}", text(&about)),
    }
    Ok(())
}

async fn list(archive: &Archive, as_json: bool) -> Result<(), Failure> {
    let stored = archive.list().await?;
    let named = stored
        .into_iter()
        .filter_map(|stored| Some((stored.name.parse::<BackupName>().ok()?, stored.bytes)));
    let mut named: Vec<_> = named.collect();
    named.sort_unstable();
    if as_json {
        let backups = named
            .iter()
            .map(|(name, bytes)| json!({ "name": name.to_string(), "bytes": bytes }));
        say!("{}", backups.collect::<Value>());
        return Ok(());
    }
    for (name, bytes) in named {
        say!("{name}  {} KiB", bytes.div_ceil(1024));
    }
    Ok(())
}

async fn verify(args: &VerifyArgs) -> Result<(), Failure> {
    let (place, name) = args.file.clone().of_backup();
    let archive = aws::open(place)?;
    let wanted = match (name, &args.region) {
        (Some(name), _) => Wanted::Named(name),
        (None, Some(region)) => Wanted::Newest(region.clone()),
        (None, None) => Wanted::Newest(only_region(&archive).await?),
    };
    let key = Arc::new(read_key(&args.key)?);
    let backup = Recovered::from_archive(&archive, wanted, &key).await?;
    let materials = backup.open_materials()?;
    match args.json {
        true => say!(
            "{}",
            json!({ "about": describe(backup.about()), "materials": materials,
                "left_out": left_out(&backup) })
        ),
        false => say!(
            "{}\nunchanged and whole; all {materials} key materials open",
            text(backup.about())
        ),
    }
    if backup.left_out().is_empty() {
        return Ok(());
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

async fn only_region(archive: &Archive) -> Result<Region, Failure> {
    let names = names(archive).await?;
    let regions: BTreeSet<&Region> = names.iter().map(BackupName::region).collect();
    let mut found = regions.iter();
    match (found.next(), found.next()) {
        (Some(region), None) => Ok((*region).clone()),
        _ => {
            let found: Vec<String> = regions.iter().map(|region| format!("`{region}`")).collect();
            Err(Failure::WhichRegion {
                place: archive.location().to_string(),
                found: match found.is_empty() {
                    true => "no Region".into(),
                    false => found.join(" and "),
                },
            })
        }
    }
}

/// Later backups that do not open, as JSON.
pub(crate) fn left_out(found: &Recovered) -> Value {
    let files = found.left_out().iter();
    files
        .map(|file| json!({ "name": file.name, "why": file.why }))
        .collect()
}

/// What a Region's state is of, in words.
pub(crate) fn text(about: &About) -> String {
    format!(
        "`{}` at {}, log entry {}: {} keys, {} of them multi-Region keys, and {} identity records",
        about.region,
        about.region_time.to_rfc3339(),
        about.log_index,
        about.keys,
        about.multi_region_keys,
        about.identity_records,
    )
}

/// The same as JSON.
pub(crate) fn describe(about: &About) -> Value {
    json!({
        "region": about.region.to_string(),
        "deployment": about.deployment.to_string(),
        "incarnation": about.incarnation.to_string(),
        "version": about.version,
        "region_time": about.region_time.to_rfc3339(),
        "log_index": about.log_index,
        "generation": about.generation,
        "voters": about.voters.iter().map(Region::to_string).collect::<Vec<_>>(),
        "keys": about.keys,
        "multi_region_keys": about.multi_region_keys,
        "identity_records": about.identity_records,
    })
}

/// The private half of a recipient's key.
pub(crate) fn read_key(path: &Path) -> Result<RecoveryKey, Failure> {
    let none = || Failure::NoRecoveryKey(path.to_owned());
    let text = Zeroizing::new(read_secret(path)?);
    let mut seed = Zeroizing::new([0; 32]);
    hex::decode_to_slice(text.trim(), seed.as_mut_slice()).map_err(|_| none())?;
    RecoveryKey::from_seed(&seed).map_err(|_| none())
}

fn with_suffix(path: &Path, suffix: &str) -> PathBuf {
    let mut name = path.as_os_str().to_owned();
    name.push(suffix);
    name.into()
}
