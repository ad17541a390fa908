//! The names of full files. They give the order of the files, and archives and copies know a file
//! only by its name, so a log must not use the name of a deleted file again.

use kms_types::Timestamp;
use std::{
    cmp::Ordering,
    fs, io,
    path::{Path, PathBuf},
};

use super::free_name;
use crate::store::{full_file, listing::if_there};

/// Beside the active file.
const LAST: &str = "last";

/// `<stem>-<time>.jsonl`, or `<stem>-<time>-<number>.jsonl` for further files of that second.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct FullName {
    second: u64,
    number: u32,
}

impl FullName {
    pub(super) fn of(path: &Path) -> Option<Self> {
        let mut parts = path.file_stem()?.to_str()?.split('-').skip(2);
        Some(Self {
            second: Timestamp::parse_iso(parts.next()?)?.as_millis() / 1000,
            number: parts.next().and_then(|it| it.parse().ok()).unwrap_or(1),
        })
    }

    /// The name of the following file, whose first record is of time `first`.
    pub(super) fn next(self, first: Timestamp) -> Self {
        let second = first.as_millis() / 1000;
        let (second, number) = match second.cmp(&self.second) {
            // A recovered record may be days old.
            Ordering::Less => (self.second + 1, 1),
            Ordering::Equal => (second, self.number.saturating_add(1)),
            Ordering::Greater => (second, 1),
        };
        Self { second, number }
    }

    /// Skips numbers that are taken by files which somebody has put there.
    pub(super) fn free_path(self, directory: &Path, stem: &str) -> io::Result<PathBuf> {
        let time = Timestamp::from_millis(self.second * 1000).to_iso_basic();
        let name = |attempt: u32| match self.number.saturating_add(attempt - 1) {
            1 => format!("{stem}-{time}.jsonl"),
            number => format!("{stem}-{time}-{number}.jsonl"),
        };
        free_name(|attempt| directory.join(name(attempt)), full_file::exists)
    }
}

/// Returns the name of the newest full file, also if it has been deleted.
pub(super) fn newest(full: &[PathBuf], active: &Path) -> io::Result<FullName> {
    let saved = if_there(fs::read(active.with_extension(LAST)))?.unwrap_or_default();
    let saved = FullName::of(Path::new(&*String::from_utf8_lossy(&saved)));
    let listed = full.last().and_then(|path| FullName::of(path));
    // After an upgrade, or a crash during a rotation.
    if let Some(path) = full.last().filter(|_| listed > saved) {
        save(path, active);
    }
    Ok(listed.max(saved).unwrap_or_default())
}

/// Saves the name of the newest full file. A full disk must stop neither a start nor a rotation.
pub(super) fn save(full: &Path, active: &Path) {
    let name = full.file_name().unwrap_or_default().as_encoded_bytes();
    if let Err(error) = kms_os::file::replace(&active.with_extension(LAST), name) {
        tracing::warn!(%error, "cannot save the name of the newest full audit file");
    }
}
