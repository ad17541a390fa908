//! `meridian backup create`: takes a backup of a running Region.

use clap::Args;
use futures::{StreamExt, stream};
use kms_admin::{
    AdminClient, AdminError, BackupParts, admin_messages as messages, backup::receive,
};
use kms_node::backup::{
    About, Archive, Location, SealedBackup, local_recipient_advice, read_recipient,
};
use kms_os::{
    error::{explain, io_error},
    say,
    system::now,
};
use kms_recovery::{
    aws,
    backup::manual::{EarlierBackups, ManualBackup, Pruned, encoded_position},
};
use kms_types::Region;
use meridian_local::layout::DataDir;
use serde_json::json;
use std::{
    fs::{self, File},
    io::{self, IsTerminal},
    num::NonZeroU32,
    path::{Path, PathBuf},
    time::{Duration, Instant},
};

use super::{
    describe::{describe, text},
    received::{Received, next},
};
use crate::{failure::Failure, operate::target::Target};

/// Whoever waits longer is told how far it is.
const PATIENCE: Duration = Duration::from_secs(1);

/// Flags of `backup create`.
#[derive(Debug, Args)]
pub struct CreateArgs {
    /// The Region [default: that of --admin, or a local cluster's first].
    #[arg(long = "in", value_name = "REGION")]
    region: Option<Region>,
    /// A public key to encrypt the backup for. May be repeated [default: the one in the operator
    /// directory].
    #[arg(long, value_name = "FILE")]
    recipient: Vec<PathBuf>,
    /// A new file, a directory or `s3://BUCKET/PREFIX`. In the last two, the backup is named by
    /// Region and time.
    #[arg(long, value_name = "FILE|DIR|S3")]
    output: Location,
    /// How many manual backups to retain in a directory or in S3. Only backups that this one
    /// provably continues are deleted, never scheduled ones or those of other histories.
    #[arg(long, value_name = "N")]
    keep: Option<NonZeroU32>,
    #[command(flatten)]
    access: Target,
    /// Print JSON.
    #[arg(long)]
    json: bool,
}

/// A backup that is whole.
struct Taken {
    file: String,
    about: About,
    bytes: u64,
    /// How many older ones had to go.
    removed: usize,
    notes: BackupNotes,
}

pub(super) async fn run(args: &CreateArgs) -> Result<(), Failure> {
    let Taken {
        file,
        about,
        bytes,
        removed,
        notes: BackupNotes {
            lacks_settings,
            mark,
            ..
        },
    } = match &args.output {
        Location::Folder(path) if !path.is_dir() => to_file(args, path).await?,
        place => to_archive(args, aws::open(place.clone())?).await?,
    };
    if lacks_settings {
        kms_os::say_err!(
            "warning: this backup has the keys, but not the nodes' current settings, which the \
             Region has not recorded yet. Take another when `meridian status` is healthy"
        );
    }
    match args.json {
        true => say!(
            "{}",
            json!({
                "file": file, "removed": removed, "bytes": bytes, "about": describe(&about),
                "lacks_settings": lacks_settings,
            })
        ),
        false => say!("`{file}`, {} KiB: {}", bytes.div_ceil(1024), text(&about)),
    }
    if let Some(mark) = mark {
        let request = messages::RecordBackupRequest { mark };
        let record =
            async |leader: &mut AdminClient| Ok(leader.record_backup(request.clone()).await?);
        if let Err(error) = args
            .access
            .open()?
            .command(args.region.as_ref(), record)
            .await
        {
            kms_os::say_err!(
                "The backup is stored, but the Region's alarm does not count it: {}",
                explain(&error)
            );
        }
    }
    Ok(())
}

/// What the leader says about a backup in its first part.
struct BackupNotes {
    /// Those of `earlier_positions` that it continues.
    continued_positions: Vec<Vec<u8>>,
    lacks_settings: bool,
    mark: Option<Vec<u8>>,
}

async fn request(
    args: &CreateArgs,
    earlier_positions: Vec<Vec<u8>>,
) -> Result<(BackupParts, BackupNotes), Failure> {
    let access = args.access.open()?;
    let usual = access
        .backup_recipient()
        .filter(|_| args.recipient.is_empty());
    let paths: Vec<&PathBuf> = args.recipient.iter().chain(&usual).collect();
    if paths.is_empty() {
        let dir = DataDir::new(access.local().ok_or(Failure::NoRecipient)?)?;
        let advice = local_recipient_advice(&dir.recovery_key());
        return Err(AdminError::Refused(format!("a backup needs a --recipient. {advice}")).into());
    }
    let recipients = paths.iter().map(|path| read_recipient(path));
    let recipients = recipients
        .map(|public| Ok(public?.bytes().to_vec()))
        .collect::<Result<_, Failure>>()?;
    let mut leader = access.leader(args.region.as_ref()).await?;
    let request = messages::BackupRequest {
        recipients,
        earlier_positions,
    };
    let mut parts = leader.backup(request).await?;
    let mut first = next(&mut parts).await?;
    let notes = BackupNotes {
        continued_positions: std::mem::take(&mut first.continued_positions),
        lacks_settings: first.lacks_settings,
        mark: first.mark.take(),
    };
    Ok((stream::iter([Ok(first)]).chain(parts).boxed(), notes))
}

async fn to_archive(args: &CreateArgs, archive: Archive) -> Result<Taken, Failure> {
    let earlier = match args.keep {
        Some(_) => Some(EarlierBackups::read(archive.clone()).await?),
        None => None,
    };
    let positions = earlier.iter().flat_map(EarlierBackups::positions);
    let positions: Vec<Vec<u8>> = positions.collect();
    let (backup, (name, bytes), notes) = loop {
        let (parts, notes) = request(args, positions.clone()).await?;
        let received = Received::begin(parts, progress()).await?;
        let backup = ManualBackup {
            about: received.about.clone(),
            continued_positions: notes.continued_positions.clone(),
        };
        match backup.store(&archive, received).await? {
            Some(stored) => break (backup, stored, notes),
            None => kms_os::say_err!("another backup took the same name first; starting again"),
        }
    };
    // Only now: the new one is whole, and durable.
    let Pruned { removed, unproven } = match earlier.zip(args.keep) {
        Some((earlier, keep)) => backup.prune(&name, &earlier, keep).await?,
        None => Pruned::default(),
    };
    let place = archive.location().to_string();
    if unproven > 0 {
        kms_os::say_err!(
            "warning: --keep leaves {unproven} backups in `{place}` alone, because this one does \
             not provably continue them; `meridian backup show` lists them"
        );
    }
    Ok(Taken {
        file: format!("{}/{name}", place.trim_end_matches('/')),
        about: backup.about,
        bytes,
        removed,
        notes,
    })
}

async fn to_file(args: &CreateArgs, path: &Path) -> Result<Taken, Failure> {
    let earlier = read_about(path).ok();
    let positions = earlier.iter().filter_map(encoded_position);
    let (parts, notes) = request(args, positions.collect()).await?;
    let (file, bytes) = receive(parts, path, progress()).await?;
    let backup = ManualBackup {
        about: read_about(file.temporary_path())?,
        continued_positions: notes.continued_positions.clone(),
    };
    // Another command may have written the file since this one began.
    if !read_about(path).is_ok_and(|present| backup.continues(&present)) {
        preserve(path)?;
    }
    file.replace().map_err(io_error("write", path))?;
    Ok(Taken {
        file: path.display().to_string(),
        about: backup.about,
        bytes,
        removed: 0,
        notes,
    })
}

fn read_about(path: &Path) -> Result<About, Failure> {
    let file = File::open(path).map_err(io_error("read", path))?;
    Ok(SealedBackup::read(file)?.header().about.clone())
}

/// Moves the file at `path` to another name, unless it is missing or empty.
fn preserve(path: &Path) -> Result<(), Failure> {
    let bytes = match fs::metadata(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => 0,
        found => found.map_err(io_error("read", path))?.len(),
    };
    if bytes > 0 {
        let kept = path.with_added_extension(format!("replaced-{}", now().as_millis()));
        rename(path, &kept)?;
        kms_os::say_err!(
            "warning: the new backup does not provably continue `{}`, which is kept as `{}`",
            path.display(),
            kept.display()
        );
    }
    Ok(())
}

fn rename(from: &Path, to: &Path) -> Result<(), Failure> {
    Ok(kms_os::file::rename(from, to).map_err(io_error("write", to))?)
}

/// Says how far it is to who waits for long.
fn progress() -> impl FnMut(u64) {
    let mut told = Instant::now();
    move |bytes| {
        if told.elapsed() > PATIENCE && io::stderr().is_terminal() {
            told = Instant::now();
            kms_os::say_err!("{} MiB so far", bytes >> 20);
        }
    }
}
