//! Reads a surviving node without changing its disk.

use kms_node::NodeConfig;
use kms_os::{error::io_error, file::private_dir};
use kms_procedures::files;
use kms_rootkey::FileProvider;
use std::{
    fs::{self, File, TryLockError},
    path::{Path, PathBuf},
};

use crate::{
    directories,
    error::RecoveryError,
    profile::Profile,
    recovered::{Recovered, RestoreError},
};

/// These are large, and no part of the state.
const SKIPPED: [&str; 4] = ["audit", "audit-copies", "remembered", "lost+found"];

/// The state and the settings of a stopped node.
pub struct SurvivingDisk {
    pub(crate) name: String,
    pub(crate) data: Recovered,
    pub(crate) profile: Profile,
}

/// Returns the data directory of the node whose configuration is at `path`.
pub fn locate(path: &Path, config: &NodeConfig) -> Result<PathBuf, RecoveryError> {
    let mut data = config.data_dir.clone();
    // A directory that was copied from another machine has its data beside its configuration.
    if path.with_file_name("data").join("node.json").exists() {
        data = path.with_file_name("data");
    }
    if !data.join("node.json").exists() {
        return Err(RestoreError::NoRegion(data).into());
    }
    Ok(data)
}

/// Reads a node. `named` is its directory or its configuration, as the operator gave it.
pub fn read(
    named: &Path,
    config: &NodeConfig,
    root_key: Option<FileProvider>,
) -> Result<SurvivingDisk, RecoveryError> {
    let path = directories::config_in(named);
    let data = locate(&path, config)?;
    let lock = File::open(data.join("lock"));
    if lock
        .iter()
        .any(|it| matches!(it.try_lock_shared(), Err(TryLockError::WouldBlock)))
    {
        return Err(RecoveryError::InUse(data));
    }

    // Opening a log repairs its end, so a copy is opened.
    let copy = tempfile::tempdir().map_err(io_error("copy", &data))?;
    copy_tree(&data, copy.path())?;
    let state = Recovered::from_disk(copy.path(), root_key.as_ref());
    let state = state.map_err(|error| RecoveryError::DiskUnreadable(data, Box::new(error)))?;
    Ok(SurvivingDisk {
        name: named.display().to_string(),
        data: state,
        profile: Profile::of(&path, config).map_err(RecoveryError::Description)?,
    })
}

fn copy_tree(from: &Path, to: &Path) -> Result<(), RecoveryError> {
    private_dir(to)?;
    for entry in files::entries(from)? {
        let name = entry.file_name().unwrap_or_default();
        if entry.is_file() {
            fs::copy(&entry, to.join(name)).map_err(io_error("copy", &entry))?;
        } else if entry.is_dir() && !SKIPPED.iter().any(|skipped| name == *skipped) {
            copy_tree(&entry, &to.join(name))?;
        }
    }
    Ok(())
}
