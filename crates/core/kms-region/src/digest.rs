//! Rule 10: a digest of all committed records, by which two Regions see that they have the same.

use kms_state::{State, encode};
use kms_types::KeyId;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use std::collections::{BTreeMap, BTreeSet, VecDeque};

/// Earlier digests are remembered so that a peer that lags a little is recognized.
const MAX_RECENT: usize = 256;

type Hash = [u8; 32];

/// The root of a hash tree over the committed records that a Region has applied.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecordsDigest(Hash);

/// The tree has a branch for each first byte of a key id. Its depth is fixed, so a leaf cannot pass
/// for a branch.
#[derive(Debug, Clone, Default)]
pub(crate) struct DigestTree {
    branches: BTreeMap<u8, Branch>,
    /// Newest first, each with the register sequence at which it was the root.
    recent: VecDeque<(RecordsDigest, u64)>,
}

#[derive(Debug, Clone, Default)]
struct Branch {
    leaves: BTreeMap<KeyId, Hash>,
    hash: Hash,
}

impl DigestTree {
    /// Hashes only the records of `changed`, and their branches.
    pub(crate) fn update(&mut self, state: &State, changed: &[KeyId]) {
        if changed.is_empty() {
            return;
        }
        let mut outdated = BTreeSet::new();
        for record in changed.iter().filter_map(|key| state.committed(key)) {
            let [first, ..] = *record.key.bytes();
            let leaves = &mut self.branches.entry(first).or_default().leaves;
            // Regions may keep different tombstones of one key, and none replaces another.
            let live = (!record.is_destroyed()).then_some(record);
            leaves.insert(
                record.key,
                Sha256::digest(encode(&(record.key, live))).into(),
            );
            outdated.insert(first);
        }
        for (first, branch) in &mut self.branches {
            if outdated.contains(first) {
                branch.hash = hash_all(branch.leaves.values());
            }
        }
        let root = RecordsDigest(hash_all(self.branches.values().map(|it| &it.hash)));
        self.recent.truncate(MAX_RECENT - 1);
        self.recent.push_front((root, state.register_sequence()));
    }

    /// All zeros while there is no record.
    pub(crate) fn current(&self) -> RecordsDigest {
        self.recent
            .front()
            .map(|(root, _)| *root)
            .unwrap_or_default()
    }

    /// Returns the register sequence at which this Region had exactly the records of `digest`.
    pub(crate) fn sequence_of(&self, digest: RecordsDigest) -> Option<u64> {
        let found = self.recent.iter().find(|(root, _)| *root == digest);
        found.map(|(_, sequence)| *sequence)
    }
}

fn hash_all<'a>(hashes: impl Iterator<Item = &'a Hash>) -> Hash {
    hashes
        .fold(Sha256::new(), Sha256::chain_update)
        .finalize()
        .into()
}
