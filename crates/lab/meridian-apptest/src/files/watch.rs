//! Notices changes to real files of which there may be no backup. They may now be encrypted under
//! the test's keys, so those must be kept.

use kms_os::error::{FileError, io_error};
use meridian_runner::mirror::remove_tree;
use serde::Serialize;
use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    path::{Path, PathBuf},
};
use walkdir::os::unix::MetadataExt;

use super::{
    Isolation,
    backup::{CHANGED, KeptFile},
    coverage::Coverage,
    is_within, outermost,
    repository::is_metadata,
};

const MAX_FILES: usize = 1_000_000;

/// The length and the change time of each file.
type FileStamps = BTreeMap<PathBuf, (u64, i64, i64)>;

/// A real file that was created, changed or deleted, and whose earlier version is not kept.
#[derive(Debug, Serialize)]
pub(crate) struct ChangedFile {
    pub(crate) path: String,
    /// The directory with the clusters that ran at that time.
    pub(crate) keys: String,
}

pub(crate) struct FileWatch {
    coverage: Coverage,
    record: PathBuf,
    roots: Vec<PathBuf>,
    /// `None` if there are too many files.
    before: Option<FileStamps>,
}

impl FileWatch {
    pub(crate) fn start(
        coverage: &Coverage,
        isolation: Isolation,
        record: &Path,
    ) -> Result<Self, FileError> {
        let exposed = coverage
            .roots
            .iter()
            .filter(|_| isolation != Isolation::Overlay);
        let uncovered = coverage.uncovered.iter().map(|(path, _)| path);
        let roots = outermost(exposed.chain(uncovered).cloned().collect());
        let watch = Self {
            before: stamps(coverage, &roots),
            coverage: coverage.clone(),
            record: record.to_owned(),
            roots,
        };
        if !watch.roots.is_empty() {
            // Keeps the keys if the test is killed.
            watch.write_list("The test could not check which files have changed.\n")?;
        }
        Ok(watch)
    }

    /// Returns the changes other than `kept`, or `None` if there are too many files to tell.
    pub(crate) fn finish(&self, kept: &[KeptFile]) -> Result<Option<Vec<ChangedFile>>, FileError> {
        let Some((before, after)) = self
            .before
            .as_ref()
            .zip(stamps(&self.coverage, &self.roots))
        else {
            return Ok(None);
        };
        let all = before.keys().chain(after.keys());
        let changed = all.filter(|path| before.get(*path) != after.get(*path));
        let mut paths: BTreeSet<String> = changed.map(|it| it.display().to_string()).collect();
        for file in kept {
            paths.remove(&file.path);
        }
        match paths.is_empty() {
            true => remove_tree(&self.record.join(CHANGED))?,
            false => self.write_list(&String::from_iter(paths.iter().flat_map(|it| [it, "\n"])))?,
        }
        let describe = |path| ChangedFile {
            path,
            keys: self.record.join("keys").display().to_string(),
        };
        Ok(Some(paths.into_iter().map(describe).collect()))
    }

    fn write_list(&self, text: &str) -> Result<(), FileError> {
        let path = self.record.join(CHANGED);
        fs::write(&path, text).map_err(io_error("write", &path))
    }
}

fn stamps(coverage: &Coverage, roots: &[PathBuf]) -> Option<FileStamps> {
    let entries = roots.iter().flat_map(|root| coverage.entries(root, root));
    let files = entries.filter_map(|(entry, name)| {
        let found = entry.metadata().ok().filter(|it| it.is_file())?;
        let stamp = (found.len(), found.ctime(), found.ctime_nsec());
        // The state always has a backup, and putting it back changes its times.
        let is_ignored = is_metadata(&name) || is_within(entry.path(), &coverage.state);
        (!is_ignored).then(|| (entry.into_path(), stamp))
    });
    Some(files.take(MAX_FILES + 1).collect()).filter(|all: &FileStamps| all.len() <= MAX_FILES)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::files::backup::Backup;

    #[test]
    fn a_record_is_kept_unless_no_file_has_changed() {
        let [files, record] = [(); 2].map(|()| tempfile::tempdir().unwrap());
        let path = |name| files.path().join(name).display().to_string();
        let write = |name, text| fs::write(path(name), text).unwrap();
        for name in ["changed", "deleted", "same"] {
            write(name, "mine");
        }
        let coverage = Coverage::find(files.path(), &[], [].iter(), record.path());
        let start = || FileWatch::start(&coverage, Isolation::Copy, record.path()).unwrap();
        let is_kept = || !Backup(record.path()).is_empty();
        assert!(start().finish(&[]).unwrap().unwrap().is_empty() && !is_kept());

        let watch = start();
        assert!(is_kept(), "after a kill");
        for name in ["changed", "new", ".git"] {
            write(name, "encrypted");
        }
        fs::remove_file(path("deleted")).unwrap();
        let found = watch.finish(&[]).unwrap().unwrap();
        assert_eq!(
            Vec::from_iter(found.into_iter().map(|it| it.path)),
            ["changed", "deleted", "new"].map(path)
        );
        assert!(is_kept());
    }
}
