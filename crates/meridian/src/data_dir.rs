//! Decides where a node's data directory is, for every command that reads a node's configuration.

use clap::{Args, builder::BoolishValueParser};
use std::{
    fs, io,
    path::{Path, PathBuf},
};

/// The directories of the systemd unit, the Debian package, the image and the Helm chart.
const SYSTEM_CONFIG_DIR: &str = "/etc/meridian";
const SYSTEM_STATE_DIR: &str = "/var/lib/meridian";

/// Flags about a node's data directory.
#[derive(Debug, Clone, Default, Args)]
pub struct DataDirArgs {
    /// Resolve a relative `data_dir` from this directory, unless it already exists beside the
    /// configuration [default: /var/lib/meridian, if it exists and the configuration is under
    /// /etc/meridian].
    #[arg(long, value_name = "DIR", env = "MERIDIAN_STATE_DIR")]
    state_dir: Option<PathBuf>,
    /// Allow a new data directory on tmpfs or ramfs, where a reboot loses every key.
    #[arg(long, env = "MERIDIAN_ALLOW_VOLATILE_DATA_DIR", value_parser = BoolishValueParser::new())]
    pub(crate) allow_volatile_data_dir: bool,
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum LocateError {
    #[error(
        "both `{}` and `{}` hold data; set `data_dir` to the absolute path of the right one",
        .0.display(), .1.display()
    )]
    Ambiguous(PathBuf, PathBuf),
    #[error("cannot check whether `{}` holds this node's data", .0.display())]
    Unreadable(PathBuf, #[source] io::Error),
}

impl DataDirArgs {
    /// Resolves the `data_dir` of the configuration file `config`.
    pub(crate) fn locate(&self, config: &Path, data_dir: &Path) -> Result<PathBuf, LocateError> {
        let beside = config.parent().unwrap_or(Path::new("")).join(data_dir);
        let state_dir = self
            .state_dir
            .as_deref()
            .or_else(|| default_state_dir(config));
        let Some(state_dir) = state_dir.filter(|_| data_dir.is_relative()) else {
            return Ok(beside);
        };
        let in_state_dir = state_dir.join(data_dir);
        // An empty directory or a dangling link may be a volume that is not mounted yet.
        if fs::symlink_metadata(&beside).is_err_and(|error| error.kind() == io::ErrorKind::NotFound)
        {
            return Ok(in_state_dir);
        }
        match (if_populated(&beside)?, if_populated(&in_state_dir)?) {
            (Some(one), Some(other)) if one != other => Err(LocateError::Ambiguous(one, other)),
            (None, Some(_)) => Ok(in_state_dir),
            _ => Ok(beside),
        }
    }
}

/// Makes a command that is typed by hand, such as `restore`, agree with the service.
fn default_state_dir(config: &Path) -> Option<&'static Path> {
    let is_system =
        std::path::absolute(config).is_ok_and(|path| path.starts_with(SYSTEM_CONFIG_DIR));
    // A directory that this user cannot read belongs to another user's node.
    (is_system && fs::read_dir(SYSTEM_STATE_DIR).is_ok()).then_some(Path::new(SYSTEM_STATE_DIR))
}

/// Returns the canonical path of `dir`, unless it is missing or empty.
fn if_populated(dir: &Path) -> Result<Option<PathBuf>, LocateError> {
    let found = fs::read_dir(dir)
        .and_then(|mut entries| entries.next().map(|_| dir.canonicalize()).transpose());
    match found {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        found => found.map_err(|error| LocateError::Unreadable(dir.to_owned(), error)),
    }
}
