//! File operations. Everything that is created is private to its owner.

use sha2::{Digest, Sha256};
use std::{
    fs::{self, DirBuilder, File, TryLockError},
    io::{self, Read, Write},
    os::unix::fs::{DirBuilderExt, OpenOptionsExt},
    path::Path,
};

use crate::error::{Error, io_error, malformed};

/// Takes a shared lock on the lock file of a node or supervisor, so that it cannot start while the
/// returned file is open. Fails if it is running. A copy without the file has nothing to lock.
pub fn lock_if_stopped(path: &Path) -> Result<Option<File>, Error> {
    let file = match File::open(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        opened => opened.map_err(io_error("open", path))?,
    };
    match file.try_lock_shared() {
        Ok(()) => Ok(Some(file)),
        Err(TryLockError::WouldBlock) => Err(Error::Running(path.parent().unwrap_or(path).into())),
        Err(TryLockError::Error(error)) => Err(io_error("lock", path)(error)),
    }
}

/// Copies a file to a new one, creating its directory, and compares the two.
pub fn copy_file(from: &Path, to: &Path) -> Result<(), Error> {
    let mut source = open_regular(from)?;
    io::copy(&mut source, &mut create(to)?).map_err(io_error("write", to))?;
    match sha256(from)? == sha256(to)? {
        true => Ok(()),
        false => Err(Error::Verification(format!(
            "the copy of `{}` differs from it",
            from.display()
        ))),
    }
}

/// Copies a directory with [`copy_file`], following symbolic links. Returns the number of files.
pub fn copy_tree(from: &Path, to: &Path) -> Result<u64, Error> {
    create_dir(to)?;
    let mut files = 0;
    for name in list(from)? {
        let from = from.join(&name);
        let to = to.join(&name);
        files += match from.is_dir() {
            true => copy_tree(&from, &to)?,
            false => copy_file(&from, &to).map(|()| 1)?,
        };
    }
    Ok(files)
}

/// The names in a directory, sorted.
pub(crate) fn list(dir: &Path) -> Result<Vec<std::ffi::OsString>, Error> {
    let entries = fs::read_dir(dir).map_err(io_error("list", dir))?;
    let names: io::Result<Vec<_>> = entries.map(|entry| Ok(entry?.file_name())).collect();
    let mut names = names.map_err(io_error("list", dir))?;
    names.sort();
    Ok(names)
}

pub(crate) fn read_limited(path: &Path, limit_mib: u64) -> Result<Vec<u8>, Error> {
    let file = open_regular(path)?;
    let len_bytes = file.metadata().map_err(io_error("read", path))?.len();
    if len_bytes > limit_mib << 20 {
        let path = path.to_owned();
        return Err(Error::TooLarge { path, limit_mib });
    }
    // Reserved at once: a buffer that grows would leave copies of a secret behind.
    let mut bytes = Vec::with_capacity(len_bytes as usize + 1);
    let read = file.take(len_bytes).read_to_end(&mut bytes);
    read.map_err(io_error("read", path))?;
    Ok(bytes)
}

pub(crate) fn write_file(path: &Path, bytes: &[u8]) -> Result<(), Error> {
    let written = create(path)?.write_all(bytes);
    written.map_err(io_error("write", path))
}

pub(crate) fn create_dir(dir: &Path) -> Result<(), Error> {
    let created = DirBuilder::new().recursive(true).mode(0o700).create(dir);
    created.map_err(io_error("create", dir))
}

/// Removes a file or a directory tree, if it exists.
pub(crate) fn remove(path: &Path) -> Result<(), Error> {
    let removed = match path.is_dir() {
        true => fs::remove_dir_all(path),
        false => fs::remove_file(path),
    };
    match removed {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed.map_err(io_error("remove", path)),
    }
}

/// Makes a file or a directory tree durable.
pub(crate) fn sync_tree(path: &Path) -> Result<(), Error> {
    if path.is_dir() {
        for name in list(path)? {
            sync_tree(&path.join(name))?;
        }
    }
    sync(path)
}

pub(crate) fn sync(path: &Path) -> Result<(), Error> {
    kms_os::file::sync(path).map_err(io_error("sync", path))
}

/// Opening a pipe would wait for its writer.
fn open_regular(path: &Path) -> Result<File, Error> {
    let metadata = fs::metadata(path).map_err(io_error("read", path))?;
    if !metadata.is_file() {
        return Err(malformed(path, "a regular file", "check the path"));
    }
    File::open(path).map_err(io_error("read", path))
}

fn create(path: &Path) -> Result<File, Error> {
    path.parent().map_or(Ok(()), create_dir)?;
    let mut options = File::options();
    let created = options.write(true).create_new(true).mode(0o600).open(path);
    created.map_err(io_error("create", path))
}

fn sha256(path: &Path) -> Result<[u8; 32], Error> {
    let mut file = open_regular(path)?;
    let mut hash = Sha256::new();
    let mut buffer = vec![0; 256 << 10];
    loop {
        let read = file.read(&mut buffer).map_err(io_error("read", path))?;
        match buffer.get(..read) {
            Some(bytes) if read > 0 => hash.update(bytes),
            _ => return Ok(hash.finalize().into()),
        }
    }
}
