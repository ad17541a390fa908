//! The agent's knowledge of each Region, and the file that keeps it across restarts.

use kms_client::{Failover, UnusableKey};
use kms_os::{
    error::{FileError, damaged, explain, io_error},
    file::{private_dir, read_text_file, replace_private},
};
use kms_types::Region;
use parking_lot::{Mutex, MutexGuard};
use serde::{Deserialize, Serialize};
use std::{
    collections::BTreeMap,
    io,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};
use tokio::{sync::Notify, task::spawn_blocking, time::sleep};

use crate::{
    Error,
    aliases::{AccountAlias, AliasTarget, Aliases, PinnedAlias},
};

const FILE_VERSION: u32 = 1;
const SAVE_RETRY_PAUSE: Duration = Duration::from_secs(10);

pub(crate) struct RegionMemory {
    pub(crate) region: Region,
    pub(crate) failover: Arc<Failover>,
    aliases: Mutex<Aliases>,
    /// Locked during a write, so that an older snapshot cannot replace a newer one.
    path: Option<Mutex<PathBuf>>,
    changed: Arc<Notify>,
}

#[derive(Default, Serialize, Deserialize)]
struct StateFile {
    version: u32,
    aliases: Vec<(AccountAlias, AliasTarget)>,
    unusable_keys: Vec<UnusableKey>,
}

impl RegionMemory {
    pub(crate) fn open(
        region: Region,
        pins: &[PinnedAlias],
        directory: Option<&Path>,
    ) -> Result<Self, Error> {
        let mut pinned = BTreeMap::new();
        for pin in pins.iter().filter(|pin| pin.region == region.as_str()) {
            let earlier = pinned.insert(pin.alias.clone(), pin.key.clone());
            if earlier.is_some_and(|key| key != pin.key) {
                return Err(Error::PinnedTwice(pin.alias.name.clone()));
            }
        }
        directory
            .map(private_dir)
            .transpose()
            .map_err(Error::SaveState)?;
        let path = directory.map(|directory| directory.join(format!("agent-{region}.json")));
        let saved = path.as_deref().map(load).transpose();
        let saved = saved.map_err(Error::LoadState)?.unwrap_or_default();
        let changed = Arc::<Notify>::default();
        Ok(Self {
            failover: Failover::resume(region.as_str(), saved.unusable_keys, changed.clone()),
            aliases: Mutex::new(Aliases::new(saved.aliases, pinned, changed.clone())),
            path: path.map(Mutex::new),
            region,
            changed,
        })
    }

    pub(crate) fn aliases(&self) -> MutexGuard<'_, Aliases> {
        self.aliases.lock()
    }

    pub(crate) fn save(&self) -> Result<(), FileError> {
        let Some(path) = &self.path else {
            return Ok(());
        };
        let path = path.lock();
        let aliases = self.aliases().learned();
        let file = StateFile {
            version: FILE_VERSION,
            aliases,
            unusable_keys: self.failover.unusable_keys(),
        };
        replace_private(&path, &serde_json::to_vec(&file).map_err(damaged(&path))?)
    }

    /// Saves after each change. Requests do not wait for it, so a full disk does not stop them.
    pub(crate) async fn keep_saving(self: Arc<Self>) {
        while self.path.is_some() {
            self.changed.notified().await;
            let memory = self.clone();
            if let Ok(Err(error)) = spawn_blocking(move || memory.save()).await {
                tracing::error!(
                    error = explain(&error),
                    "cannot save aliases and key states"
                );
                sleep(SAVE_RETRY_PAUSE).await;
                self.changed.notify_one();
            }
        }
    }
}

fn load(path: &Path) -> Result<StateFile, FileError> {
    let text = match read_text_file(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(StateFile::default()),
        result => result.map_err(io_error("read", path))?,
    };
    let file: StateFile = serde_json::from_str(&text).map_err(damaged(path))?;
    match file.version {
        FILE_VERSION => Ok(file),
        found => Err(FileError::UnknownVersion {
            path: path.to_owned(),
            found,
            known: FILE_VERSION,
        }),
    }
}
