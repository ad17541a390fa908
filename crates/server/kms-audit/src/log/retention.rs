//! Chooses the full audit files that are deleted.

use kms_types::Timestamp;

use crate::{search::newest_s, store::full_file::FullFile};

const DAY_S: u64 = 86_400;

/// How much of a log stays; all of it unless something is said.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Retention {
    /// The newest full files together, as they are stored, with their indexes and hashes.
    pub most_bytes: Option<u64>,
    /// For how long a record stays at least.
    pub days: Option<u32>,
}

impl Retention {
    /// Those of the files, which are all of a log, that need not stay at this time. The oldest.
    pub fn outdated(&self, mut files: Vec<FullFile>, now: Timestamp) -> Vec<FullFile> {
        files.truncate(self.too_large(&files).max(self.too_old(&files, now)));
        files
    }

    /// The time of the oldest record that has to stay, in seconds since 1970.
    pub fn oldest_s(&self, now: Timestamp) -> Option<u64> {
        Some((now.as_millis() / 1000).saturating_sub(u64::from(self.days?) * DAY_S))
    }

    fn too_large(&self, files: &[FullFile]) -> usize {
        let Some(most_bytes) = self.most_bytes else {
            return 0;
        };
        let mut newer_bytes = 0;
        for (older, file) in files.iter().enumerate().rev() {
            newer_bytes += file.stored_bytes();
            if newer_bytes > most_bytes {
                return older + 1;
            }
        }
        0
    }

    fn too_old(&self, files: &[FullFile], now: Timestamp) -> usize {
        let Some(oldest_s) = self.oldest_s(now) else {
            return 0;
        };
        let is_old = |file: &&FullFile| match newest_s(&file.path, file.reserve_bytes) {
            Ok(newest_s) => u64::from(newest_s) < oldest_s,
            Err(error) => {
                let file = file.name();
                tracing::warn!(%error, file,
                    "age-based retention skips this audit file and later ones"
                );
                false
            }
        };
        files.iter().take_while(is_old).count()
    }
}
