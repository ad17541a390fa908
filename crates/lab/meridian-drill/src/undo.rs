//! Records how to undo a drill's faults before they begin, for `meridian drill heal`.
//!
//! Each drill has a private directory, which it keeps locked. The kernel releases the lock however
//! the drill ends, so an unlocked directory is abandoned.

mod local;
mod site;

use kms_os::file::{private_dir, read_to_string, replace_private, sync_parent};
use meridian_local::error::{Error, io_error};
use meridian_local::protocol::Action;
use rustix::{
    fs::{Access, access},
    process::geteuid,
};
use serde::{Deserialize, Serialize};
use std::{
    env,
    fs::{self, File, Permissions, TryLockError},
    io,
    os::unix::fs::{MetadataExt, PermissionsExt},
    path::{Path, PathBuf},
};
use tempfile::NamedTempFile;

pub(crate) use local::LocalUndo;
pub(crate) use site::{NodeRepair, SiteUndo};

const FILE: &str = "undo.json";

/// The content of an undo file.
#[derive(Serialize, Deserialize)]
#[serde(tag = "kind", rename_all = "kebab-case")]
pub(crate) enum Undo {
    Site(SiteUndo),
    Local(LocalUndo),
}

impl Undo {
    pub(crate) fn read(directory: &Path) -> Result<Self, Error> {
        let path = directory.join(FILE);
        let read = || Ok(serde_json::from_str(&read_to_string(&path)?)?);
        read().map_err(io_error("read", &path))
    }

    /// The name that confirms the healing.
    pub(crate) fn name(&self) -> &str {
        match self {
            Self::Site(undo) => &undo.name,
            Self::Local(undo) => &undo.name,
        }
    }
}

/// One drill's directory, locked by this process.
pub(crate) struct UndoDir {
    pub(crate) path: PathBuf,
    _lock: File,
}

impl UndoDir {
    pub(crate) fn create(undo: &Undo) -> Result<Self, Error> {
        let store = open_store()?;
        let create = || {
            let path = tempfile::Builder::new()
                .prefix(&format!("{}-", kms_os::system::now().to_iso_basic()))
                .permissions(Permissions::from_mode(0o700))
                .tempdir_in(&store)?
                .keep();
            sync_parent(&path)?;
            let lock = File::open(&path)?;
            lock.lock()?;
            Ok(Self { path, _lock: lock })
        };
        let created = create().map_err(io_error("write in", &store))?;
        created.write(undo)?;
        Ok(created)
    }

    /// Lists the directories of running and abandoned drills, oldest first.
    pub(crate) fn list() -> Result<Vec<PathBuf>, Error> {
        let store = open_store()?;
        let entries = fs::read_dir(&store).and_then(|it| it.map(|it| Ok(it?.path())).collect());
        let mut paths: Vec<PathBuf> = entries.map_err(io_error("read", &store))?;
        // A drill takes its lock before it writes the file.
        paths.retain(|path| path.join(FILE).exists());
        paths.sort();
        Ok(paths)
    }

    /// Returns `None` while another process owns the directory.
    pub(crate) fn claim(path: &Path) -> Result<Option<Self>, Error> {
        let lock = File::open(path).map_err(io_error("open", path))?;
        match lock.try_lock() {
            Ok(()) => Ok(Some(Self {
                path: path.into(),
                _lock: lock,
            })),
            Err(TryLockError::WouldBlock) => Ok(None),
            Err(TryLockError::Error(error)) => Err(io_error("lock", path)(error)),
        }
    }

    /// Replaces the file atomically, and fsyncs it.
    pub(crate) fn write(&self, undo: &Undo) -> Result<(), Error> {
        let path = self.path.join(FILE);
        let json = serde_json::to_vec_pretty(undo).map_err(kms_os::error::damaged(&path))?;
        Ok(replace_private(&path, &json)?)
    }

    /// Creates a file for a command's standard error. A fault's command inherits its lock, which
    /// shows that it still runs after the drill was killed. A started node would keep the lock.
    pub(crate) fn command_log(&self, action: Action) -> Option<NamedTempFile> {
        let log = NamedTempFile::with_prefix_in("stderr-", &self.path).ok()?;
        (matches!(action, Action::Start | Action::Resume) || log.as_file().lock().is_ok())
            .then_some(log)
    }

    pub(crate) fn has_running_command(&self) -> bool {
        let mut files = fs::read_dir(&self.path).into_iter().flatten().flatten();
        files.any(|it| File::open(it.path()).is_ok_and(|log| log.try_lock().is_err()))
    }

    pub(crate) fn remove(&self) {
        // If it stays, the next drill finds it again.
        let _ = fs::remove_dir_all(&self.path);
    }
}

fn open_store() -> Result<PathBuf, Error> {
    let user = geteuid().as_raw();
    let open = |store: PathBuf| {
        private_dir(&store)?;
        // Whoever can write here chooses the commands that `heal` runs.
        let is_private = |it: fs::Metadata| it.uid() == user && it.mode() & 0o022 == 0;
        if store.symlink_metadata().is_ok_and(is_private)
            && access(&store, Access::WRITE_OK).is_ok()
        {
            return Ok(store);
        }
        let why = "it must be writable by you alone; set XDG_STATE_HOME to use another directory";
        Err(io_error("use", &store)(io::Error::other(why)))
    };
    let state = env::var_os("XDG_STATE_HOME").map(PathBuf::from);
    let state = state.filter(|it| it.is_absolute());
    let state = state.or_else(|| Some(env::home_dir()?.join(".local/state")));
    let store = state.map(|it| it.join("meridian/drills"));
    // The user of a container often has no home.
    let fallback = || env::temp_dir().join(format!(".meridian-drills-{user}"));
    open(
        store
            .filter(|it| private_dir(it).is_ok())
            .unwrap_or_else(fallback),
    )
}
