//! Proofs of committed and accepted records, and of the directories so far.

use kms_types::{KeyId, RecordVersion};
use std::sync::Arc;

use super::{State, table::Table};
use crate::{Evidence, ProvenDirectory};

/// For each key, by version in ascending order: the committed record, and what may follow it.
pub(super) type RecordEvidence = Table<b'E', KeyId, Arc<Vec<(RecordVersion, Evidence)>>>;

/// By generation. Who was away goes through them one by one.
pub(super) type ProvenDirectories = Table<b'L', u64, Arc<ProvenDirectory>>;

/// Versions of one key: a committed one, and accepted ones that compete to follow it.
const MOST_VERSIONS: usize = 4;
/// A Region that has missed more changes of the directory is invited anew.
const MOST_DIRECTORIES: usize = 64;

impl State {
    /// What proves this version of a key's record here; nothing of this Region's own.
    pub fn evidence(&self, key: &KeyId, version: &RecordVersion) -> Option<&Evidence> {
        let of_key = self.tables.record_evidence.get(key)?;
        let found = of_key.iter().find(|(known, _)| known == version);
        found.map(|(_, evidence)| evidence)
    }

    /// What proves the versions of a key's record that are kept here.
    pub fn evidence_of(&self, key: &KeyId) -> Vec<&Evidence> {
        let of_key = self.tables.record_evidence.get(key).into_iter();
        let all = of_key.flat_map(|known| known.iter());
        all.map(|(_, evidence)| evidence).collect()
    }

    /// The directories of which proofs are kept, oldest first.
    pub fn proven_directories(&self) -> impl DoubleEndedIterator<Item = &ProvenDirectory> {
        let directories = &self.tables.proven_directories;
        directories.values().map(Arc::as_ref)
    }

    pub(crate) fn keep_evidence(
        &mut self,
        key: KeyId,
        version: &RecordVersion,
        evidence: &Evidence,
    ) {
        let committed = self.committed(&key).map(|record| record.version.clone());
        let known = self.tables.record_evidence.get(&key);
        let mut versions = known.map(|known| (**known).clone()).unwrap_or_default();
        match versions.iter_mut().find(|(known, _)| known == version) {
            Some((_, known)) if known.digest == evidence.digest => known.merge(evidence.clone()),
            Some((_, known)) => *known = evidence.clone(),
            None => versions.push((version.clone(), evidence.clone())),
        }
        // What came before the committed record has no effect any more, and is shown to nobody.
        versions.retain(|(version, _)| committed.as_ref().is_none_or(|now| now <= version));
        versions.sort_by(|(a, _), (b, _)| a.cmp(b));
        versions.truncate(MOST_VERSIONS);
        let table = &mut self.tables.record_evidence;
        table.put(key, Arc::new(versions));
    }

    pub(crate) fn keep_directory(&mut self, proven: &ProvenDirectory) {
        let generation = proven.directory.generation;
        let table = &mut self.tables.proven_directories;
        let mut kept = proven.clone();
        if let Some(known) = table.get(&generation)
            && known.evidence.digest == kept.evidence.digest
        {
            kept.evidence.merge(known.evidence.clone());
        }
        table.put(generation, Arc::new(kept));
        while table.len() > MOST_DIRECTORIES {
            let Some(oldest) = table.get_min().map(|(generation, _)| *generation) else {
                return;
            };
            table.remove(&oldest);
        }
    }
}
