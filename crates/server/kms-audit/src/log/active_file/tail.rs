//! Read access to the durable part of the active file, for copying it to another node.

use parking_lot::{Mutex, MutexGuard};
use std::{fs::File, io, os::unix::fs::MetadataExt, path::Path, sync::Arc};

use super::full_name::FullName;

/// The active file, opened for reading.
#[derive(Debug)]
pub struct ActiveTail {
    /// The name that the file gets when it is full.
    pub name: String,
    /// The file. It stays readable after it is rotated and compressed.
    pub file: File,
    /// How much of it was durable when it was opened.
    pub length_bytes: u64,
}

/// What the writer publishes about an active file that has records.
#[derive(Debug, Clone)]
pub(super) struct Published {
    /// The name that the file gets when it is full.
    pub(super) name: FullName,
    pub(super) inode: u64,
    pub(super) length_bytes: u64,
}

/// Shared between the writer and the readers of the active file.
#[derive(Debug, Clone, Default)]
pub(crate) struct SharedTail(Arc<Mutex<Option<Published>>>);

impl SharedTail {
    pub(super) fn lock(&self) -> MutexGuard<'_, Option<Published>> {
        self.0.lock()
    }

    pub(crate) fn open(&self, directory: &Path, stem: &str) -> io::Result<Option<ActiveTail>> {
        let Some(published) = self.lock().clone() else {
            return Ok(None);
        };
        // The name comes first: it is right only if the file has not been rotated yet.
        let path = published.name.free_path(directory, stem)?;
        let file = File::open(directory.join(format!("{stem}.jsonl")))?;
        if file.metadata()?.ino() != published.inode {
            return Err(io::ErrorKind::Interrupted.into());
        }
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        Ok(Some(ActiveTail {
            name: name.into_owned(),
            file,
            length_bytes: published.length_bytes,
        }))
    }
}
