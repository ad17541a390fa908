//! Audit files that are full: how long they stay, and which records go with them.

use kms_types::Timestamp;
use std::{
    fs, io,
    ops::Range,
    path::{Path, PathBuf},
};

use crate::{
    record_tree::TREE,
    search::{INDEX, newest_s},
    tree_file::TreePart,
};

const DAY_S: u64 = 86_400;

/// A file of a log that never changes any more.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct FullFile {
    path: PathBuf,
}

/// How much of a log stays; all of it unless something is said.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Retention {
    /// The newest full files, together.
    pub most_bytes: Option<u64>,
    /// For how long a record stays at least.
    pub days: Option<u32>,
}

/// Oldest first: their names have the time of their first record.
pub(crate) fn full_files(directory: &Path, stem: &str) -> io::Result<Vec<PathBuf>> {
    let start = format!("{stem}-");
    let is_full = |name: &str| name.starts_with(&start) && name.ends_with(".jsonl");
    let mut found = Vec::new();
    for entry in fs::read_dir(directory)? {
        let path = entry?.path();
        let name = path.file_name().and_then(|name| name.to_str());
        if name.is_some_and(is_full) {
            found.push(path);
        }
    }
    found.sort_by_cached_key(|path| path.with_extension(""));
    Ok(found)
}

impl FullFile {
    /// Oldest first.
    pub(crate) fn all(directory: &Path, stem: &str) -> io::Result<Vec<Self>> {
        let paths = full_files(directory, stem)?.into_iter();
        Ok(paths.map(|path| Self { path }).collect())
    }

    /// Where it is.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// What it is called, here and in copies.
    pub fn name(&self) -> &str {
        let name = self.path.file_name().and_then(|name| name.to_str());
        name.unwrap_or_default()
    }

    /// Which records of the log it has, from 0; none for a file of a release without a tree.
    pub fn records(&self) -> Option<Range<u64>> {
        let part = TreePart::read(&self.path.with_extension(TREE)).ok()?;
        let first = part.before.size();
        Some(first..first + part.leaves.len() as u64)
    }

    /// Deletes it with what lies beside it.
    pub fn remove(&self) -> io::Result<()> {
        // First: without its records nobody would find them again.
        let _ = fs::remove_file(self.path.with_extension(INDEX));
        let _ = fs::remove_file(self.path.with_extension(TREE));
        fs::remove_file(&self.path)
    }
}

impl Retention {
    /// Those of the files, which are all of a log, that need not stay at this time. The oldest.
    pub fn outdated(&self, mut files: Vec<FullFile>, now: Timestamp) -> io::Result<Vec<FullFile>> {
        let too_large = self.too_large(&files)?;
        let too_old = self.too_old(&files, now)?;
        files.truncate(too_large.max(too_old));
        Ok(files)
    }

    fn too_large(&self, files: &[FullFile]) -> io::Result<usize> {
        let Some(most_bytes) = self.most_bytes else {
            return Ok(0);
        };
        let mut newer_bytes = 0;
        for (older, file) in files.iter().enumerate().rev() {
            newer_bytes += fs::metadata(&file.path)?.len();
            if newer_bytes > most_bytes {
                return Ok(older + 1);
            }
        }
        Ok(0)
    }

    fn too_old(&self, files: &[FullFile], now: Timestamp) -> io::Result<usize> {
        let Some(days) = self.days else {
            return Ok(0);
        };
        let end_s = (now.as_millis() / 1000).saturating_sub(u64::from(days) * DAY_S);
        for (older, file) in files.iter().enumerate() {
            if u64::from(newest_s(&file.path)?) >= end_s {
                return Ok(older);
            }
        }
        Ok(files.len())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const DAY: Timestamp = Timestamp::from_millis(1_766_000_000_000);

    /// One record for each of some days, 1,000 bytes long.
    fn files(directory: &Path, days: u64) -> Vec<FullFile> {
        for day in 0..days {
            let time = DAY.plus_days(day);
            let path = directory.join(format!("audit-7-{}.jsonl", time.to_iso_basic()));
            let line = format!(
                r#"{{"eventTime":"{}","eventID":"{day}"}}"#,
                time.to_rfc3339()
            );
            fs::write(path, format!("{line:999}\n")).unwrap();
        }
        FullFile::all(directory, "audit-7").unwrap()
    }

    #[test]
    fn the_oldest_files_go_by_size_and_by_age() {
        let directory = tempfile::tempdir().unwrap();
        fs::write(directory.path().join("audit-70-1.jsonl"), "").unwrap();
        fs::write(directory.path().join("audit-7.jsonl"), "").unwrap();
        let all = files(directory.path(), 6);
        assert_eq!(all.len(), 6);
        let now = DAY.plus_days(5);
        for (most_bytes, days, gone) in [
            (None, None, 0),
            (Some(6_000), None, 0),
            (Some(5_999), None, 1),
            (Some(1_000), None, 5),
            (Some(0), None, 6),
            (None, Some(5), 0),
            (None, Some(4), 1),
            (None, Some(0), 5),
            (Some(3_000), Some(4), 3),
            (Some(5_000), Some(2), 3),
        ] {
            let retention = Retention { most_bytes, days };
            let outdated = retention.outdated(all.clone(), now).unwrap();
            assert_eq!(outdated, all[..gone], "{retention:?}");
        }
        assert_eq!(Retention::default().outdated(Vec::new(), now).unwrap(), []);
    }
}
