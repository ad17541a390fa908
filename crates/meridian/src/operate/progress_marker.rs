//! A file that exists from before a command's first change until after its last, so that a repeated
//! command can tell the files of an interrupted run from files that are in use.

use meridian_local::{
    error::{Error, io_error},
    files::replace_private,
};
use std::{io, path::PathBuf};

/// Marks one run of a command as unfinished.
pub(crate) struct ProgressMarker {
    path: PathBuf,
    /// Names the command and what it works on. A marker with other text belongs to another run.
    command: String,
}

impl ProgressMarker {
    pub(crate) fn new(path: PathBuf, command: &str) -> Self {
        let command = format!("This command has not finished; run it again: meridian {command}\n");
        Self { path, command }
    }

    /// Returns `true` if the same command was begun and has not finished.
    pub(crate) fn is_set(&self) -> Result<bool, Error> {
        match kms_keyfile::read(&self.path) {
            Ok(text) => Ok(*text == self.command.as_bytes()),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
            Err(error) => Err(io_error("read", &self.path)(error)),
        }
    }

    pub(crate) fn set(&self) -> Result<(), Error> {
        replace_private(&self.path, self.command.as_bytes())
    }

    pub(crate) fn clear(&self) -> Result<(), Error> {
        kms_keyfile::remove(&self.path).map_err(io_error("remove", &self.path))
    }
}
