//! The files that the commands of one job see, with checkpoints to return to.
//!
//! The current tree and each checkpoint have `files`, `home` and `tmp`. `files` repeats the layout
//! of the file system, and holds either the upper layers of the overlays or whole copies.

use kms_os::error::io_error;
use meridian_runner::{
    Environment, Workspace, home,
    mirror::{mirror_except, remove_tree},
    own_program,
};
use std::{
    env, fs,
    path::{Path, PathBuf},
};
use tokio::process::Command;

use super::{
    Isolation,
    backup::{self, Backup, is_unchanged},
    below,
    changes::{FileChange, InputFile, MAX_TOTAL_BYTES, TreePair, join},
    copy::{PlainCopy, copy_if_readable},
    copy_with_parents,
    coverage::Coverage,
    is_within, original_path, overlay, walk,
};
use crate::{HELPER_COMMAND, error::Error};

/// Programs create sockets there, whose paths have at most 107 bytes.
const MAX_TMPDIR_BYTES: usize = 64;
const MAX_INPUT_FILES: usize = 1_000;
/// Shorter content may appear in another file by chance.
const INPUT_BYTES: std::ops::RangeInclusive<u64> = 12..=1 << 20;

#[derive(Debug, Clone, Copy)]
pub(crate) enum Checkpoint {
    AfterSetup,
    AfterReset,
}

pub(crate) struct Sandbox {
    isolation: Isolation,
    coverage: Coverage,
    directory: PathBuf,
    current: PathBuf,
    home: PathBuf,
    mounts: Vec<PathBuf>,
    /// Directories of the current tree that a reset leaves alone, so that nothing is built twice.
    caches: Vec<PathBuf>,
}

impl Sandbox {
    pub(crate) async fn create(
        isolation: Isolation,
        coverage: &Coverage,
        workspace: &Workspace,
        job: usize,
    ) -> Result<Self, Error> {
        let directory = workspace.path().join(format!(".{job}"));
        let current = directory.join("now");
        fs::create_dir_all(current.join("tmp")).map_err(io_error("create", &current))?;
        let mut sandbox = Self {
            isolation,
            coverage: coverage.clone(),
            directory,
            home: current.join("home"),
            current,
            mounts: Vec::new(),
            caches: Vec::new(),
        };
        match isolation {
            Isolation::Overlay => {
                // The home is a bonus. It may have mount points, or an unsuitable file system.
                if sandbox.try_overlays(true).await.is_err() {
                    sandbox.try_overlays(false).await?;
                }
            }
            Isolation::Copy => sandbox.copy().create()?,
            Isolation::InPlace => sandbox.home = workspace.path().join(Workspace::HOME),
        }
        home::link_entries(&sandbox.home, |real| match isolation {
            Isolation::Copy => sandbox.copy().translate(real),
            Isolation::Overlay | Isolation::InPlace => real.to_owned(),
        })?;
        Ok(sandbox)
    }

    /// Adds the private home and temporary directories to the environment of all commands.
    pub(crate) fn configure(
        &self,
        environment: &mut Environment,
        profiles: &[String],
    ) -> Result<(), Error> {
        home::configure(&self.home, environment, profiles)?;
        let temporary = self.current.join("tmp");
        if self.isolation != Isolation::InPlace && temporary.as_os_str().len() <= MAX_TMPDIR_BYTES {
            environment.set("TMPDIR", &temporary.to_string_lossy());
        }
        // It is private already, and a new file in it must have the same path for everyone.
        if let Some(home) = self.overlaid_home() {
            environment.set("HOME", &home.to_string_lossy());
        }
        Ok(())
    }

    pub(crate) fn overlaid_home(&self) -> Option<&PathBuf> {
        self.coverage
            .home
            .as_ref()
            .filter(|home| is_within(home, &self.mounts))
    }

    pub(crate) fn command(&self, words: &[String]) -> Result<Command, Error> {
        let plain = |words: &[String]| {
            let mut command = Command::new(words.first().map_or("", String::as_str));
            command.args(words.iter().skip(1));
            command
        };
        match self.isolation {
            Isolation::InPlace => Ok(plain(words)),
            Isolation::Overlay => {
                let scratch = self.directory.join("scratch");
                remove_tree(&scratch)?;
                fs::create_dir(&scratch).map_err(io_error("create", &scratch))?;
                let mut command = Command::new(own_program()?);
                command
                    .args([HELPER_COMMAND, "enter"])
                    .args([&self.current, &scratch]);
                for point in &self.mounts {
                    command.arg("--mount").arg(point);
                }
                for home in overlay::real_homes().iter().filter(|_| !words.is_empty()) {
                    command.arg("--home").arg(home);
                }
                command.arg("--").args(words);
                Ok(command)
            }
            Isolation::Copy => {
                let copy = self.copy();
                let words: Vec<String> =
                    words.iter().map(|word| copy.translate_text(word)).collect();
                let mut command = plain(&words);
                for (name, value) in env::vars_os() {
                    command.envs(
                        value
                            .to_str()
                            .map(|value| (name, copy.translate_text(value))),
                    );
                }
                let here = copy.translate(&self.coverage.working_directory);
                command.env("PWD", &here).current_dir(here);
                Ok(command)
            }
        }
    }

    pub(crate) fn after_command(&self) -> Result<(), Error> {
        if self.isolation == Isolation::InPlace {
            home::move_new_entries(&self.home)?;
        }
        Ok(())
    }

    pub(crate) fn save(&self, checkpoint: Checkpoint) -> Result<(), Error> {
        let tree = self.tree(checkpoint);
        match self.isolation {
            Isolation::InPlace => backup::save(&self.coverage.state, &tree.join("files")),
            Isolation::Overlay | Isolation::Copy => self.mirror(&self.current, &tree),
        }
    }

    /// Returns to the files that the setup has left.
    pub(crate) fn reset(&self, backup: &Backup<'_>) -> Result<(), Error> {
        let tree = self.tree(Checkpoint::AfterSetup);
        match self.isolation {
            Isolation::InPlace => Ok(backup.restore(&self.coverage.state, &tree.join("files"))?),
            Isolation::Overlay | Isolation::Copy => self.mirror(&tree, &self.current),
        }
    }

    /// Lets later runs start with the packages and build products that exist now.
    pub(crate) fn keep_caches(&mut self) -> Result<(), Error> {
        let saved = self.tree(Checkpoint::AfterSetup);
        let mut entries = walk(&self.current);
        while let Some(entry) = entries.by_ref().flatten().next() {
            let name = original_path(&self.current, entry.path());
            let real = original_path(Path::new("/files"), &name);
            if !self.coverage.is_cache(&entry, &real) {
                continue;
            }
            entries.skip_current_dir();
            let copy = below(&saved, &name);
            let has_parent = [&real, &copy]
                .iter()
                .any(|it| it.parent().is_some_and(Path::is_dir));
            if has_parent && !is_within(&real, &self.coverage.state) {
                copy_with_parents(entry.path(), &copy)?;
                self.caches.push(name);
            }
        }
        Ok(())
    }

    pub(crate) fn changes(&self, since: Checkpoint) -> Vec<FileChange> {
        let saved = self.tree(since);
        let private = |(name, shown_as): (&str, &str)| TreePair {
            shown_as: shown_as.into(),
            before: saved.join(name),
            after: self.current.join(name),
            is_overlay: name == "files" && self.isolation == Isolation::Overlay,
        };
        let in_place = |root: &PathBuf| TreePair {
            shown_as: root.clone(),
            before: below(&saved.join("files"), root),
            after: root.clone(),
            is_overlay: false,
        };
        let pairs: Vec<TreePair> = match self.isolation {
            Isolation::InPlace => self.coverage.state.iter().map(in_place).collect(),
            Isolation::Overlay | Isolation::Copy => {
                [("files", "/"), ("home", "~"), ("tmp", "$TMPDIR")]
                    .map(private)
                    .into()
            }
        };
        let mut budget = MAX_TOTAL_BYTES;
        let changes = pairs
            .iter()
            .flat_map(|pair| pair.changes(&self.coverage, &mut budget));
        changes
            .map(|change| FileChange {
                path: self.shortened(&change.path),
                ..change
            })
            .collect()
    }

    /// Returns the text files that the program may be meant to encrypt, with their content.
    pub(crate) fn inputs(&self) -> Vec<InputFile> {
        let saved = self.tree(Checkpoint::AfterSetup).join("files");
        let trees = self
            .coverage
            .named
            .iter()
            .filter(|it| it.is_file())
            .chain([&saved])
            .chain(&self.coverage.state)
            .chain(&self.coverage.direct);
        // A copy holds the rest of the repository too, which would use up the limit.
        let is_relevant = |path: &PathBuf| {
            let real = original_path(&saved, path);
            is_within(&real, &self.coverage.direct) || !is_unchanged(path, &real)
        };
        let files = trees.flat_map(|tree| {
            self.coverage
                .files(tree, if *tree == saved { Path::new("/") } else { tree })
                .map(|name| join(tree, &name))
                .filter(is_relevant)
                .take(MAX_INPUT_FILES)
        });
        let files = files.filter(|path| {
            path.metadata()
                .is_ok_and(|it| INPUT_BYTES.contains(&it.len()))
        });
        let read = |path: PathBuf| {
            let real = original_path(&saved, &path);
            let mut named = self
                .coverage
                .named
                .iter()
                .filter(|it| !self.coverage.working_directory.starts_with(it));
            Some(InputFile {
                path: self.shortened(&real),
                text: fs::read_to_string(path).ok()?.trim().to_owned(),
                is_named: named.any(|it| real.starts_with(it)),
            })
        };
        files.filter_map(read).take(MAX_INPUT_FILES).collect()
    }

    /// Copies the files that differ from the user's to `directory`.
    pub(crate) fn export(&self, directory: &Path) -> Result<(), Error> {
        let files = self.current.join("files");
        let home = self.current.join("home");
        let real_home = env::home_dir().unwrap_or_default();
        for (tree, real_tree) in [
            (files, "/".into()),
            (home, real_home),
            (self.current.join("tmp"), env::temp_dir()),
        ] {
            for name in self
                .coverage
                .files(&tree, &real_tree)
                .filter(|name| !name.starts_with(".aws"))
            {
                let written = tree.join(&name);
                let real = real_tree.join(&name);
                let to = match real.strip_prefix(&self.coverage.working_directory) {
                    Ok(relative) => directory.join(relative),
                    Err(_) => below(&directory.join("_outside"), &real),
                };
                if !is_unchanged(&written, &real) {
                    copy_if_readable(&written, &to)?;
                }
            }
        }
        Ok(())
    }

    async fn try_overlays(&mut self, covers_home: bool) -> Result<(), Error> {
        remove_tree(&self.current.join("files"))?;
        self.mounts =
            overlay::mount_points(&self.coverage, covers_home).map_err(Error::NoOverlay)?;
        for point in &self.mounts {
            let upper = below(&self.current.join("files"), point);
            fs::create_dir_all(&upper)
                .and_then(|()| fs::set_permissions(&upper, point.metadata()?.permissions()))
                .map_err(io_error("create", &upper))?;
        }
        if let Some(aws) = self
            .overlaid_home()
            .map(|home| home.join(".aws"))
            .filter(|it| !it.is_dir())
        {
            let point = below(&self.current.join("files"), &aws);
            fs::create_dir_all(&point).map_err(io_error("create", &point))?;
        }
        let tried = self.command(&[])?.output().await.map_err(Error::System)?;
        let reason = String::from_utf8_lossy(&tried.stderr);
        match tried.status.success() {
            true => Ok(()),
            false => Err(Error::NoOverlay(
                reason.trim().trim_start_matches("meridian: ").to_owned(),
            )),
        }
    }

    fn mirror(&self, from: &Path, to: &Path) -> Result<(), Error> {
        let caches = self.caches.iter().map(|name| below(to, name));
        Ok(mirror_except(
            from,
            to,
            &caches.filter(|cache| cache.is_dir()).collect::<Vec<_>>(),
        )?)
    }

    fn copy(&self) -> PlainCopy<'_> {
        PlainCopy {
            coverage: &self.coverage,
            tree: self.current.join("files"),
        }
    }

    fn tree(&self, checkpoint: Checkpoint) -> PathBuf {
        self.directory.join(format!("{checkpoint:?}"))
    }

    fn shortened(&self, path: &Path) -> PathBuf {
        path.strip_prefix(&self.coverage.working_directory)
            .unwrap_or(path)
            .to_owned()
    }
}
