//! Finds and remembers the IAM changes that this Region had and a new home lacks (invariant B8).
//!
//! From [`Level::LOST_PARTS`], a Region notes which parts of which records each change has set. A
//! part counts as lost until the new home gives it the same value, or an operator accepts the loss.

use kms_types::limits;
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use super::{State, table::Table};
use crate::{
    Identity, IdentityKey, IdentityRecord, Level,
    iam::{IdentityPart, Stored},
};

/// How much older than an epoch an access key must be to count as created before it.
const ACCESS_KEY_MARGIN_MS: u64 = 60_000;

/// The parts that each of the retained changes has set, by its sequence number.
pub(super) type ChangedParts = Table<b'e', u64, BTreeSet<IdentityPart>>;

/// Parts whose last change a new home never received, each with the digest of the value that the
/// change had given it.
type LostValues = BTreeMap<IdentityPart, Option<[u8; 32]>>;
pub(super) type LostParts = Table<b'f', (), LostValues>;

/// Whole records, with the sequence number of the home's version. A row ends when the home changes
/// the record. From [`Level::LOST_PARTS`], only retired secrets get new rows.
pub(super) type UndoneIdentities = Table<b'v', (), BTreeMap<IdentityKey, u64>>;

impl State {
    /// Returns the records whose last change here was undone by a change of the identity home.
    pub fn undone_identities(&self) -> impl Iterator<Item = IdentityKey> {
        let parts = self.lost_parts();
        let records = parts.filter_map(|(part, _)| part.record_in(self.identity()));
        BTreeSet::from_iter(records.chain(self.undone_records().cloned())).into_iter()
    }

    /// Names those records for an operator, with the parts that are affected.
    pub fn describe_undone_identities(&self) -> Vec<String> {
        let parts = self.lost_parts().map(|(part, _)| part);
        let parts = self.identity().describe_parts(parts);
        let describe = |key: IdentityKey| match parts.get(&key) {
            Some(parts) => format!("{key} ({parts})"),
            None => key.to_string(),
        };
        self.undone_identities().map(describe).collect()
    }

    /// Returns the parts that were changed here after the two histories forked, or were lost
    /// earlier, and that `newer` has with another value. A record that `newer` lacks allows
    /// nothing, and is left out.
    pub fn identity_parts_missing_in(&self, newer: &Identity) -> LostValues {
        let own = self.identity();
        let noted = &self.tables.changed_parts;
        let fork = own.fork_from(newer);
        let is_noted = fork.is_some_and(|fork| noted.contains_key(&fork));
        let changed = match fork {
            None => BTreeSet::new(),
            Some(fork) if is_noted => {
                BTreeSet::from_iter(noted.range(fork..).flat_map(|(_, parts)| parts.clone()))
            }
            Some(fork) => possibly_changed_parts(own, newer, fork),
        };
        let policies = changed
            .iter()
            .flat_map(|part| part.policies_of_missing_group(own, newer));
        let parts = policies.chain(changed.iter().cloned());
        let mut lost = LostValues::from_iter(parts.map(|part| (part.clone(), part.digest_in(own))));
        // A value that is still awaited yields only to a change that was certainly made since.
        let awaited = self
            .lost_parts()
            .filter(|(part, _)| !is_noted || !changed.contains(*part));
        lost.extend(awaited.map(|(part, value)| (part.clone(), *value)));
        retain_undone(&mut lost, newer);
        lost
    }

    /// Forgets the lost changes of these records, whose loss an operator has accepted.
    pub(crate) fn accept_identity_loss(&mut self, records: &BTreeSet<IdentityKey>) {
        if self.level() < Level::LOST_PARTS {
            return;
        }
        let mut lost = self.tables.lost_parts.get(&()).cloned().unwrap_or_default();
        lost.retain(|part, _| {
            part.record_in(self.identity())
                .is_some_and(|key| !records.contains(&key))
        });
        self.put_lost_parts(lost);
        if let Some(mut rows) = self.tables.undone_identities.get(&()).cloned() {
            rows.retain(|key, _| !records.contains(key));
            self.tables.undone_identities.put((), rows);
        }
    }

    /// Called after each single change, with the records that it has put and deleted.
    pub(super) fn note_identity_change(
        &mut self,
        before: &Identity,
        puts: &[IdentityRecord],
        deletes: &[IdentityKey],
    ) {
        let now = self.identity();
        if self.level() < Level::LOST_PARTS || now.position() == before.position() {
            return;
        }
        // A rename is among the deletions.
        let keys = puts.iter().map(IdentityRecord::key);
        let replaced = keys.chain(deletes.iter().cloned());
        let earlier = replaced.filter_map(|key| before.record(&key));
        let parts = earlier.flat_map(|record| now.parts_differing_from(before, record));
        let parts = BTreeSet::from_iter(parts);
        let sequence = now.position().sequence;
        self.tables.changed_parts.put(sequence, parts);
        let expired = sequence.saturating_sub(limits::IDENTITY_TAIL as u64);
        self.tables.changed_parts.remove(&expired);
        let mut lost = self.tables.lost_parts.get(&()).cloned().unwrap_or_default();
        retain_undone(&mut lost, self.identity());
        self.put_lost_parts(lost);
    }

    /// Called after each part of a whole copy, with the state from before it.
    pub(super) fn note_identity_copy(&mut self, earlier: &Self) {
        let before = earlier.identity();
        let now = self.identity();
        let mut undone = Vec::from_iter(earlier.undone_records().cloned());
        undone.retain(|key| now.stored(key) == before.stored(key));
        match self.level() >= Level::LOST_PARTS {
            true => undone.extend(before.retirements_missing_in(now)),
            false => undone.extend(before.changes_missing_in(now)),
        }
        let is_installed = now.position() != before.position();
        if self.level() >= Level::UNDONE_IDENTITIES && !undone.is_empty() {
            let row = |key| Some((IdentityKey::clone(key), last_change(now, key)?));
            let rows = undone.iter().filter_map(row).collect();
            self.tables.undone_identities.put((), rows);
        }
        if self.level() >= Level::LOST_PARTS && is_installed {
            self.put_lost_parts(earlier.identity_parts_missing_in(self.identity()));
            self.tables.changed_parts = ChangedParts::default();
            self.keep_lost_revocations(earlier);
            let now = self.identity().clone();
            self.note_marked_homes(before, now.all().map(|stored| &stored.record));
        }
    }

    pub(super) fn is_part_lost(&self, part: &IdentityPart) -> bool {
        (self.tables.lost_parts.values()).any(|lost| lost.contains_key(part))
    }

    fn put_lost_parts(&mut self, lost: LostValues) {
        match lost.is_empty() {
            true => self.tables.lost_parts.remove(&()),
            false => self.tables.lost_parts.put((), lost),
        };
    }

    fn lost_parts(&self) -> impl Iterator<Item = (&IdentityPart, &Option<[u8; 32]>)> {
        self.tables.lost_parts.values().flatten()
    }

    fn undone_records(&self) -> impl Iterator<Item = &IdentityKey> {
        let rows = self.tables.undone_identities.values().flatten();
        rows.filter_map(|(key, changed)| {
            (last_change(self.identity(), key)? == *changed).then_some(key)
        })
    }
}

fn retain_undone(lost: &mut LostValues, home: &Identity) {
    lost.retain(|part, value| part.record_in(home).is_some() && part.digest_in(home) != *value);
}

/// For changes that came in a whole copy, below the feature level or too long ago: every part of
/// a record counts if `own` may have changed or deleted that record from `fork` on.
fn possibly_changed_parts(own: &Identity, newer: &Identity, fork: u64) -> BTreeSet<IdentityPart> {
    let marker = newer.first_epoch_missing_in(own);
    let marker = marker.filter(|marker| marker.changed == fork);
    let forked_at = marker.and_then(|marker| marker.record.created_at());
    let deleted = own.deletions_from(fork);
    let is_older = |record: &IdentityRecord| {
        // A request is dated before it commits, and a Region refuses an access key that it names.
        let margin_ms = match record {
            IdentityRecord::AccessKey(_) => ACCESS_KEY_MARGIN_MS,
            _ => 0,
        };
        let created_at = record.created_at();
        created_at.is_some_and(|at| Some(at.plus_millis(margin_ms)) < forked_at)
    };
    let may_have_changed = |theirs: &&Arc<Stored>| match own.version_of(&theirs.record) {
        Some(ours) => own.stored(&ours.key()).is_some_and(|it| it.changed >= fork),
        None => {
            theirs.changed < fork
                || deleted.contains(&theirs.record.key())
                || is_older(&theirs.record)
        }
    };
    let records = newer.all().filter(may_have_changed);
    let parts = records.flat_map(|theirs| own.parts_differing_from(newer, &theirs.record));
    parts.collect()
}

/// An absent record allows nothing, unless it is the one that retires secrets.
fn last_change(identity: &Identity, key: &IdentityKey) -> Option<u64> {
    let stored = identity.stored(key).map(|stored| stored.changed);
    stored.or(key.of_retired_secrets().map(|_| 0))
}

#[cfg(test)]
mod tests;
