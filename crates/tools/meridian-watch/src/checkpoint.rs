//! The watcher's progress, in a file that is replaced atomically.

use kms_audit::Cursor;
use kms_os::{
    error::{FileError, damaged, io_error},
    file::{read_text_file, replace},
};
use kms_types::NodeId;
use serde::{Deserialize, Serialize};
use std::{
    collections::{BTreeMap, BTreeSet},
    fs::{self, File, TryLockError},
    io,
    path::{Path, PathBuf},
};

use crate::{Error, threshold::Counters};

const VERSION: u32 = 1;

/// Every alert from before these cursors has been delivered.
#[derive(Serialize, Deserialize)]
pub(crate) struct Checkpoint {
    version: u32,
    /// The start time for Regions that did not respond in the first run.
    since_s: u32,
    pub(crate) regions: BTreeMap<String, RegionProgress>,
    pub(crate) counters: Counters,
}

#[derive(Default, Serialize, Deserialize)]
pub(crate) struct RegionProgress {
    /// A log without a cursor is read from this Region time on.
    pub(crate) since_s: u32,
    /// The id of each member's current log.
    pub(crate) logs: BTreeMap<NodeId, String>,
    /// By log id, and for a copy by `<log id>@<node that has the copy>`.
    pub(crate) cursors: BTreeMap<String, Cursor>,
    /// The nodes that were reported as unreadable. `None` is the whole Region.
    pub(crate) unreadable: BTreeSet<Option<NodeId>>,
}

impl Checkpoint {
    pub(crate) fn new(since_s: u32) -> Self {
        Self {
            version: VERSION,
            since_s,
            regions: BTreeMap::new(),
            counters: Counters::default(),
        }
    }

    pub(crate) fn region(&mut self, name: &str) -> &mut RegionProgress {
        self.regions
            .entry(name.to_owned())
            .or_insert_with(|| RegionProgress {
                since_s: self.since_s,
                ..RegionProgress::default()
            })
    }
}

/// Exclusive access to a checkpoint file.
pub(crate) struct CheckpointFile {
    path: PathBuf,
    saved: Vec<u8>,
    _lock: File,
}

impl CheckpointFile {
    pub(crate) fn lock(path: &Path) -> Result<Self, Error> {
        if let Some(parent) = path.parent() {
            fs::create_dir_all(parent).map_err(io_error("create", parent))?;
        }
        // The checkpoint itself cannot hold the lock, because each save replaces it.
        let lock_path = path.with_added_extension("lock");
        let lock = File::options().create(true).append(true).open(&lock_path);
        let lock = lock.map_err(io_error("create", &lock_path))?;
        lock.try_lock().map_err(|error| match error {
            TryLockError::WouldBlock => Error::CheckpointInUse(path.to_owned()),
            TryLockError::Error(error) => io_error("lock", &lock_path)(error).into(),
        })?;
        Ok(Self {
            path: path.to_owned(),
            saved: Vec::new(),
            _lock: lock,
        })
    }

    pub(crate) fn load(&self) -> Result<Option<Checkpoint>, FileError> {
        let text = match read_text_file(&self.path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            text => text.map_err(io_error("read", &self.path))?,
        };
        let checkpoint: Checkpoint = serde_json::from_str(&text).map_err(damaged(&self.path))?;
        match checkpoint.version {
            VERSION => Ok(Some(checkpoint)),
            found => Err(FileError::UnknownVersion {
                path: self.path.clone(),
                found,
                known: VERSION,
            }),
        }
    }

    /// Writes the checkpoint durably, unless it is unchanged.
    pub(crate) fn save(&mut self, checkpoint: &Checkpoint) -> Result<(), FileError> {
        let bytes = serde_json::to_vec(checkpoint).map_err(damaged(&self.path))?;
        if bytes != self.saved {
            replace(&self.path, &bytes).map_err(io_error("write", &self.path))?;
            self.saved = bytes;
        }
        Ok(())
    }
}
