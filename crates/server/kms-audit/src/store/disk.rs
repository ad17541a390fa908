//! File modes and free space.

use std::{fs::OpenOptions, io, os::unix::fs::OpenOptionsExt, path::Path};

/// Only the owner reads an audit log: it names keys, callers and encryption contexts.
const MODE: u32 = 0o600;

pub(crate) fn private() -> OpenOptions {
    let mut options = OpenOptions::new();
    options.write(true).mode(MODE);
    options
}

/// Whether so much more fits on the disk of a directory, above what is kept free.
pub(crate) fn has_room(directory: &Path, bytes: u64, reserve_bytes: u64) -> io::Result<bool> {
    let disk = rustix::fs::statvfs(directory)?;
    let free_bytes = disk.f_bavail.saturating_mul(disk.f_frsize);
    Ok(free_bytes >= reserve_bytes.saturating_add(bytes))
}
