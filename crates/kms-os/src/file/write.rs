//! Writes files that only their owner can read, atomically and durably: after a crash or a power
//! cut the path has its earlier content or all of the new one.

use rustix::{
    fs::{CWD, RenameFlags, renameat_with},
    io::Errno,
    process::{Pid, test_kill_process},
};
use std::{
    fs::{self, File},
    io::{self, Write},
    os::unix::fs::{MetadataExt, OpenOptionsExt, chown},
    path::{Path, PathBuf},
    process,
};

/// Creates a file. Fails with [`io::ErrorKind::AlreadyExists`] instead of overwriting one.
pub fn create(path: &Path, bytes: &[u8]) -> io::Result<()> {
    write_then(path, bytes, |temporary| {
        match renameat_with(CWD, temporary, CWD, path, RenameFlags::NOREPLACE) {
            // Network file systems lack the flag, and a hard link never overwrites either.
            Err(Errno::INVAL | Errno::NOSYS | Errno::NOTSUP) => {
                fs::hard_link(temporary, path).and_then(|()| fs::remove_file(temporary))
            }
            renamed => Ok(renamed?),
        }
    })
}

/// Creates a file, or replaces whatever has its name.
pub fn replace(path: &Path, bytes: &[u8]) -> io::Result<()> {
    write_then(path, bytes, |temporary| fs::rename(temporary, path))
}

/// Replaces the content of an existing file. A symbolic link is followed, and the file keeps its
/// owner, so that an administrator can update a file that belongs to a service.
pub fn update(path: &Path, bytes: &[u8]) -> io::Result<()> {
    let path = fs::canonicalize(path)?;
    let before = fs::metadata(&path)?;
    write_then(&path, bytes, |temporary| {
        if fs::metadata(temporary)?.uid() != before.uid() {
            chown(temporary, Some(before.uid()), Some(before.gid()))?;
        }
        fs::rename(temporary, &path)
    })
}

/// Removes a file durably. A missing file is not an error.
pub fn remove(path: &Path) -> io::Result<()> {
    match fs::remove_file(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed.and_then(|()| sync_parent(path)),
    }
}

/// Syncs the directory that contains `path`, which makes a new or removed name durable.
pub fn sync_parent(path: &Path) -> io::Result<()> {
    File::open(parent(path))?.sync_all()
}

fn parent(path: &Path) -> &Path {
    let parent = path.parent().filter(|it| !it.as_os_str().is_empty());
    parent.unwrap_or(Path::new("."))
}

/// Writes a temporary file beside `path`, which `publish` moves into place.
fn write_then(
    path: &Path,
    bytes: &[u8],
    publish: impl FnOnce(&Path) -> io::Result<()>,
) -> io::Result<()> {
    let temporary = temporary_path(path)?;
    let mut options = File::options();
    let options = options.write(true).create_new(true).mode(0o600);
    let mut file = options.open(&temporary)?;
    let written = file.write_all(bytes).and_then(|()| file.sync_all());
    if let Err(error) = written.and_then(|()| publish(&temporary)) {
        // The first error is the one to report; the next write removes the file otherwise.
        let _ = fs::remove_file(&temporary);
        return Err(error);
    }
    sync_parent(path)
}

/// Returns a name that no concurrent writer uses. Removes the temporary files that killed
/// processes have left for this path, because they may hold keys.
fn temporary_path(path: &Path) -> io::Result<PathBuf> {
    let name = path.file_name().ok_or(io::ErrorKind::InvalidInput)?;
    let prefix = format!(".{}.partial-", name.to_string_lossy());
    let own = parent(path).join(format!("{prefix}{}", process::id()));
    for entry in fs::read_dir(parent(path))? {
        let entry = entry?;
        let name = entry.file_name();
        let pid = name.to_str().and_then(|name| name.strip_prefix(&prefix));
        let pid = pid.and_then(|pid| pid.parse::<u32>().ok());
        if pid.is_some_and(|pid| pid == process::id() || has_ended(pid)) {
            remove(&entry.path())?;
        }
    }
    Ok(own)
}

fn has_ended(pid: u32) -> bool {
    let pid = i32::try_from(pid).ok().and_then(Pid::from_raw);
    pid.is_none_or(|pid| test_kill_process(pid) == Err(Errno::SRCH))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::symlink;

    #[test]
    fn create_never_overwrites_and_leaves_no_temporary_file() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("key");
        fs::write(dir.path().join(format!(".key.partial-{}", i32::MAX)), "old").unwrap();
        create(&path, b"first").unwrap();
        let refused = create(&path, b"second").unwrap_err();
        assert_eq!(refused.kind(), io::ErrorKind::AlreadyExists);
        assert_eq!(fs::read(&path).unwrap(), b"first");
        assert_eq!(fs::metadata(&path).unwrap().mode() & 0o777, 0o600);
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 1);
    }

    #[test]
    fn update_writes_through_a_link() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("key");
        let link = dir.path().join("link");
        create(&path, b"first").unwrap();
        symlink(&path, &link).unwrap();
        update(&link, b"second").unwrap();
        assert!(link.is_symlink());
        assert_eq!(fs::read(&path).unwrap(), b"second");
    }
}
