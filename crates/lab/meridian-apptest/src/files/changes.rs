//! Finds the files that a run has written or removed.

use meridian_runner::mirror::{is_opaque, is_whiteout};
use std::{
    collections::BTreeSet,
    fs::File,
    io::Read,
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
};

use super::{backup::is_unchanged, coverage::Coverage};

const MAX_FILE_BYTES: u64 = 16 << 20;
/// For all files of one run.
pub(super) const MAX_TOTAL_BYTES: u64 = 256 << 20;

/// A text file that the program may be meant to encrypt.
pub(crate) struct InputFile {
    pub(crate) path: PathBuf,
    pub(crate) text: String,
    /// Whether a command names it or its directory.
    pub(crate) is_named: bool,
}

/// A new directory has no content before or after.
#[derive(Debug, Clone)]
pub(crate) struct FileChange {
    /// As reports show it.
    pub(crate) path: PathBuf,
    pub(crate) before: Option<FileContent>,
    pub(crate) after: Option<FileContent>,
}

#[derive(Debug, Clone, Default)]
pub(crate) struct FileContent {
    /// May be only the beginning.
    pub(crate) bytes: Vec<u8>,
    pub(crate) length: u64,
    /// In milliseconds since the epoch.
    pub(crate) changed_ms: u64,
}

/// Two versions of a tree.
pub(super) struct TreePair {
    pub(super) shown_as: PathBuf,
    pub(super) before: PathBuf,
    pub(super) after: PathBuf,
    /// Whether both are upper layers of an overlay over the file system.
    pub(super) is_overlay: bool,
}

impl TreePair {
    /// Reads at most `budget` bytes, and reduces it by those.
    pub(super) fn changes(&self, coverage: &Coverage, budget: &mut u64) -> Vec<FileChange> {
        let files_in = |tree| coverage.files(tree, &self.shown_as);
        let entries = |tree| coverage.entries(tree, &self.shown_as);
        let mut names: BTreeSet<PathBuf> = files_in(&self.before)
            .chain(files_in(&self.after))
            .collect();
        if self.is_overlay {
            let marks = entries(&self.after).filter(|(entry, _)| hides_lower_layer(entry.path()));
            for (_, name) in marks {
                let lower = Path::new("/").join(&name);
                names.extend(
                    coverage
                        .files(&lower, &lower)
                        .map(|inner| join(&name, &inner)),
                );
            }
        }
        let compare = |name: PathBuf| {
            let [before, after] =
                [&self.before, &self.after].map(|tree| self.visible_file(tree, &name));
            let is_same = before == after
                || before
                    .as_ref()
                    .zip(after.as_ref())
                    .is_some_and(|(a, b)| is_unchanged(a, b));
            (!is_same).then(|| FileChange {
                path: join(&self.shown_as, &name),
                before: before.map(|path| read(&path, budget)),
                after: after.map(|path| read(&path, budget)),
            })
        };
        let has_existed = |name: &Path| {
            self.before.join(name).exists() || self.is_overlay && Path::new("/").join(name).exists()
        };
        let directories = entries(&self.after)
            .filter(|(entry, name)| entry.file_type().is_dir() && !has_existed(name));
        let directories = directories.map(|(_, name)| FileChange {
            path: join(&self.shown_as, &name),
            before: None,
            after: None,
        });
        names
            .into_iter()
            .filter_map(compare)
            .chain(directories)
            .collect()
    }

    fn visible_file(&self, tree: &Path, name: &Path) -> Option<PathBuf> {
        let upper = join(tree, name);
        let shows_lower = self.is_overlay
            && upper.symlink_metadata().is_err()
            && !name.ancestors().any(|it| hides_lower_layer(&tree.join(it)));
        let path = if shows_lower {
            Path::new("/").join(name)
        } else {
            upper
        };
        path.symlink_metadata()
            .is_ok_and(|it| it.is_file())
            .then_some(path)
    }
}

/// Unlike [`Path::join`], adds no slash for the empty name of a tree that is a single file.
pub(super) fn join(tree: &Path, name: &Path) -> PathBuf {
    tree.components().chain(name.components()).collect()
}

fn hides_lower_layer(path: &Path) -> bool {
    path.symlink_metadata()
        .is_ok_and(|it| is_whiteout(&it) || it.is_dir() && is_opaque(path))
}

fn read(path: &Path, budget: &mut u64) -> FileContent {
    let mut bytes = Vec::new();
    // A failure leaves the content shorter than the length, which the report mentions.
    let _ = File::open(path).and_then(|file| {
        file.take(MAX_FILE_BYTES.min(*budget))
            .read_to_end(&mut bytes)
    });
    *budget -= bytes.len() as u64;
    let (length, changed_ms) = path.metadata().map_or((0, 0), |it| {
        (it.len(), it.ctime() * 1_000 + it.ctime_nsec() / 1_000_000)
    });
    FileContent {
        bytes,
        length,
        changed_ms: changed_ms.unsigned_abs(),
    }
}
