//! Keeps the user's files wherever the program may reach the real ones.
//!
//! A change by the program cannot be told from one by an editor. So nothing is ever overwritten or
//! deleted: a reset moves what is in its way into the test's record.

use kms_os::{
    error::{FileError, damaged, io_error},
    file::{rename_new, replace},
};
use meridian_runner::mirror::{is_ordinary, is_same, mirror, remove_tree};
use serde::Serialize;
use std::{
    collections::BTreeSet,
    ffi::OsString,
    fs::{self, File, Permissions},
    io,
    os::unix::fs::PermissionsExt,
    path::{Path, PathBuf},
};

use super::{
    Isolation, below,
    copy::{Listing, check_size, copy_if_readable},
    copy_with_parents,
    coverage::Coverage,
    create_parent, is_within, original_path, walk,
};
use crate::error::Error;

/// The `--state` of a test in place, until it is put back.
const STATE: &str = "state";
/// The other files as they were before the test. Only those that have changed are kept.
const ORIGINALS: &str = "originals";
/// A numbered directory for each reset.
const DISPLACED: &str = "displaced";
/// Lists the state's paths. Written last, so that a partial backup is never restored.
const PENDING: &str = "pending.json";
/// Lists the real files that have changed without a backup.
pub(super) const CHANGED: &str = "changed.txt";

/// The backup within the record of a test.
#[derive(Clone, Copy)]
pub(crate) struct Backup<'a>(pub(crate) &'a Path);

/// A version of a user's file that exists only in the record.
#[derive(Debug, Serialize)]
pub(crate) struct KeptFile {
    pub(crate) path: String,
    pub(crate) copy: String,
}

impl Backup<'_> {
    /// Returns warnings about what is not protected.
    pub(crate) fn create(
        self,
        coverage: &Coverage,
        isolation: Isolation,
        may_skip_large: bool,
    ) -> Result<Vec<String>, Error> {
        let (reset, watched): (&[PathBuf], _) = match isolation {
            // A server that runs outside the overlay may write there on the program's behalf.
            Isolation::Overlay => (&[], &coverage.state),
            Isolation::Copy => (&[], &coverage.roots),
            Isolation::InPlace => (&coverage.state, &coverage.roots),
        };
        if is_within(self.0, reset) {
            return Err(Error::Stopped(
                "--state contains XDG_STATE_HOME; name a smaller one".into(),
            ));
        }
        save(reset, &self.0.join(STATE))?;
        let mut unprotected = Vec::new();
        let mut roots = watched.clone();
        // A repository that cannot be isolated may still be small enough for a backup.
        let uncovered = coverage.uncovered.iter().map(|(path, _)| path.clone());
        roots.extend(uncovered.filter(|path| Listing::of(path, coverage).is_ok()));
        while let Some(root) = roots.pop() {
            let listing = match Listing::of(&root, coverage) {
                Err(_) if may_skip_large => Listing {
                    entries: Vec::new(),
                    large_caches: vec![root.clone()],
                },
                listing => listing?,
            };
            // What a command names is protected even in a directory that is too large.
            let is_left_out = |path: &&PathBuf| {
                **path != root
                    && is_within(path, &listing.large_caches)
                    && !listing.large_caches.contains(path)
            };
            let wanted = coverage.named.iter().chain(&coverage.direct);
            roots.extend(wanted.filter(is_left_out).cloned());
            unprotected.extend(listing.large_caches);
            for entry in listing.entries {
                if !entry.file_type().is_dir() && !is_within(entry.path(), reset) {
                    copy_if_readable(entry.path(), &below(&self.0.join(ORIGINALS), entry.path()))?;
                }
            }
        }
        let pending = self.0.join(PENDING);
        let paths: Vec<OsString> = reset.iter().map(OsString::from).collect();
        replace(
            &pending,
            &serde_json::to_vec(&paths).map_err(damaged(&pending))?,
        )
        .map_err(io_error("write", &pending))?;
        unprotected.retain(|path| isolation != Isolation::Overlay && !is_within(path, reset));
        let warn = |path: &PathBuf| {
            format!(
                "`{}` is too large to copy, so it is not protected",
                path.display()
            )
        };
        Ok(unprotected.iter().map(warn).collect())
    }

    /// Gives `roots` the content that [`save`] has put into `tree`.
    pub(super) fn restore(self, roots: &[PathBuf], tree: &Path) -> Result<(), FileError> {
        let displaced = self.0.join(DISPLACED);
        let earlier = fs::read_dir(&displaced).map_or(0, Iterator::count);
        let displaced = displaced.join((earlier + 1).to_string());
        // One failure must not keep the other paths from being restored.
        let results: Vec<_> = roots
            .iter()
            .map(|root| restore(&below(tree, root), root, &displaced))
            .collect();
        results.into_iter().collect()
    }

    /// Puts the state back, and drops the copies of unchanged files.
    pub(crate) fn finish(self) -> Result<(), FileError> {
        let [state, originals, pending] = [STATE, ORIGINALS, PENDING].map(|name| self.0.join(name));
        if !pending.exists() {
            return remove_tree(&state).and(remove_tree(&originals));
        }
        let text = fs::read(&pending).map_err(io_error("read", &pending))?;
        let roots: Vec<OsString> = serde_json::from_slice(&text).map_err(damaged(&pending))?;
        self.restore(
            &roots.into_iter().map(PathBuf::from).collect::<Vec<_>>(),
            &state,
        )?;
        for entry in walkdir::WalkDir::new(&originals)
            .contents_first(true)
            .into_iter()
            .flatten()
        {
            if entry.file_type().is_dir() {
                // This fails unless it is empty.
                let _ = fs::remove_dir(entry.path());
            } else if is_unchanged(entry.path(), &original_path(&originals, entry.path())) {
                remove_tree(entry.path())?;
            }
        }
        remove_tree(&pending).and(remove_tree(&state))
    }

    pub(crate) fn is_unfinished(self) -> bool {
        self.0.join(PENDING).exists() && !self.is_empty()
    }

    pub(crate) fn is_empty(self) -> bool {
        [STATE, ORIGINALS, DISPLACED, CHANGED]
            .iter()
            .all(|name| !self.0.join(name).exists())
    }

    pub(crate) fn kept_files(self) -> Vec<KeptFile> {
        let resets = (1..).map(|number: u32| self.0.join(DISPLACED).join(number.to_string()));
        let trees = [STATE, ORIGINALS].map(|name| self.0.join(name)).into_iter();
        let mut kept = Vec::new();
        for tree in trees.chain(resets.take_while(|tree| tree.exists())) {
            let files = walk(&tree)
                .flatten()
                .filter(|entry| !entry.file_type().is_dir());
            kept.extend(files.map(|file| KeptFile {
                path: original_path(&tree, file.path()).display().to_string(),
                copy: file.path().display().to_string(),
            }));
        }
        kept
    }
}

pub(super) fn save(roots: &[PathBuf], tree: &Path) -> Result<(), Error> {
    for root in roots {
        check_size(root)?;
        copy_with_parents(root, &below(tree, root))?;
    }
    Ok(())
}

pub(super) fn is_unchanged(saved: &Path, real: &Path) -> bool {
    match (saved.symlink_metadata(), real.symlink_metadata()) {
        (Ok(wanted), Ok(found)) => is_same(saved, &wanted, real, &found),
        _ => false,
    }
}

fn restore(saved: &Path, real: &Path, displaced: &Path) -> Result<(), FileError> {
    let failed = io_error("restore", real);
    let wanted = saved.symlink_metadata().ok();
    if !is_unchanged(saved, real) {
        if real
            .symlink_metadata()
            .is_ok_and(|found| wanted.is_some() || is_ordinary(&found))
        {
            displace(real, &below(displaced, real))?;
        }
        if wanted.is_none() {
            return Ok(());
        }
        let staged = temporary_sibling(real);
        copy_with_parents(saved, &staged)?;
        return match rename_new(&staged, real) {
            // Somebody has saved the file in this very moment.
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {
                remove_tree(&staged)?;
                restore(saved, real, displaced)
            }
            result => result.map_err(failed),
        };
    }
    let Some(wanted) = wanted.filter(|wanted| !wanted.is_symlink()) else {
        return Ok(());
    };
    let found = fs::metadata(real).map_err(&failed)?;
    if wanted.is_dir() {
        if found.permissions().mode() & 0o700 != 0o700 {
            fs::set_permissions(real, Permissions::from_mode(0o700)).map_err(&failed)?;
        }
        let mut names = BTreeSet::new();
        for entry in fs::read_dir(saved)
            .map_err(&failed)?
            .chain(fs::read_dir(real).map_err(&failed)?)
        {
            names.insert(entry.map_err(&failed)?.file_name());
        }
        for name in names {
            restore(&saved.join(&name), &real.join(&name), displaced)?;
        }
    } else if let Some(time) = wanted
        .modified()
        .ok()
        .filter(|time| found.modified().ok() != Some(*time))
    {
        File::open(real)
            .and_then(|file| file.set_modified(time))
            .map_err(&failed)?;
    }
    match fs::metadata(real).map_err(&failed)?.permissions() == wanted.permissions() {
        true => Ok(()),
        false => fs::set_permissions(real, wanted.permissions()).map_err(failed),
    }
}

fn displace(real: &Path, kept: &Path) -> Result<(), FileError> {
    let mut kept = kept.to_owned();
    while kept.symlink_metadata().is_ok() {
        kept.as_mut_os_string().push("~");
    }
    create_parent(&kept)?;
    if fs::rename(real, &kept).is_ok() {
        return Ok(());
    }
    // The record is on another file system. Renaming first keeps a save from getting in between.
    let staged = temporary_sibling(real);
    match fs::rename(real, &staged) {
        Ok(()) => mirror(&staged, &kept).and_then(|()| remove_tree(&staged)),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        Err(error) => Err(io_error("move", real)(error)),
    }
}

fn temporary_sibling(path: &Path) -> PathBuf {
    let names = (0..).map(|number: u64| format!(".meridian-{}-{number}", std::process::id()));
    let mut siblings = names.map(|name| path.with_file_name(name));
    siblings
        .find(|it| it.symlink_metadata().is_err())
        .unwrap_or_default()
}
