//! Makes one directory tree equal to another. This saves and restores clusters, and the state of
//! programs under test.

use kms_os::{
    error::{FileError, io_error},
    file::has_same_bytes,
    platform::mounts::create_whiteout,
};
use rustix::fs::{XattrFlags, lgetxattr, lsetxattr};
use std::{
    fs::{self, File, Metadata, Permissions},
    io,
    os::unix::fs::{FileTypeExt, MetadataExt, PermissionsExt, symlink},
    path::{Path, PathBuf},
};

const OPAQUE_ATTRIBUTE: &str = "user.overlay.opaque";

/// Gives `to` the content, modes and file times of `from`, or removes it if `from` is missing.
///
/// Links are never followed. Equal files are not rewritten, and sockets, pipes and devices are
/// neither copied nor removed. The marks with which an overlay records deletions are copied.
pub fn mirror(from: &Path, to: &Path) -> Result<(), FileError> {
    mirror_except(from, to, &[])
}

/// Like [`mirror`], but leaves these paths below `to` alone.
pub fn mirror_except(from: &Path, to: &Path, skipped: &[PathBuf]) -> Result<(), FileError> {
    let failed = io_error("write", to);
    let wanted = metadata(from)?.filter(is_ordinary);
    let mut present = metadata(to)?;
    if let Some(found) = &present {
        if found.is_dir() && found.permissions().mode() & 0o700 != 0o700 {
            fs::set_permissions(to, Permissions::from_mode(0o700)).map_err(&failed)?;
        }
        let is_kept = match &wanted {
            Some(wanted) => is_same(from, wanted, to, found),
            None => !is_ordinary(found),
        };
        if !is_kept {
            remove(to, found)?;
            present = None;
        }
    }
    let Some(wanted) = wanted else {
        return Ok(());
    };
    if wanted.is_symlink() {
        let target = fs::read_link(from).map_err(io_error("read", from))?;
        return present.map_or_else(|| symlink(target, to).map_err(failed), |_| Ok(()));
    }
    if is_whiteout(&wanted) {
        return present.map_or_else(|| create_whiteout(to).map_err(failed), |_| Ok(()));
    }
    if wanted.is_dir() {
        fs::create_dir_all(to).map_err(&failed)?;
        if is_opaque(from) {
            set_opaque(to).map_err(&failed)?;
        }
        let mut names = [names_in(from)?, names_in(to)?].concat();
        names.sort();
        names.dedup();
        names.retain(|name| !skipped.contains(&to.join(name)));
        for name in names {
            mirror_except(&from.join(&name), &to.join(&name), skipped)?;
        }
    } else {
        if present.is_none() {
            fs::copy(from, to).map_err(io_error("copy", from))?;
        }
        let time = wanted.modified().map_err(io_error("read", from))?;
        if present
            .as_ref()
            .is_none_or(|found| found.modified().ok() != Some(time))
        {
            File::open(to)
                .and_then(|file| file.set_modified(time))
                .map_err(&failed)?;
        }
    }
    match fs::metadata(to).map_err(&failed)?.permissions() == wanted.permissions() {
        true => Ok(()),
        false => fs::set_permissions(to, wanted.permissions()).map_err(failed),
    }
}

/// Removes a file or a tree, if it exists, read-only directories included.
pub fn remove_tree(path: &Path) -> Result<(), FileError> {
    metadata(path)?.map_or(Ok(()), |found| remove(path, &found))
}

/// Returns `true` for the entry that stands for a deleted file in the upper layer of an overlay.
pub fn is_whiteout(metadata: &Metadata) -> bool {
    metadata.file_type().is_char_device() && metadata.rdev() == 0
}

/// Returns `true` for a directory of an upper layer that hides the directory below it.
pub fn is_opaque(directory: &Path) -> bool {
    lgetxattr(directory, OPAQUE_ATTRIBUTE, &mut [0_u8; 1]).is_ok()
}

/// Makes [`is_opaque`] true. Fails on a file system that cannot hold an upper layer.
pub fn set_opaque(directory: &Path) -> io::Result<()> {
    Ok(lsetxattr(
        directory,
        OPAQUE_ATTRIBUTE,
        b"y",
        XattrFlags::empty(),
    )?)
}

fn metadata(path: &Path) -> Result<Option<Metadata>, FileError> {
    match path.symlink_metadata() {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        found => found.map(Some).map_err(io_error("read", path)),
    }
}

fn names_in(directory: &Path) -> Result<Vec<std::ffi::OsString>, FileError> {
    let entries = fs::read_dir(directory).map_err(io_error("read", directory))?;
    let names: io::Result<_> = entries.map(|entry| Ok(entry?.file_name())).collect();
    names.map_err(io_error("read", directory))
}

fn remove(path: &Path, found: &Metadata) -> Result<(), FileError> {
    if !found.is_dir() {
        return fs::remove_file(path).map_err(io_error("remove", path));
    }
    // Unlike `remove_dir_all`, this also removes read-only directories.
    fs::set_permissions(path, Permissions::from_mode(0o700)).map_err(io_error("remove", path))?;
    for name in names_in(path)? {
        remove_tree(&path.join(name))?;
    }
    fs::remove_dir(path).map_err(io_error("remove", path))
}

/// Returns `true` for the kinds of entries that [`mirror`] copies.
pub fn is_ordinary(metadata: &Metadata) -> bool {
    metadata.is_file() || metadata.is_dir() || metadata.is_symlink() || is_whiteout(metadata)
}

/// Compares the kinds of two entries, and the content of files and links.
pub fn is_same(from: &Path, wanted: &Metadata, to: &Path, found: &Metadata) -> bool {
    if wanted.file_type() != found.file_type() {
        false
    } else if wanted.is_symlink() {
        fs::read_link(from).ok() == fs::read_link(to).ok()
    } else if wanted.is_dir() {
        is_opaque(from) == is_opaque(to)
    } else {
        let is_equal = || has_same_bytes(File::open(from)?, File::open(to)?);
        is_whiteout(wanted) || wanted.len() == found.len() && is_equal().unwrap_or(false)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::MetadataExt;

    #[test]
    fn a_tree_is_put_back_and_nothing_outside_it_is_touched() {
        let root = tempfile::tempdir().unwrap();
        let path = |name: &str| root.path().join(name);
        for directory in ["state/inner", "outside"] {
            fs::create_dir_all(path(directory)).unwrap();
        }
        for file in [
            "state/same",
            "state/changed",
            "state/inner/file",
            "outside/file",
        ] {
            fs::write(path(file), file).unwrap();
        }
        symlink("same", path("state/link")).unwrap();
        let before = |name| fs::metadata(path(name)).unwrap();
        let same = before("state/same");
        let changed = before("state/changed");
        mirror(&path("state"), &path("copy")).unwrap();

        fs::write(path("state/changed"), "STATE/CHANGED").unwrap();
        fs::set_permissions(path("state/same"), Permissions::from_mode(0o400)).unwrap();
        fs::remove_dir_all(path("state/inner")).unwrap();
        symlink(path("outside"), path("state/inner")).unwrap();
        symlink(path("outside"), path("state/new")).unwrap();
        mirror(&path("copy"), &path("state")).unwrap();

        for file in [
            "state/same",
            "state/changed",
            "state/inner/file",
            "outside/file",
        ] {
            assert_eq!(fs::read_to_string(path(file)).unwrap(), file);
        }
        assert!(path("state/link").is_symlink() && !path("state/new").is_symlink());
        let after = fs::metadata(path("state/same")).unwrap();
        assert_eq!((after.ino(), after.mode()), (same.ino(), same.mode()));
        assert_eq!(
            fs::metadata(path("state/changed")).unwrap().mtime_nsec(),
            changed.mtime_nsec()
        );
    }

    #[test]
    fn a_directory_that_did_not_exist_is_removed_again() {
        let root = tempfile::tempdir().unwrap();
        let state = root.path().join("state");
        mirror(&state, &root.path().join("copy")).unwrap();
        fs::create_dir_all(state.join("made")).unwrap();
        mirror(&root.path().join("copy"), &state).unwrap();
        assert!(!state.exists());
    }
}
