//! The directories that procedures write, and the files by which an interrupted one is resumed.

mod journal_file;
mod progress_marker;

use kms_os::{
    error::{FileError, io_error},
    file::{AtomicFile, GITIGNORE, secret_dir, write_private},
};
use kms_types::{NodeId, Region};
use std::{
    fs,
    path::{Path, PathBuf},
};

pub(crate) use self::{journal_file::JournalFile, progress_marker::ProgressMarker};
use crate::ProcedureError;

/// Returns the name of a node's directory.
pub fn node_name(region: &Region, node: NodeId) -> String {
    format!("{region}-node-{node}")
}

/// Copies a secret to a new private file.
pub fn copy(from: &Path, to: &Path) -> Result<(), ProcedureError> {
    let content = zeroize::Zeroizing::new(fs::read(from).map_err(io_error("read", from))?);
    Ok(write_private(to, &content)?)
}

/// Creates a directory completely or not at all. It must be missing or empty.
pub fn create<E: From<ProcedureError> + From<FileError>>(
    dir: &Path,
    fill: impl FnOnce(&Path) -> Result<(), E>,
) -> Result<(), E> {
    require_empty(dir)?;
    let dir = std::path::absolute(dir).map_err(io_error("find", dir))?;
    let partial = dir.with_added_extension("unfinished");
    remove_tree(&partial)?;
    secret_dir(&partial)?;
    fill(&partial).inspect_err(|_| drop(remove_tree(&partial)))?;
    Ok(kms_os::file::rename(&partial, &dir).map_err(io_error("create", &dir))?)
}

/// Fails unless the directory is missing or empty.
pub fn require_empty(dir: &Path) -> Result<(), ProcedureError> {
    match !dir.exists() || entries(dir).is_ok_and(|entries| entries.is_empty()) {
        true => Ok(()),
        false => Err(ProcedureError::OutputExists(dir.to_owned())),
    }
}

/// Deletes a directory, if it exists.
pub fn remove_tree(dir: &Path) -> Result<(), ProcedureError> {
    match dir.exists() {
        true => Ok(fs::remove_dir_all(dir).map_err(io_error("remove", dir))?),
        false => Ok(()),
    }
}

/// Lists a directory in sorted order, without its `.gitignore`, even an unfinished one.
pub fn entries(dir: &Path) -> Result<Vec<PathBuf>, ProcedureError> {
    let paths = fs::read_dir(dir).and_then(|all| all.map(|entry| Ok(entry?.path())).collect());
    let mut paths: Vec<_> = paths.map_err(io_error("read", dir))?;
    paths.retain(|path: &PathBuf| {
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        AtomicFile::final_name(&name).unwrap_or(&name) != GITIGNORE
    });
    paths.sort();
    Ok(paths)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_directory_whose_creation_was_interrupted_is_empty() {
        for (name, is_empty) in [
            (".gitignore", true),
            ("..gitignore.partial-7", true),
            (".root.key.partial-7", false),
        ] {
            let dir = tempfile::tempdir().unwrap();
            fs::write(dir.path().join(name), "").unwrap();
            assert_eq!(require_empty(dir.path()).is_ok(), is_empty, "{name}");
        }
    }
}
