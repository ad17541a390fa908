//! Keeps the user's files safe from the program (docs/adr/0073-testing-applications.md).
//!
//! `coverage` finds the paths to protect. A `sandbox` shows them to the program through an
//! `overlay`, as a `copy` or in place. `backup` keeps whatever may really be changed, and `watch`
//! notices the changes of which there is no backup. A drill's commands share one `view`.

pub(crate) mod backup;
pub(crate) mod changes;
mod copy;
pub(crate) mod coverage;
pub(crate) mod lock;
pub(crate) mod overlay;
pub(crate) mod repository;
pub(crate) mod sandbox;
pub(crate) mod view;
pub(crate) mod watch;

use kms_os::error::{FileError, io_error};
use meridian_runner::mirror::mirror;
use serde::Serialize;
use std::{
    fs,
    path::{Path, PathBuf},
};

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Isolation {
    /// The program sees the usual paths, and its writes go elsewhere.
    Overlay,
    /// The program runs in a copy, with the paths in its arguments replaced.
    Copy,
    InPlace,
}

/// Returns the place of an absolute path in a tree that repeats the layout of the file system.
fn below(tree: &Path, path: &Path) -> PathBuf {
    tree.join(path.strip_prefix("/").unwrap_or(path))
}

/// The inverse of [`below`].
fn original_path(tree: &Path, copy: &Path) -> PathBuf {
    Path::new("/").join(copy.strip_prefix(tree).unwrap_or(copy))
}

fn is_within(path: &Path, roots: &[PathBuf]) -> bool {
    roots.iter().any(|root| path.starts_with(root))
}

/// Drops the paths that lie within others.
fn outermost(mut paths: Vec<PathBuf>) -> Vec<PathBuf> {
    paths.sort();
    paths.dedup_by(|path, kept| path.starts_with(kept));
    paths
}

fn walk(root: &Path) -> walkdir::IntoIter {
    walkdir::WalkDir::new(root)
        .follow_root_links(false)
        .into_iter()
}

fn create_parent(path: &Path) -> Result<(), FileError> {
    path.parent().map_or(Ok(()), |it| {
        fs::create_dir_all(it).map_err(io_error("create", it))
    })
}

fn copy_with_parents(from: &Path, to: &Path) -> Result<(), FileError> {
    create_parent(to).and_then(|()| mirror(from, to))
}
