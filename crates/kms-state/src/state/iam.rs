//! The IAM records of the deployment in this Region's state, and where they are changed.

use kms_crypto::sigv4::day;
use kms_types::{Epoch, Region};
use std::{collections::BTreeMap, sync::Arc};

use super::State;
use crate::{
    Identity, IdentityChange, IdentityCopy, IdentityEntry, IdentityKey, IdentityRecord, Key, Phase,
    Refusal, iam::identity_key_id,
};

/// Records whose last change here a new home never received, with the sequence number of the
/// home's version. A row ends when the home changes the record.
pub(super) type UndoneIdentities = super::table::Table<b'v', (), BTreeMap<IdentityKey, u64>>;

impl State {
    /// Returns the records whose last change here was undone by a change of the identity home.
    pub fn undone_identities(&self) -> impl Iterator<Item = &IdentityKey> {
        let rows = self.tables.undone_identities.values().flatten();
        rows.filter_map(|(key, changed)| {
            (last_change(self.identity(), key)? == *changed).then_some(key)
        })
    }

    /// The users, roles, policies and access keys of the deployment, as this Region knows them.
    pub fn identity(&self) -> &Identity {
        &self.tables.identity
    }

    /// The key whose primary is the identity home, as this Region holds it; none before it is
    /// replicated. It seals nothing any more, and opens what was sealed before ADR 0033.
    pub fn identity_key(&self) -> Option<&Arc<Key>> {
        self.key(&identity_key_id(self.deployment()?))
    }

    /// Returns the committed record of the identity key.
    pub fn identity_record(&self) -> Option<&Arc<crate::ControlRecord>> {
        self.committed(&identity_key_id(self.deployment()?))
    }

    /// Returns `true` if this Region takes changes of identity records.
    pub fn is_identity_home(&self) -> bool {
        self.identity_home()
            .is_some_and(|(home, _)| Some(home) == self.region())
    }

    /// Returns the voters that an operator has evicted from the identity key.
    pub fn evicted_from_identity(
        &self,
    ) -> impl Iterator<Item = (&Region, &kms_types::Incarnation)> {
        let removed = self
            .identity_record()
            .into_iter()
            .flat_map(|it| &it.removed);
        removed.filter(|(region, id)| {
            self.directory()
                .is_some_and(|it| it.is_present(region, **id))
        })
    }

    /// The Region that takes changes of identity records, with its epoch: the primary of the
    /// identity key. None while the primary changes, or before this Region knows of one.
    pub fn identity_home(&self) -> Option<(&Region, &Epoch)> {
        let register = self.register(&identity_key_id(self.deployment()?))?;
        let record = register.committed.as_deref()?;
        let epoch = &record.version.epoch;
        // Whoever was promised a higher epoch may be the home already, and change records there.
        let is_overtaken = register.promised.as_ref() > Some(epoch);
        let is_settled = !is_overtaken && record.phase == Phase::Stable;
        is_settled.then_some((&record.primary, epoch))
    }

    /// For how many days from now requests of every access key can be checked here, by the clients'
    /// clock; none without access keys (ADR 0033).
    pub fn access_key_days_left(&self) -> Option<u32> {
        let region = self.region()?;
        let today = day(self.outside_time());
        let first = IdentityKey::AccessKeySecret(String::new());
        let left = |record: &IdentityRecord| match record {
            IdentityRecord::AccessKeySecret(secret) => {
                let own = secret.regions.get(region);
                Some(own.map_or(0, |keys| keys.last_day.saturating_sub(today)))
            }
            _ => None,
        };
        self.identity().from(&first).filter_map(left).min()
    }

    pub(crate) fn change_identity(
        &mut self,
        change: &IdentityChange,
        epoch: &Epoch,
    ) -> Result<(), Refusal> {
        self.tables.identity.change(change, epoch)?;
        self.forget_access_keys(&change.deletes);
        Ok(())
    }

    pub(crate) fn follow_identity(&mut self, entries: &[IdentityEntry]) -> Result<(), Refusal> {
        let followed = self.tables.identity.follow(entries);
        // Entries before a gap were taken, so what they deleted is forgotten in any case.
        let deleted = entries.iter().flat_map(|entry| &entry.deletes);
        let gone: Vec<&IdentityKey> = deleted
            .filter(|key| self.identity().stored(key).is_none())
            .collect();
        self.forget_access_keys(gone);
        followed
    }

    pub(crate) fn replace_identity(&mut self, copy: &IdentityCopy) -> Result<(), Refusal> {
        let before = self.identity().clone();
        let mut undone: Vec<_> = self.undone_identities().cloned().collect();
        self.tables.identity.replace(copy)?;
        let now = self.identity();
        undone.retain(|key| now.stored(key) == before.stored(key));
        undone.extend(before.changes_missing_in(now));
        if self.level() >= crate::Level::RETIRED_SECRETS {
            undone.extend(before.retirements_missing_in(now));
        }
        if self.level() >= crate::Level::UNDONE_IDENTITIES && !undone.is_empty() {
            let row = |key| Some((IdentityKey::clone(key), last_change(now, key)?));
            let rows = undone.iter().filter_map(row).collect();
            self.tables.undone_identities.put((), rows);
        }
        // Uses are this Region's own, so that the copy says nothing about them.
        let used = self.tables.access_key_usage.keys();
        let gone: Vec<IdentityKey> = used
            .map(|id| IdentityKey::AccessKey(id.clone()))
            .filter(|key| self.identity().stored(key).is_none())
            .collect();
        self.forget_access_keys(&gone);
        Ok(())
    }
}

/// An absent record allows nothing, unless it is the one that retires secrets.
fn last_change(identity: &Identity, key: &IdentityKey) -> Option<u64> {
    let stored = identity.stored(key).map(|stored| stored.changed);
    stored.or(key.of_retired_secrets().map(|_| 0))
}
