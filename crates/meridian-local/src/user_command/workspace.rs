//! A temporary directory with the copies of the user's state, and the cleanup after a run.
//!
//! A watchdog process does the cleanup if this process is killed.

use kms_os::{
    error::{FileError, io_error},
    file::private_dir,
};
use std::{
    fs, io,
    os::unix::{fs::symlink, process::CommandExt},
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
    sync::atomic::{AtomicU64, Ordering},
    thread,
    time::{Duration, Instant},
};

use super::{CommandError, process::kill_marked};
use crate::{mirror::mirror, running::own_program};

pub(super) const MAX_STATE_FILES: u64 = 100_000;
pub(super) const MAX_STATE_MIB: u64 = 1_024;
const PREFIX: &str = "meridian-run-";
/// The name of the state as the user had it.
const ORIGINAL: &str = "original";
/// How long nodes that are stopping may keep writing into the directory.
const REMOVAL_TIMEOUT: Duration = Duration::from_secs(20);

/// Owns the processes of the user's commands and the directories that they may change.
///
/// Dropping it has the effect of [`Workspace::close`], with errors printed.
pub struct Workspace {
    path: PathBuf,
    state: Vec<PathBuf>,
    commands: AtomicU64,
    watchdog: Child,
}

impl Workspace {
    /// Creates the directory and copies the `state` directories, which need not exist.
    pub fn create(state: &[PathBuf]) -> Result<Self, CommandError> {
        let directory = tempfile::Builder::new().prefix(PREFIX).tempdir();
        let directory = directory.map_err(io_error("write", &std::env::temp_dir()))?;
        fs::set_permissions(
            &directory,
            std::os::unix::fs::PermissionsExt::from_mode(0o700),
        )
        .map_err(io_error("write", directory.path()))?;
        private_dir(&directory.path().join(ORIGINAL))?;
        let program = own_program().map_err(|error| CommandError::Workspace(error.into()))?;
        let watchdog = Command::new(&program)
            .args(["local", "clean-up"])
            .arg(directory.path())
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            // Out of the reach of Ctrl-C, and of a signal to this process's group.
            .process_group(0)
            .spawn()
            .map_err(io_error("run", &program))?;
        let workspace = Self {
            path: directory.keep(),
            state: state.to_vec(),
            commands: AtomicU64::new(0),
            watchdog,
        };
        workspace.save_state(ORIGINAL)?;
        Ok(workspace)
    }

    /// Returns the directory, in which the caller may keep files too.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Copies the state directories, under a name.
    pub fn save_state(&self, name: &str) -> Result<(), CommandError> {
        let copies = self.path.join(name);
        private_dir(&copies)?;
        for (number, directory) in self.state.iter().enumerate() {
            check_size(directory)?;
            let copy = copies.join(number.to_string());
            mirror(directory, &copy)?;
            // Written last, so that a partial copy is never restored.
            let origin = copy.with_extension("origin");
            if !origin.is_symlink() {
                symlink(directory, &origin).map_err(io_error("write", &origin))?;
            }
        }
        Ok(())
    }

    /// Returns the state directories to the copies of this name.
    pub fn restore_state(&self, name: &str) -> Result<(), CommandError> {
        restore(&self.path.join(name))
    }

    /// Returns the state directories to what they were at the start.
    pub fn restore_original_state(&self) -> Result<(), CommandError> {
        self.restore_state(ORIGINAL)
    }

    /// Kills the commands, puts the state back and removes the directory.
    pub fn close(mut self) -> Result<(), CommandError> {
        let result = clean_up(&self.path);
        // It would only repeat the attempt.
        let _ = self.watchdog.kill();
        result
    }

    pub(super) fn next_command_id(&self) -> PathBuf {
        self.path
            .join(self.commands.fetch_add(1, Ordering::Relaxed).to_string())
    }
}

impl Drop for Workspace {
    fn drop(&mut self) {
        // This closes the watchdog's standard input, which starts its cleanup.
        let _ = self.watchdog.wait();
    }
}

/// Cleans up after the workspace in `path`. If the state cannot be put back, its copy is kept.
pub fn clean_up(path: &Path) -> Result<(), CommandError> {
    let name = path.file_name().unwrap_or_default();
    if !name.to_string_lossy().starts_with(PREFIX) {
        return Err(io_error("clean up", path)(io::ErrorKind::InvalidInput.into()).into());
    }
    kill_marked(path);
    restore(&path.join(ORIGINAL))?;
    let deadline = Instant::now() + REMOVAL_TIMEOUT;
    loop {
        // Mirroring something that does not exist also removes read-only directories.
        match mirror(&path.with_extension("absent"), path) {
            Err(_) if Instant::now() < deadline => thread::sleep(Duration::from_millis(100)),
            removed => return Ok(removed?),
        }
    }
}

/// Restores every complete copy in `copies`, and returns the first error.
fn restore(copies: &Path) -> Result<(), CommandError> {
    let mut result = Ok(());
    for entry in fs::read_dir(copies).map_err(io_error("read", copies))? {
        let origin = entry.map_err(io_error("read", copies))?.path();
        if origin.extension().is_some() {
            let directory = fs::read_link(&origin).map_err(io_error("read", &origin))?;
            let copy = origin.with_extension("");
            let restored: Result<(), FileError> = mirror(&copy, &directory);
            let failed = |source| CommandError::StateNotRestored {
                directory,
                copy,
                source,
            };
            result = result.and(restored.map_err(failed));
        }
    }
    result
}

fn check_size(root: &Path) -> Result<(), CommandError> {
    let mut files = 0;
    let mut bytes = 0;
    // `mirror` reports the entries that cannot be read.
    for entry in walkdir::WalkDir::new(root).into_iter().flatten() {
        files += 1;
        bytes += entry.metadata().map_or(0, |metadata| metadata.len());
        if files > MAX_STATE_FILES || bytes > MAX_STATE_MIB << 20 {
            return Err(CommandError::StateTooLarge(root.to_owned()));
        }
    }
    Ok(())
}
