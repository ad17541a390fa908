//! A file that exists from before a command's first change until after its last, so that a repeated
//! command can tell the files of an interrupted run from files that are in use.

use kms_os::{
    error::{FileError, io_error},
    file::replace_private,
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
    pub(crate) fn is_set(&self) -> Result<bool, FileError> {
        match kms_os::file::read(&self.path) {
            Ok(text) => Ok(*text == self.command.as_bytes()),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
            Err(error) => Err(io_error("read", &self.path)(error)),
        }
    }

    pub(crate) fn set(&self) -> Result<(), FileError> {
        replace_private(&self.path, self.command.as_bytes())
    }

    pub(crate) fn clear(&self) -> Result<(), FileError> {
        kms_os::file::remove(&self.path).map_err(io_error("remove", &self.path))
    }
}
