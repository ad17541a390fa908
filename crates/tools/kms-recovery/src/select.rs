//! Finds the newest state among the backups that a command names. `restore` and `backup verify`
//! share this, so that they choose alike.

use kms_crypto::RecoveryKey;
use kms_node::backup::{ArchiveError, Authenticity, BackupName, BucketOptions, Location};
use kms_procedures::kit::Kit;
use std::{
    io::{self, IsTerminal},
    sync::Arc,
    time::{Duration, Instant},
};

use crate::{
    aws,
    backup::{BackupSource, Selection},
    error::RecoveryError,
    recovered::Recovered,
};

/// Progress is shown once the command has run for this long.
const PROGRESS_AFTER: Duration = Duration::from_secs(1);

/// Opens the location of each file or location on the command line.
pub fn sources(
    named: &[Location],
    options: &BucketOptions,
) -> Result<Vec<BackupSource>, ArchiveError> {
    let sources = named.iter().map(|location| {
        let (place, name) = location.clone().of_backup();
        let archive = aws::open_with(place, options.clone())?;
        Ok(BackupSource { archive, name })
    });
    sources.collect()
}

/// Reads the newest state of a selection. A single file is read whatever its Region.
pub async fn newest(
    mut selection: Selection,
    keys: &[Arc<RecoveryKey>],
) -> Result<Recovered, RecoveryError> {
    let single_file = match selection.sources.as_slice() {
        [source] if source.name.is_some() => Some(source.archive.clone()),
        _ => None,
    };
    selection.region.take_if(|_| single_file.is_some());
    let began = Instant::now();
    let progress = |path: &str| {
        if began.elapsed() > PROGRESS_AFTER && io::stderr().is_terminal() {
            kms_os::say_err!("reading {path:?}");
        }
    };
    let found = Recovered::from_backups(&selection, keys, &progress).await?;
    if let Some(archive) = single_file {
        let about = found.about();
        let stored = archive.list().await?;
        let names = stored
            .iter()
            .filter_map(|it| it.name.parse::<BackupName>().ok());
        let later = names
            .filter(|name| *name.region() == about.region && name.log_index() > about.log_index)
            .max_by_key(BackupName::log_index);
        if let Some(later) = later {
            kms_os::say_err!(
                "note: `{}` also holds `{later}`, which has a higher log position; name the \
                 location instead of a file to use the newest state",
                archive.location()
            );
        }
    }
    Ok(found)
}

/// Fails for a state whose signer the kit cannot vouch for. Unsigned backups pass, because Regions
/// below feature level 7 write no others.
pub fn check_authority(state: &Recovered) -> Result<(), RecoveryError> {
    match state.authenticity.has_unknown_authority() {
        true => Err(RecoveryError::UnknownAuthority(state.about.region.clone())),
        false => Ok(()),
    }
}

/// Says so if the signer is certified only by the authority that `kit` replaces. That is normal
/// for a backup from before the replacement, but a thief of the old kit can sign too.
pub fn replaced_authority(state: &Recovered, kit: &Kit) -> Option<&'static str> {
    let Authenticity::Signed {
        authority: Some(authority),
        ..
    } = &state.authenticity
    else {
        return None;
    };
    (authority.trim() != kit.authority.certificate_pem().trim())
        .then_some("is signed under the authority that this kit replaces")
}
