//! Which earlier state the next changes are counted from.
//!
//! ```text
//! changes          1   2   3   4   5   6   7   8
//! continue         0   0   2   0   4   4   6   0      0 is the whole state
//! ```
//!
//! Each number continues itself without its lowest bit. So a few files lead to the newest state
//! however many there were, each change is written a few times, and no file that is lost takes all
//! later ones with it. Any other choice would be as right: every file says what it continues.

use kms_archive::BackupName;
use kms_backup::{BackupId, Base};
use kms_raft::Applied;
use std::sync::Arc;

/// A backup with the state that is in it. States share their structure, so that they take little
/// memory.
#[derive(Debug, Clone)]
pub struct Link {
    pub name: BackupName,
    pub id: BackupId,
    pub applied: Arc<Applied>,
    pub bytes: u64,
    /// The SHA-256 of the file as it was written.
    pub digest: [u8; 32],
}

impl Link {
    pub fn base(&self) -> Base {
        Base {
            id: self.id,
            log_index: self.applied.index,
        }
    }
}

/// The backups that lead to the newest state.
#[derive(Debug)]
pub struct Chain {
    whole: Link,
    /// Each continues the one before it.
    changes: Vec<(u64, Link)>,
    /// How many there were.
    count: u64,
    /// Needed by the newest but one, and by no later one.
    replaced: Vec<BackupName>,
}

impl Chain {
    pub fn begin(whole: Link) -> Self {
        Self {
            whole,
            changes: Vec::new(),
            count: 0,
            replaced: Vec::new(),
        }
    }

    pub fn whole(&self) -> &Link {
        &self.whole
    }

    pub fn newest(&self) -> &Link {
        self.changes.last().map_or(&self.whole, |(_, link)| link)
    }

    /// Returns the files that lead to the newest state, beginning with the whole backup.
    pub fn links(&self) -> impl Iterator<Item = &Link> {
        std::iter::once(&self.whole).chain(self.changes.iter().map(|(_, link)| link))
    }

    /// Of all files that lead to the newest state.
    pub fn bytes(&self) -> u64 {
        self.links().map(|link| link.bytes).sum()
    }

    /// What the next changes continue.
    pub fn next_base(&self) -> &Link {
        let number = self.next_base_number();
        let found = self.changes.iter().find(|(own, _)| *own == number);
        found.map_or(&self.whole, |(_, link)| link)
    }

    fn next_base_number(&self) -> u64 {
        (self.count + 1) & self.count
    }

    /// Adds what continues [`Self::next_base`]. What is returned nobody needs any more: the newest
    /// state and the one before it are read without it.
    pub fn push(&mut self, link: Link) -> Vec<BackupName> {
        let base = self.next_base_number();
        let needless = std::mem::take(&mut self.replaced);
        let replaced = self.changes.extract_if(.., |(number, _)| *number > base);
        self.replaced = replaced.map(|(_, link)| link.name).collect();
        self.count += 1;
        self.changes.push((self.count, link));
        needless
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use kms_types::Timestamp;
    use std::collections::BTreeMap;

    fn link(whole: &BackupName, index: u64) -> Link {
        let at = Timestamp::from_millis(index * 1_000);
        // Each header is another one.
        let id = kms_state::decode(&kms_state::encode(&[index as u8; 32])).unwrap();
        Link {
            name: match index {
                0 => whole.clone(),
                _ => whole.changes(at, index),
            },
            id,
            applied: Arc::new(Applied {
                index,
                ..Applied::default()
            }),
            bytes: 1,
            digest: [0; 32],
        }
    }

    #[test]
    fn few_files_lead_to_the_newest_state_and_to_the_one_before() {
        let region = "us-east-1".parse().unwrap();
        let whole = BackupName::whole(region, Timestamp::default(), 0);
        let mut chain = Chain::begin(link(&whole, 0));
        // What lies in the archive, and what each continues.
        let mut files = BTreeMap::new();
        let mut bases = Vec::new();
        for index in 1..=100 {
            let base = chain.next_base().applied.index;
            bases.push(base);
            let new = link(&whole, index);
            files.insert(index, base);
            for name in chain.push(new) {
                assert!(files.remove(&name.log_index()).is_some());
            }
            assert_eq!(chain.newest().applied.index, index);
            for mut at in [index, index - 1] {
                while at > 0 {
                    at = files[&at];
                }
            }
            assert!(files.len() <= 13, "{files:?}");
        }
        assert_eq!(bases[..8], [0, 0, 2, 0, 4, 4, 6, 0]);
    }
}
