//! The directory that a node keeps its data in: whose it is, and that nobody else can read it.
//!
//! A directory that belongs to another node, Region or incarnation is refused before anything is
//! opened (invariant A5).

use kms_types::{DeploymentId, Incarnation, NodeId, Region, RegionMode};
use rustix::fs::{Access, access};
use serde::{Deserialize, Serialize};
use std::{
    fs::{self, DirBuilder, File, OpenOptions, Permissions},
    io,
    os::unix::fs::{DirBuilderExt, OpenOptionsExt, PermissionsExt},
    path::{Path, PathBuf},
};

use crate::config::NodeConfig;

const FILE_NAME: &str = "node.json";
/// Exists from the moment that a restore is confirmed until its result has been checked.
pub const RESTORE_MARKER: &str = "restore-unfinished";
/// Only the owner may enter a directory ...
const DIR_MODE: u32 = 0o700;
/// ... or read a file.
const FILE_MODE: u32 = 0o600;
/// Any permission of group or others.
const OTHERS: u32 = 0o077;

/// Whose data a directory holds.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct Owner {
    format: u32,
    deployment: DeploymentId,
    region: Region,
    incarnation: Incarnation,
    node: NodeId,
    /// Absent until a node has opened the directory. Releases before 0.2.0 ignore it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    mode: Option<RegionMode>,
}

/// A data directory that cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum DataDirError {
    /// The directory belongs to somebody else.
    #[error(
        "`{}` belongs to node {found_node} of Region `{found_region}` (incarnation \
         {found_incarnation}); this is node {node} of `{region}` (incarnation {incarnation}): give \
         each node its own data_dir, or after a restore, configure the restored incarnation",
        path.display()
    )]
    Foreign {
        /// The directory.
        path: PathBuf,
        /// What the file says.
        found_node: NodeId,
        /// What the file says.
        found_region: Region,
        /// What the file says.
        found_incarnation: Incarnation,
        /// What the configuration says.
        node: NodeId,
        /// What the configuration says.
        region: Region,
        /// What the configuration says.
        incarnation: Incarnation,
    },
    /// A restore into the directory has failed, was interrupted, or is still running.
    #[error(
        "a restore into `{}` has not finished: run `meridian restore` again. To abandon the \
         restore, empty the directory",
        .0.display()
    )]
    UnfinishedRestore(PathBuf),
    /// A new directory would be kept in memory.
    #[error(
        "`{}` is on tmpfs or ramfs, where a reboot loses every key. Put `data_dir` on a persistent \
         disk, or pass --allow-volatile-data-dir for a test",
        .0.display()
    )]
    Volatile(PathBuf),
    /// It is unknown whether the directory is kept in memory.
    #[error(
        "cannot check that `{}` survives a reboot ({}). If it does, or for a test, pass \
         --allow-volatile-data-dir",
        .0.display(), .1
    )]
    UnknownStorage(PathBuf, io::Error),
    /// The directory cannot be created or written.
    #[error(
        "the data directory `{}` is not writable ({cause}). Check its owner, or choose another \
         with --state-dir or `data_dir`. Under systemd, list it in ReadWritePaths=",
        path.display()
    )]
    NotWritable {
        /// The directory.
        path: PathBuf,
        /// Why.
        cause: io::Error,
    },
    /// The file does not parse.
    #[error("`{}` is damaged", path.display())]
    Damaged {
        /// The file.
        path: PathBuf,
        /// Why.
        #[source]
        source: serde_json::Error,
    },
    /// The directory or file cannot be read or written.
    #[error("cannot use `{}`", path.display())]
    Io {
        /// The file.
        path: PathBuf,
        /// Why.
        #[source]
        source: io::Error,
    },
}

/// Checks that the data directory is writable or can be created.
pub(crate) fn check_writable(dir: &Path) -> Result<(), DataDirError> {
    access(nearest_existing(dir), Access::WRITE_OK).map_err(|errno| DataDirError::NotWritable {
        path: dir.to_owned(),
        cause: errno.into(),
    })
}

/// Refuses a new data directory in memory. A node that already has one there still starts, since
/// it may hold the only copy of its keys.
pub fn check_persistent(config: &NodeConfig) -> Result<(), DataDirError> {
    let dir = &config.data_dir;
    if config.local.is_some() || config.allow_volatile_data_dir {
        return Ok(());
    }
    let is_in_memory = kms_os::platform::is_in_memory(nearest_existing(dir));
    if is_in_memory.map_err(|cause| DataDirError::UnknownStorage(dir.clone(), cause))? {
        if !dir.join(FILE_NAME).exists() {
            return Err(DataDirError::Volatile(dir.clone()));
        }
        tracing::warn!(dir = %dir.display(), "the data directory is in memory; move it to a disk");
    }
    Ok(())
}

fn nearest_existing(path: &Path) -> &Path {
    path.ancestors()
        .find(|dir| dir.exists())
        .unwrap_or(Path::new("."))
}

/// Makes the data directory, and takes away what others may do with what is in it: log, state and
/// audit files name keys, callers and policies.
pub fn make_private(dir: &Path) -> Result<(), DataDirError> {
    private_dir(dir)?;
    let mended = close(dir)?;
    if mended > 0 {
        tracing::warn!(
            dir = %dir.display(),
            files = mended,
            "other users could read these files; access is now restricted to their owner"
        );
    }
    Ok(())
}

/// A directory that only its owner may enter, with its parents.
pub fn private_dir(dir: &Path) -> Result<(), DataDirError> {
    let made = DirBuilder::new().recursive(true).mode(DIR_MODE).create(dir);
    made.map_err(|source| DataDirError::Io {
        path: dir.to_owned(),
        source,
    })
}

/// An empty file that only its owner may read, in the place of any other.
pub(crate) fn private_file(path: &Path) -> io::Result<File> {
    OpenOptions::new()
        .write(true)
        .create(true)
        .truncate(true)
        .mode(FILE_MODE)
        .open(path)
}

/// Closes a file, or a directory with everything in it, to others; how many were open to them.
fn close(path: &Path) -> Result<usize, DataDirError> {
    let io = |source| DataDirError::Io {
        path: path.to_owned(),
        source,
    };
    let found = fs::symlink_metadata(path).map_err(io)?;
    // What a link leads to is not in this directory.
    if found.is_symlink() {
        return Ok(0);
    }
    let mut mended = 0;
    if found.permissions().mode() & OTHERS != 0 {
        let mode = if found.is_dir() { DIR_MODE } else { FILE_MODE };
        fs::set_permissions(path, Permissions::from_mode(mode)).map_err(io)?;
        mended += 1;
    }
    if found.is_dir() {
        for entry in fs::read_dir(path).map_err(io)? {
            mended += close(&entry.map_err(io)?.path())?;
        }
    }
    Ok(mended)
}

/// Claims the data directory for this node, or confirms that it is this node's.
pub(crate) fn claim(config: &NodeConfig) -> Result<(), DataDirError> {
    refuse_unfinished_restore(&config.data_dir)?;
    claim_during_restore(config)
}

fn refuse_unfinished_restore(dir: &Path) -> Result<(), DataDirError> {
    let path = dir.join(RESTORE_MARKER);
    match fs::exists(&path) {
        Ok(false) => Ok(()),
        Ok(true) => Err(DataDirError::UnfinishedRestore(dir.to_owned())),
        Err(source) => Err(DataDirError::Io { path, source }),
    }
}

/// Like [`claim`], for the restore that holds the marker.
pub fn claim_during_restore(config: &NodeConfig) -> Result<(), DataDirError> {
    let path = config.data_dir.join(FILE_NAME);
    let io = |source| DataDirError::Io {
        path: path.clone(),
        source,
    };
    let own = Owner {
        format: 1,
        deployment: config.deployment,
        region: config.region.clone(),
        incarnation: config.incarnation,
        node: config.node,
        mode: None,
    };
    match fs::read(&path) {
        Ok(bytes) => confirm(&path, &bytes, &own),
        Err(error) if error.kind() == io::ErrorKind::NotFound => write(&path, &own).map_err(io),
        Err(error) => Err(io(error)),
    }
}

/// Records the configured mode in a claimed directory.
pub fn record_mode(config: &NodeConfig) -> Result<(), DataDirError> {
    let dir = &config.data_dir;
    let owner = owner_of(dir)?;
    let mode = Some(config.mode());
    if owner.mode == mode {
        return Ok(());
    }
    let path = dir.join(FILE_NAME);
    write(&path, &Owner { mode, ..owner }).map_err(|source| DataDirError::Io { path, source })
}

/// Returns the node and the recorded mode of an existing directory.
pub fn node_of(dir: &Path) -> Result<(NodeId, Option<RegionMode>), DataDirError> {
    refuse_unfinished_restore(dir)?;
    owner_of(dir).map(|owner| (owner.node, owner.mode))
}

fn owner_of(dir: &Path) -> Result<Owner, DataDirError> {
    let path = dir.join(FILE_NAME);
    let bytes = fs::read(&path).map_err(|source| DataDirError::Io {
        path: path.clone(),
        source,
    })?;
    read(&path, &bytes)
}

fn read(path: &Path, bytes: &[u8]) -> Result<Owner, DataDirError> {
    serde_json::from_slice(bytes).map_err(|source| DataDirError::Damaged {
        path: path.to_owned(),
        source,
    })
}

fn confirm(path: &Path, bytes: &[u8], own: &Owner) -> Result<(), DataDirError> {
    let found = read(path, bytes)?;
    let identity = Owner {
        mode: None,
        ..found.clone()
    };
    if identity == *own {
        return Ok(());
    }
    Err(DataDirError::Foreign {
        path: path.parent().unwrap_or(path).to_owned(),
        found_node: found.node,
        found_region: found.region,
        found_incarnation: found.incarnation,
        node: own.node,
        region: own.region.clone(),
        incarnation: own.incarnation,
    })
}

/// Written aside and renamed, durable before anything else in the directory exists.
fn write(path: &Path, own: &Owner) -> io::Result<()> {
    kms_os::file::replace(path, &serde_json::to_vec_pretty(own)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn mode(path: &Path) -> u32 {
        fs::metadata(path).unwrap().permissions().mode() & 0o777
    }

    #[test]
    fn what_others_could_read_is_mended_at_the_start() {
        let home = tempfile::tempdir().unwrap();
        let dir = home.path().join("data");
        let outside = home.path().join("outside");
        let log = dir.join("log");
        let file = log.join("log-00000001.seg");
        fs::create_dir_all(&log).unwrap();
        fs::write(&file, "entries").unwrap();
        fs::write(&outside, "not ours").unwrap();
        std::os::unix::fs::symlink(&outside, dir.join("link")).unwrap();
        for (path, open) in [
            (&dir, 0o755),
            (&log, 0o755),
            (&file, 0o644),
            (&outside, 0o644),
        ] {
            fs::set_permissions(path, Permissions::from_mode(open)).unwrap();
        }
        make_private(&dir).unwrap();
        assert_eq!((mode(&dir), mode(&log), mode(&file)), (0o700, 0o700, 0o600));
        assert_eq!(mode(&outside), 0o644, "a link leads out of the directory");
        assert_eq!(close(&dir).unwrap(), 0, "nothing is left to mend");
    }
}
