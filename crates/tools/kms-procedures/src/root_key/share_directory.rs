//! The directory into which `root-key seal` writes one share for each person.

use kms_os::{
    error::io_error,
    file::{read_secret, secret_dir, write_private},
};
use kms_rootkey::{FileProvider, WrittenShare};
use std::{
    fs, io,
    path::{Path, PathBuf},
};
use zeroize::Zeroizing;

use super::read_share;
use crate::{KeyError, ProcedureError, files::ProgressMarker};

const MARKER: &str = ".unfinished";

/// A directory that holds no share that is in use.
pub struct ShareDirectory {
    path: PathBuf,
    marker: ProgressMarker,
    /// The files of a run that was interrupted before it sealed the root key file.
    leftovers: Vec<PathBuf>,
}

impl ShareDirectory {
    /// Accepts a directory that is missing, empty, or left by an interrupted run for `file`.
    pub fn check(path: &Path, file: &FileProvider) -> Result<Self, ProcedureError> {
        let sealed = fs::canonicalize(file.path()).map_err(io_error("find", file.path()))?;
        let command = format!("root-key seal --file {}", sealed.display());
        let marker = ProgressMarker::new(path.join(MARKER), &command);
        let is_interrupted = marker.is_set()?;
        let leftovers = entries(path).map_err(io_error("read", path))?;
        let is_share = |path: &&PathBuf| path.extension().is_some_and(|it| it == "share");
        for share in leftovers.iter().filter(is_share) {
            if file.is_sealed_for(&read_share(share)?)? {
                if is_interrupted {
                    marker.clear()?;
                }
                let file = file.path().to_owned();
                let output = path.to_owned();
                return Err(KeyError::AlreadySealed { file, output }.into());
            }
        }
        if !(leftovers.is_empty() || is_interrupted && leftovers.iter().all(|it| is_share(&it))) {
            return Err(ProcedureError::OutputExists(path.to_owned()));
        }
        Ok(Self {
            path: path.to_owned(),
            marker,
            leftovers,
        })
    }

    /// Writes the shares durably, reads them back, and returns their paths.
    pub(super) fn write(&self, shares: &[WrittenShare]) -> Result<Vec<PathBuf>, ProcedureError> {
        secret_dir(&self.path)?;
        self.marker.set()?;
        for path in &self.leftovers {
            kms_os::file::remove(path).map_err(io_error("remove", path))?;
        }
        let written = (1..).zip(shares).map(|(number, share)| {
            let path = self.path.join(format!("{number}.share"));
            write_private(&path, share.to_text().as_bytes())?;
            match Zeroizing::new(read_secret(&path)?) == share.to_text() {
                true => Ok(path),
                false => Err(KeyError::ReadBack(path).into()),
            }
        });
        written.collect()
    }

    /// Records that the root key file is sealed for the shares.
    pub(super) fn finish(&self) -> Result<(), ProcedureError> {
        Ok(self.marker.clear()?)
    }
}

/// The entries of a directory, without hidden ones: the marker and temporary files.
fn entries(directory: &Path) -> io::Result<Vec<PathBuf>> {
    let entries = match fs::read_dir(directory) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        entries => entries?.collect::<io::Result<Vec<_>>>()?,
    };
    let is_visible = |entry: &&fs::DirEntry| !entry.file_name().to_string_lossy().starts_with('.');
    Ok(entries
        .iter()
        .filter(is_visible)
        .map(fs::DirEntry::path)
        .collect())
}
