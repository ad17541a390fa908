//! The IAM records of the deployment in this Region's state, and where they are changed.

use kms_crypto::sigv4::day;
use kms_types::{Epoch, KeyId, Region};
use std::sync::Arc;

use super::State;
use crate::{
    Identity, IdentityChange, IdentityCopy, IdentityEntry, IdentityKey, IdentityRecord, Key, Level,
    Phase, Refusal, iam::identity_key_id,
};

impl State {
    /// The users, roles, policies and access keys of the deployment, as this Region knows them.
    pub fn identity(&self) -> &Identity {
        &self.tables.identity
    }

    /// Returns the id of the key whose primary is the identity home.
    pub fn identity_key_id(&self) -> Option<KeyId> {
        self.deployment().map(identity_key_id)
    }

    /// The key whose primary is the identity home, as this Region holds it; none before it is
    /// replicated. It seals nothing any more, and opens what was sealed before ADR 0033.
    pub fn identity_key(&self) -> Option<&Arc<Key>> {
        self.key(&self.identity_key_id()?)
    }

    /// Returns the committed record of the identity key.
    pub fn identity_record(&self) -> Option<&Arc<crate::ControlRecord>> {
        self.committed(&self.identity_key_id()?)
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
        let register = self.register(&self.identity_key_id()?)?;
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
        let before = self.identity().clone();
        let mut change = change.clone();
        let is_new_epoch = before.position().epoch.iter().any(|last| last != epoch);
        if is_new_epoch && self.level() >= Level::LOST_PARTS {
            let marker = IdentityRecord::epoch_marker(epoch, self.calendar_time());
            change.puts.push(marker);
        }
        self.tables.identity.change(&change, epoch)?;
        self.note_identity_change(&before, &change.puts, &change.deletes);
        self.note_replaced_values(&before);
        self.forget_access_keys(&change.deletes);
        Ok(())
    }

    pub(crate) fn follow_identity(&mut self, entries: &[IdentityEntry]) -> Result<(), Refusal> {
        let followed = entries.iter().try_for_each(|entry| {
            let before = self.identity().clone();
            self.tables.identity.follow(entry)?;
            self.note_identity_change(&before, &entry.puts, &entry.deletes);
            self.note_marked_homes(&before, &entry.puts);
            Ok(())
        });
        // Entries before a gap were taken, so what they deleted is forgotten in any case.
        let deleted = entries.iter().flat_map(|entry| &entry.deletes);
        let gone: Vec<&IdentityKey> = deleted
            .filter(|key| self.identity().stored(key).is_none())
            .collect();
        self.forget_access_keys(gone);
        followed
    }

    pub(crate) fn replace_identity(&mut self, copy: &IdentityCopy) -> Result<(), Refusal> {
        let earlier = self.clone();
        self.tables.identity.replace(copy)?;
        self.note_identity_copy(&earlier);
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
