//! Mounts copy-on-write overlays over the covered directories, in a mount namespace of one command.
//!
//! Linux 5.11 allows that without privileges, unless user namespaces are turned off.

use clap::Args;
use kms_os::{
    error::{FileError, io_error},
    platform::mounts,
};
use meridian_runner::mirror::set_opaque;
use rustix::process::geteuid;
use std::{
    env,
    ffi::OsString,
    fs,
    os::{fd::OwnedFd, unix::process::CommandExt},
    path::{Path, PathBuf},
    process::Command,
};

use super::{below, coverage::Coverage, is_within, outermost};

/// The arguments of the process that mounts the overlays, and then becomes the command.
#[derive(Debug, Args)]
pub struct EnterArgs {
    /// The sandbox's tree, with the upper layers in `files` and the private home in `home`.
    tree: PathBuf,
    /// An empty directory on the same file system.
    scratch: PathBuf,
    #[arg(long)]
    mount: Vec<PathBuf>,
    /// A home directory whose `.aws` is replaced.
    #[arg(long)]
    home: Vec<PathBuf>,
    /// Without a command, this only checks that the mounts work.
    #[arg(last = true)]
    command: Vec<OsString>,
}

/// The arguments of a process that takes the overlays of another, and then becomes the command.
#[derive(Debug, Args)]
pub struct JoinArgs {
    /// The process that has mounted them.
    holder: u32,
    #[arg(last = true)]
    command: Vec<OsString>,
}

/// Returns the directories to mount over, or why there are none.
pub(super) fn mount_points(coverage: &Coverage, covers_home: bool) -> Result<Vec<PathBuf>, String> {
    let mounted = mounts::mount_points();
    // An overlay would hide the mounts below it.
    let is_suitable = |path: &&Path| {
        path.is_dir()
            && !path.is_symlink()
            && mounted.iter().all(|it| it == path || !it.starts_with(path))
    };
    let points = coverage.roots.iter().map(|root| {
        // A mount point can be neither removed nor replaced, so the parent is preferred.
        let parent = root
            .parent()
            .filter(|_| !coverage.working_directory.starts_with(root));
        let found = parent.into_iter().chain([root.as_path()]).find(is_suitable);
        found
            .map(Path::to_owned)
            .ok_or_else(|| format!("there is a mount point in or beside `{}`", root.display()))
    });
    let home = coverage
        .home
        .clone()
        .filter(|home| covers_home && is_suitable(&home.as_path()));
    points
        .chain(home.map(Ok))
        .collect::<Result<_, _>>()
        .map(outermost)
}

/// Returns `HOME`, and the directory that programs use when that variable is dropped.
pub(super) fn real_homes() -> Vec<PathBuf> {
    let users = fs::read_to_string("/etc/passwd").unwrap_or_default();
    let id = geteuid().as_raw().to_string();
    let own = users
        .lines()
        .find(|line| line.split(':').nth(2) == Some(&id));
    let listed = own
        .and_then(|line| line.split(':').nth(5))
        .map(PathBuf::from);
    env::home_dir()
        .into_iter()
        .chain(listed)
        .flat_map(fs::canonicalize)
        .collect()
}

impl EnterArgs {
    /// Returns only if there is no command, or on an error.
    pub(crate) fn run(self) -> Result<(), FileError> {
        let here = env::current_dir().map_err(io_error("find", Path::new(".")))?;
        set_opaque(&self.scratch)
            .map_err(io_error("set an extended attribute on", &self.scratch))?;
        mounts::enter_namespace().map_err(io_error("create a mount namespace for", &here))?;
        // Everything is opened first, because a mount may hide the paths of the next one.
        let mut layers = Vec::new();
        for (number, point) in self.mount.iter().enumerate() {
            let work = self.scratch.join(number.to_string());
            fs::create_dir(&work).map_err(io_error("create", &work))?;
            layers.push((
                point,
                [
                    open(point)?,
                    open(&below(&self.tree.join("files"), point))?,
                    open(&work)?,
                ],
            ));
        }
        // A socket does not connect through an overlay. One may vanish at any time.
        let sockets = outermost(mounts::listening_sockets())
            .into_iter()
            .filter(|path| is_within(path, &self.mount));
        let sockets: Vec<_> = sockets
            .filter_map(|path| Some((open(&path).ok()?, path)))
            .collect();
        let tree = open(&self.tree)?;
        for (point, layer) in layers {
            mounts::mount_overlay(point, &layer).map_err(io_error("mount an overlay on", point))?;
        }
        for (socket, path) in sockets {
            let _ = bind(&socket, &path);
        }
        let in_tree = |name: &str| {
            mounts::open(Some(&tree), name.as_ref()).map_err(io_error("open", name.as_ref()))
        };
        // With TMPDIR in a covered directory, the program would come across its own layers.
        if let Some(job) = self
            .tree
            .parent()
            .filter(|it| is_within(it, &self.mount) && it.exists())
        {
            mounts::mount_empty(job).map_err(io_error("hide", job))?;
            for name in ["home", "tmp"]
                .into_iter()
                .filter(|_| !self.command.is_empty())
            {
                let path = self.tree.join(name);
                fs::create_dir_all(&path).map_err(io_error("create", &path))?;
                bind(&in_tree(name)?, &path)?;
            }
        }
        for aws in self.home.iter().map(|home| home.join(".aws")) {
            if aws.is_dir() {
                bind(&in_tree("home/.aws")?, &aws)?;
            }
        }
        become_command(&here, &self.command)
    }
}

impl JoinArgs {
    /// Returns only if there is no command, or on an error.
    pub(crate) fn run(self) -> Result<(), FileError> {
        let here = env::current_dir().map_err(io_error("find", Path::new(".")))?;
        mounts::join_namespace(self.holder).map_err(io_error("join the overlay of", &here))?;
        become_command(&here, &self.command)
    }
}

fn become_command(here: &Path, command: &[OsString]) -> Result<(), FileError> {
    // The current directory still refers to what lies below the overlay.
    env::set_current_dir(here).map_err(io_error("enter", here))?;
    match command.split_first() {
        Some((program, arguments)) => Err(io_error("run", Path::new(program))(
            Command::new(program).args(arguments).exec(),
        )),
        None => Ok(()),
    }
}

fn open(path: &Path) -> Result<OwnedFd, FileError> {
    mounts::open(None, path).map_err(io_error("open", path))
}

fn bind(source: &OwnedFd, target: &Path) -> Result<(), FileError> {
    mounts::bind(source, target).map_err(io_error("mount", target))
}
