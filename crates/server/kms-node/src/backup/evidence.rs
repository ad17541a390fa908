//! Evidence in the backup location that a Region has been founded before.

use kms_archive::Archive;
use kms_engine::clock::{Clock, SystemClock};
use kms_os::error::explain;
use kms_types::{DeploymentId, Incarnation, Region};
use std::sync::Arc;

use super::{Catalog, FileError};
use crate::config::{NodeConfig, Role};

/// Looks for a backup of the configured deployment, Region and incarnation.
///
/// Returns a description of the newest one, or of a file of this Region whose header is damaged.
/// Returns `None` if there is no such file, or if the node makes no backups. Returns an error if
/// the location or one of the Region's files cannot be read.
pub(crate) async fn earlier_backup(config: &NodeConfig) -> Result<Option<String>, String> {
    let Some(backup) = config.backup.as_ref().filter(|_| config.role == Role::Data) else {
        return Ok(None);
    };
    let clock = Arc::new(|| SystemClock.now());
    let archive = Archive::open(backup.to.clone(), "founding", &backup.bucket(), clock);
    let archive = archive.map_err(|error| explain(&error))?;
    search(
        archive,
        config.deployment,
        &config.region,
        config.incarnation,
    )
    .await
}

pub async fn search(
    archive: Archive,
    deployment: DeploymentId,
    region: &Region,
    incarnation: Incarnation,
) -> Result<Option<String>, String> {
    let mut catalog = Catalog::new(archive);
    let listed = catalog.refresh_region(region).await;
    listed.map_err(|error| explain(&error))?;
    let newest = catalog
        .files_of(region)
        .filter_map(|file| Some((file, &file.header.as_ref().ok()?.about)))
        .filter(|(_, about)| (about.deployment, about.incarnation) == (deployment, incarnation))
        .max_by_key(|(_, about)| about.log_index);
    if let Some((file, about)) = newest {
        return Ok(Some(format!(
            "`{}` is a backup of this Region from {} with {} keys",
            file.path(),
            about.region_time.to_rfc3339(),
            about.keys
        )));
    }
    let unread = catalog
        .files_of(region)
        .find_map(|file| Some((file.path(), file.header.as_ref().err()?)));
    match unread {
        None => Ok(None),
        Some((path, FileError::Unusable(why))) => Ok(Some(format!(
            "`{path}` may be a backup of this Region, but its header cannot be read: {why}"
        ))),
        Some((path, error)) => Err(format!("cannot read `{path}`: {error}")),
    }
}
