//! A JSON file in which a command records what it is about to change, so that it can be resumed.

use kms_os::{
    error::{FileError, damaged, io_error},
    file::replace_private,
};
use serde::{Serialize, de::DeserializeOwned};
use std::{io, path::PathBuf};

pub(crate) struct JournalFile(pub(crate) PathBuf);

impl JournalFile {
    pub(crate) fn read<T: DeserializeOwned>(&self) -> Result<Option<T>, FileError> {
        let Self(path) = self;
        match kms_os::file::read(path) {
            Ok(text) => Ok(Some(serde_json::from_slice(&text).map_err(damaged(path))?)),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(io_error("read", path)(error)),
        }
    }

    pub(crate) fn write(&self, content: &impl Serialize) -> Result<(), FileError> {
        let Self(path) = self;
        let text = serde_json::to_vec_pretty(content).map_err(damaged(path))?;
        replace_private(path, &text)
    }

    /// Also succeeds if there is no journal.
    pub(crate) fn remove(&self) -> Result<(), FileError> {
        let Self(path) = self;
        match path.exists() {
            true => kms_os::file::remove(path).map_err(io_error("remove", path)),
            false => Ok(()),
        }
    }
}
