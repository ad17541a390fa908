//! Files and directories that hold keys: only their owner may read them.

use std::{fs, os::unix::fs::DirBuilderExt, path::Path};

use crate::error::{FileError, io_error};

/// A directory that only its owner may enter, with its parents.
pub fn private_dir(path: &Path) -> Result<(), FileError> {
    let is_missing = |dir: &&Path| !dir.as_os_str().is_empty() && !dir.exists();
    let missing: Vec<&Path> = path.ancestors().take_while(is_missing).collect();
    fs::DirBuilder::new()
        .recursive(true)
        .mode(0o700)
        .create(path)
        .and_then(|()| missing.into_iter().try_for_each(super::sync_parent))
        .map_err(io_error("create", path))
}

/// A new file that only its owner may read. A key that is there may protect data: it is never
/// written over. Git ignores it.
pub fn write_private(path: &Path, bytes: &[u8]) -> Result<(), FileError> {
    super::create(path, bytes).map_err(io_error("create", path))?;
    super::ignore_file_in_git(path).map_err(io_error("have git ignore", path))
}

/// A file that only its owner may read, in the place of an earlier one that others perhaps could.
pub fn replace_private(path: &Path, bytes: &[u8]) -> Result<(), FileError> {
    super::replace(path, bytes).map_err(io_error("write", path))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::PermissionsExt;

    #[test]
    fn a_file_that_others_could_read_is_replaced_by_one_that_they_cannot() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("meridian.toml");
        fs::write(&path, "old").unwrap();
        fs::set_permissions(&path, fs::Permissions::from_mode(0o644)).unwrap();
        replace_private(&path, b"new").unwrap();
        let mode = fs::metadata(&path).unwrap().permissions().mode();
        assert_eq!(mode & 0o777, 0o600);
        assert_eq!(fs::read(&path).unwrap(), b"new");
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 1);
    }
}
