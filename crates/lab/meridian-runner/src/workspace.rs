//! A temporary directory for users' commands, and the cleanup after them.
//!
//! A watchdog process does the cleanup, so that it also happens if this process is killed.

use kms_os::error::io_error;
use std::{
    ffi::OsStr,
    fs::Permissions,
    io,
    os::unix::{fs::PermissionsExt, process::CommandExt},
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
    sync::atomic::{AtomicU64, Ordering},
};

use super::{CommandError, Environment, WORKSPACE_PREFIX, home, process::kill_commands};
use crate::{mirror::remove_tree, own_program};

/// Owns the processes of the user's commands. Dropping it waits for the cleanup.
pub struct Workspace {
    path: PathBuf,
    commands: AtomicU64,
    watchdog: Child,
}

impl Workspace {
    /// The name of the home directory whose new files [`clean_up`] moves to the real one.
    pub const HOME: &str = "home";

    /// Creates the directory, and gives `environment` a home directory in it.
    pub fn create(environment: &mut Environment) -> Result<Self, CommandError> {
        let workspace = Self::with_watchdog(&["local", "clean-up"].map(OsStr::new), Stdio::null())?;
        let private = workspace.path.join(Self::HOME);
        home::link_entries(&private, Path::to_owned)?;
        home::configure(&private, environment, &[])?;
        Ok(workspace)
    }

    /// Creates the directory. The watchdog is this program with `arguments` and the directory. It
    /// keeps `held` open, and must call [`clean_up`] when its standard input ends.
    pub fn with_watchdog(arguments: &[&OsStr], held: Stdio) -> Result<Self, CommandError> {
        let parent = std::env::temp_dir();
        let mut builder = tempfile::Builder::new();
        builder
            .prefix(WORKSPACE_PREFIX)
            .permissions(Permissions::from_mode(0o700));
        let directory = parent
            .canonicalize()
            .and_then(|parent| builder.tempdir_in(parent));
        let directory = directory.map_err(io_error("write", &parent))?;
        let program = own_program()?;
        let watchdog = Command::new(&program)
            .args(arguments)
            .arg(directory.path())
            .stdin(Stdio::piped())
            .stdout(held)
            // Out of the reach of Ctrl-C, and of a signal to this process's group.
            .process_group(0)
            .spawn()
            .map_err(io_error("run", &program))?;
        Ok(Self {
            path: directory.keep(),
            commands: AtomicU64::new(0),
            watchdog,
        })
    }

    /// Returns the directory, in which the caller may keep files too.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Cleans up, and returns whether that has succeeded. The watchdog prints its errors.
    pub fn close(mut self) -> bool {
        self.watchdog.wait().is_ok_and(|status| status.success())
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

/// Kills the commands of the workspace in `path`, and removes it.
pub fn clean_up(path: &Path) -> Result<(), CommandError> {
    let name = path.file_name().unwrap_or_default();
    if !name.to_string_lossy().starts_with(WORKSPACE_PREFIX) {
        return Err(io_error("clean up", path)(io::ErrorKind::InvalidInput.into()).into());
    }
    let killed = kill_commands(path);
    home::move_new_entries(&path.join(Workspace::HOME))?;
    remove_tree(path)?;
    killed
}
