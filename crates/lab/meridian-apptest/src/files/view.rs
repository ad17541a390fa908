//! One view of the user's files for commands that run side by side, as those of a drill do.

use kms_os::error::{explain, io_error};
use meridian_runner::{Environment, Workspace, own_program};
use std::{
    env,
    ffi::OsStr,
    path::{Path, PathBuf},
    process::Stdio,
};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    process::{Child, Command},
};

use super::{
    Isolation,
    coverage::{Coverage, outside_program},
    is_within, repository,
    sandbox::Sandbox,
    watch::FileWatch,
};
use crate::{HELPER_COMMAND, error::Error};

/// Why the files cannot be protected.
#[derive(Debug, thiserror::Error)]
#[error("your files cannot be protected: {0}")]
pub struct ViewError(String);

/// What the commands see of the files, until it is dropped.
pub struct FileView {
    /// Absent in place.
    sandbox: Option<Sandbox>,
    /// Keeps the overlays mounted. Two mounts of the same layers would not see each other's writes.
    holder: Option<Child>,
    watch: FileWatch,
    description: String,
    _workspace: Workspace,
}

impl From<Error> for ViewError {
    fn from(error: Error) -> Self {
        Self(explain(&error))
    }
}

impl FileView {
    /// Protects the working directory, `state` and the paths in `words`, unless a reason makes the
    /// commands run `in_place`. The directory `own` has none of the user's files.
    pub async fn create(
        words: &[String],
        state: &[PathBuf],
        own: &Path,
        in_place: Option<&str>,
    ) -> Result<Self, ViewError> {
        let here = env::current_dir().map_err(Error::System)?;
        let own = own.canonicalize().map_err(Error::System)?;
        let state = Vec::from_iter(state.iter().map(|path| here.join(path)));
        let direct = Coverage::find(&here, &state, words.iter(), &own);
        let outside = outside_program(words.iter()).map(|it| format!("`{it}`"));
        if let Some(reason) = in_place.or(outside.as_deref()) {
            let description = format!("your commands run in place, because of {reason}");
            return Ok(Self::with(direct, Isolation::InPlace, description).await?);
        }
        let description = "your commands write to an overlay of your files".to_owned();
        let why = match Self::with(direct.clone(), Isolation::Overlay, description).await {
            Err(Error::NoOverlay(why)) => why,
            result => return Ok(result?),
        };
        // A program that is given no path to it would find the original.
        let outer = |path: &&PathBuf| !is_within(path, std::slice::from_ref(&here));
        if let Some(path) = direct.state.iter().find(outer) {
            let path = path.display();
            return Err(ViewError(format!(
                "`{path}` needs an overlay, which cannot be used: {why}; pass --in-place"
            )));
        }
        let description = format!("your commands run in a copy of your files, because {why}");
        Ok(Self::with(direct, Isolation::Copy, description).await?)
    }

    async fn with(
        direct: Coverage,
        isolation: Isolation,
        description: String,
    ) -> Result<Self, Error> {
        let mut coverage = repository::cover(direct, isolation);
        // Nothing is put back, so a change of the state counts like any other.
        coverage.state.clear();
        let watchdog = ["local", "clean-up"].map(OsStr::new);
        let workspace = Workspace::with_watchdog(&watchdog, Stdio::null())?;
        // Also below an overlay, because a script may start a container, which writes past it.
        let watch = FileWatch::start(&coverage, Isolation::InPlace, workspace.path())?;
        let sandbox = match isolation {
            Isolation::InPlace => None,
            _ => Some(Sandbox::create(isolation, &coverage, &workspace, 0).await?),
        };
        let view = Self {
            holder: None,
            sandbox,
            watch,
            description,
            _workspace: workspace,
        };
        view.held(isolation).await
    }

    async fn held(mut self, isolation: Isolation) -> Result<Self, Error> {
        let (Some(sandbox), Isolation::Overlay) = (&self.sandbox, isolation) else {
            return Ok(self);
        };
        // The mounts need the directory of the profiles, which `configure` fills in later.
        sandbox.configure(&mut Environment::new("", "", ("", "")), &[])?;
        // It ends with its standard input, and so also if this process is killed.
        let mut command = sandbox.command(&["cat".to_owned()])?;
        command.stdin(Stdio::piped()).stdout(Stdio::piped());
        let holder = command.process_group(0).kill_on_drop(true).spawn();
        let holder = self.holder.insert(holder.map_err(Error::System)?);
        if let (Some(input), Some(output)) = (&mut holder.stdin, &mut holder.stdout) {
            let echoed = async { input.write_u8(0).await.and(output.read_u8().await) };
            echoed
                .await
                .map_err(io_error("mount an overlay on", ".".as_ref()))?;
        }
        Ok(self)
    }

    /// Whether the commands may change any file.
    pub fn is_in_place(&self) -> bool {
        self.sandbox.is_none()
    }

    /// Says how the files are protected.
    pub fn description(&self) -> &str {
        &self.description
    }

    /// Adds the private home and temporary directories to the commands' environment.
    pub fn configure(&self, environment: &mut Environment) -> Result<(), ViewError> {
        let mut sandbox = self.sandbox.iter();
        Ok(sandbox.try_for_each(|it| it.configure(environment, &[]))?)
    }

    /// Returns a command that sees these files, or `None` if it runs in place.
    pub fn command(&self, words: &[String]) -> Result<Option<Command>, ViewError> {
        let Some(holder) = &self.holder else {
            return Ok(self
                .sandbox
                .as_ref()
                .map(|it| it.command(words))
                .transpose()?);
        };
        let mut command = Command::new(own_program().map_err(Error::from)?);
        let pid = holder.id().unwrap_or_default().to_string();
        command
            .args([HELPER_COMMAND, "join", &pid, "--"])
            .args(words);
        Ok(Some(command))
    }

    /// Copies the files that the commands have written to `directory`.
    pub fn export(&self, directory: &Path) -> Result<(), ViewError> {
        Ok(self
            .sandbox
            .iter()
            .try_for_each(|it| it.export(directory))?)
    }

    /// Returns the real files that have changed, or `None` if there are too many to tell.
    pub fn changed_files(&self) -> Result<Option<Vec<String>>, ViewError> {
        let changed = self.watch.finish(&[]).map_err(Error::from)?;
        Ok(changed.map(|all| all.into_iter().map(|it| it.path).collect()))
    }
}
