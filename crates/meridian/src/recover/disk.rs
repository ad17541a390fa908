//! Reads a surviving node without changing its disk.

use kms_node::backup::restore::{Recovered, RestoreError};
use kms_os::{error::io_error, file::private_dir};
use std::{
    fs::{self, File, TryLockError},
    path::Path,
};

use crate::{
    directories, failure::Failure, migrate, opener::OpenerArgs, profile::Profile,
    recovery_error::RecoveryError, server,
};

/// These are large, and no part of the state.
const SKIPPED: [&str; 4] = ["audit", "audit-copies", "remembered", "lost+found"];

pub(super) fn read(path: &Path, opener: &OpenerArgs) -> Result<(Recovered, Profile), Failure> {
    let path = directories::config_in(path);
    let config = server::read_config(&path, &Default::default()).map_err(Failure::Server)?;
    let mut data = config.data_dir.clone();
    // A directory that was copied from another machine has its data beside its configuration.
    if path.with_file_name("data").join("node.json").exists() {
        data = path.with_file_name("data");
    }
    if !data.join("node.json").exists() {
        return Err(RestoreError::NoRegion(data).into());
    }
    migrate::refuse_legacy_node(&data)?;
    let lock = File::open(data.join("lock"));
    if lock
        .iter()
        .any(|it| matches!(it.try_lock_shared(), Err(TryLockError::WouldBlock)))
    {
        return Err(RecoveryError::InUse(data).into());
    }
    let root_key = config
        .root_key
        .as_ref()
        .map(|it| opener.open_configured(it));
    let root_key = root_key.transpose()?;
    // Opening a log repairs its end, so a copy is opened.
    let copy = tempfile::tempdir().map_err(io_error("copy", &data))?;
    copy_tree(&data, copy.path())?;
    let state = Recovered::from_disk(copy.path(), root_key.as_ref());
    let state = state.map_err(|error| RecoveryError::DiskUnreadable(data, Box::new(error)))?;
    Ok((
        state,
        Profile::of(&path, &config).map_err(Failure::Description)?,
    ))
}

fn copy_tree(from: &Path, to: &Path) -> Result<(), Failure> {
    private_dir(to)?;
    for entry in directories::entries(from)? {
        let name = entry.file_name().unwrap_or_default();
        if entry.is_file() {
            fs::copy(&entry, to.join(name)).map_err(io_error("copy", &entry))?;
        } else if entry.is_dir() && !SKIPPED.iter().any(|skipped| name == *skipped) {
            copy_tree(&entry, &to.join(name))?;
        }
    }
    Ok(())
}
