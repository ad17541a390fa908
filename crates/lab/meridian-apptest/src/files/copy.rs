//! A plain copy of the covered paths, for systems without overlays.
//!
//! It repeats the layout of the file system, with links for all that is not covered, so that
//! relative paths keep their meaning.

use kms_os::error::{FileError, io_error};
use meridian_runner::mirror::mirror;
use std::{
    collections::BTreeSet,
    fs::{self, File},
    os::unix::fs::{DirBuilderExt, symlink},
    path::{Component, Path, PathBuf},
};
use walkdir::os::unix::MetadataExt;

use super::{
    below,
    coverage::{Coverage, link_target, locate, path_candidates},
    create_parent, is_within, walk,
};
use crate::error::Error;

/// Numbers of files and of bytes.
type Size = (usize, u64);

const MAX_COPY: Size = (100_000, 1 << 30);
const MAX_COPIED_CACHE: Size = (2_000, 64 << 20);

/// The entries of a tree that a copy gets.
pub(super) struct Listing {
    pub(super) entries: Vec<walkdir::DirEntry>,
    /// Left out, because copying them would take too long.
    pub(super) large_caches: Vec<PathBuf>,
}

impl Listing {
    pub(super) fn of(root: &Path, coverage: &Coverage) -> Result<Self, Error> {
        let mut large_caches = Vec::new();
        let entries = walk(root).filter_entry(|entry| {
            let is_large = coverage.is_cache(entry, entry.path())
                && take(walk(entry.path()), MAX_COPIED_CACHE).is_none();
            large_caches.extend(is_large.then(|| entry.path().to_owned()));
            !is_large && !coverage.is_own(entry.path())
        });
        let entries = take(entries, MAX_COPY).ok_or_else(|| Error::TooLarge(root.to_owned()))?;
        Ok(Self {
            entries,
            large_caches,
        })
    }
}

pub(super) fn check_size(root: &Path) -> Result<(), Error> {
    take(walk(root), MAX_COPY)
        .map(drop)
        .ok_or_else(|| Error::TooLarge(root.to_owned()))
}

/// Collects the entries, unless they exceed the limit.
fn take(
    entries: impl Iterator<Item = Result<walkdir::DirEntry, walkdir::Error>>,
    (max_files, max_bytes): Size,
) -> Option<Vec<walkdir::DirEntry>> {
    let mut bytes = 0;
    let within_limit = |(count, entry): (usize, walkdir::DirEntry)| {
        bytes += entry.metadata().map_or(0, |metadata| metadata.len());
        (count < max_files && bytes <= max_bytes).then_some(entry)
    };
    entries.flatten().enumerate().map(within_limit).collect()
}

/// Copies a file or a link. Returns `false` if it is unreadable, or has just been deleted.
pub(super) fn copy_if_readable(from: &Path, to: &Path) -> Result<bool, FileError> {
    create_parent(to)?;
    match mirror(from, to) {
        Err(_) if File::open(from).is_err() => Ok(false),
        result => result.map(|()| true),
    }
}

pub(super) struct PlainCopy<'a> {
    pub(super) coverage: &'a Coverage,
    pub(super) tree: PathBuf,
}

impl PlainCopy<'_> {
    pub(super) fn create(&self) -> Result<(), Error> {
        let link = |target: &Path, real: &Path| {
            let path = below(&self.tree, real);
            symlink(target, &path).map_err(io_error("create", &path))
        };
        let roots = &self.coverage.roots;
        let mut pending = Vec::from_iter(roots);
        // The repository's large caches that contain a covered path. Only that path is copied.
        let mut partial = Vec::new();
        while let Some(root) = pending.pop() {
            create_parent(&below(&self.tree, root))?;
            let listing = Listing::of(root, self.coverage)?;
            for entry in &listing.entries {
                let real = entry.path();
                let copy = below(&self.tree, entry.path());
                if entry.file_type().is_dir() {
                    let mode = entry.metadata().map_or(0, |it| it.mode()) | 0o700;
                    fs::DirBuilder::new()
                        .mode(mode)
                        .create(&copy)
                        .map_err(io_error("create", &copy))?;
                } else if let Some(target) = link_target(real).filter(|_| may_lead_outside(real)) {
                    link(&self.translate(&target), real)?;
                } else if !copy_if_readable(real, &copy)? || copy.symlink_metadata().is_err() {
                    // A socket or a pipe is shared.
                    link(real, real)?;
                }
            }
            for cache in listing.large_caches {
                let is_inside = |path: &&PathBuf| path.starts_with(&cache) && **path != cache;
                let inside = Vec::from_iter(self.coverage.direct.iter().filter(is_inside));
                match inside.is_empty() {
                    true => link(&cache, &cache)?,
                    false => partial.push(cache),
                }
                pending.extend(inside);
            }
        }
        let ancestors: BTreeSet<&Path> = roots
            .iter()
            .chain(&self.coverage.direct)
            .flat_map(|root| root.ancestors().skip(1))
            .collect();
        for entry in ancestors
            .into_iter()
            .flat_map(fs::read_dir)
            .flatten()
            .flatten()
        {
            let real = entry.path();
            let is_missing = below(&self.tree, &real).symlink_metadata().is_err();
            if is_missing && is_within(&real, &partial) {
                link(&real, &real)?;
            } else if is_missing && !is_within(&real, roots) {
                link(&self.translate(&real), &real)?;
            }
        }
        Ok(())
    }

    /// Returns the copy of a path that is covered or contains a covered one, and else the path.
    pub(super) fn translate(&self, path: &Path) -> PathBuf {
        let roots = &self.coverage.roots;
        let is_in_tree =
            |it: &PathBuf| is_within(it, roots) || roots.iter().any(|root| root.starts_with(it));
        let mut spellings = [locate(path)].into_iter().chain(fs::canonicalize(path));
        spellings
            .find(is_in_tree)
            .map_or_else(|| path.to_owned(), |it| below(&self.tree, &it))
    }

    /// Replaces the covered absolute paths in an argument or a variable.
    pub(super) fn translate_text(&self, text: &str) -> String {
        let mut paths: Vec<String> = path_candidates(text).into_iter().collect();
        paths.retain(|it| {
            it.starts_with('/') && is_within(&locate(Path::new(it)), &self.coverage.roots)
        });
        // The shortest first: a longer one may span a whole list of paths.
        paths.sort_by_key(String::len);
        let is_name = |it: char| it.is_alphanumeric() || "._-~".contains(it);
        let mut translated = String::new();
        let mut rest = text;
        while let Some(next) = rest.chars().next() {
            let is_flag = translated
                .rsplit(' ')
                .next()
                .is_some_and(|it| it.len() == 2 && it.starts_with('-'));
            let mut matches = paths.iter().filter_map(|path| {
                let path = path.trim_end_matches('/');
                Some((
                    path,
                    rest.strip_prefix(path)
                        .filter(|after| !after.starts_with(is_name))?,
                ))
            });
            match matches
                .next()
                .filter(|_| is_flag || !translated.ends_with(is_name))
            {
                Some((path, after)) => {
                    translated += &self.translate(Path::new(path)).to_string_lossy();
                    rest = after;
                }
                None => {
                    translated.push(next);
                    rest = rest.split_at(next.len_utf8()).1;
                }
            }
        }
        translated
    }
}

fn may_lead_outside(link: &Path) -> bool {
    let leaves = |part| matches!(part, Component::RootDir | Component::ParentDir);
    let target = fs::read_link(link).unwrap_or_default();
    target.components().any(leaves)
}
