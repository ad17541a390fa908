//! The record with which a new identity home begins its epoch. A whole copy has no entries, so
//! these records are what shows where two histories forked.
//!
//! They are stored as groups of the system account, because Regions of earlier releases must be
//! able to follow the home.

use kms_types::{AccountId, Epoch, Timestamp};

use super::{Group, Identity, IdentityKey, IdentityRecord, Stored};

impl IdentityKey {
    /// Returns `true` if this record only marks the beginning of an epoch.
    pub fn is_epoch_marker(&self) -> bool {
        matches!(self, Self::Group(AccountId::SYSTEM, _))
    }
}

impl IdentityRecord {
    /// Returns the marker of `epoch`, which began `at` that time.
    pub fn epoch_marker(epoch: &Epoch, at: Timestamp) -> Self {
        let name = format!("epoch-{}-{}", epoch.counter, epoch.region);
        Self::Group(Group {
            account: AccountId::SYSTEM,
            path: "/".into(),
            id: name.clone(),
            name,
            created_at: at,
            inline_policies: [].into(),
            attached_policies: [].into(),
            members: [].into(),
        })
    }

    /// Returns the epoch that began with this record, if it is a marker.
    pub(crate) fn marked_epoch(&self) -> Option<Epoch> {
        match self {
            Self::Group(group) if group.account == AccountId::SYSTEM => {
                let (counter, region) = group.name.strip_prefix("epoch-")?.split_once('-')?;
                Some(Epoch {
                    counter: counter.parse().ok()?,
                    region: region.parse().ok()?,
                })
            }
            _ => None,
        }
    }

    /// Returns when it was created, if it records that.
    pub(crate) fn created_at(&self) -> Option<Timestamp> {
        match self {
            Self::User(user) => Some(user.created_at),
            Self::Group(group) => Some(group.created_at),
            Self::Role(role) => Some(role.created_at),
            Self::Policy(policy) => Some(policy.created_at),
            Self::AccessKey(key) => Some(key.created_at),
            Self::OidcProvider(provider) => Some(provider.created_at),
            Self::InstanceProfile(profile) => Some(profile.created_at),
            Self::AccessKeySecret(_) | Self::RecoveryKey(_) => None,
        }
    }
}

impl Identity {
    /// Returns the sequence number at which the first epoch after `epoch` began.
    pub(crate) fn end_of_epoch(&self, epoch: &Epoch) -> Option<u64> {
        let markers = self.from(&IdentityKey::Group(AccountId::SYSTEM, String::new()));
        let later = markers.filter(|it| it.marked_epoch().as_ref() > Some(epoch));
        later
            .filter_map(|it| Some(self.stored(&it.key())?.changed))
            .min()
    }

    /// Returns the marker of the first epoch that this history has, and `other` lacks.
    pub(crate) fn first_epoch_missing_in(&self, other: &Self) -> Option<&Stored> {
        let markers = self.from(&IdentityKey::Group(AccountId::SYSTEM, String::new()));
        let keys = markers.map(IdentityRecord::key);
        let missing = keys.filter(|key| other.stored(key).is_none());
        let missing = missing.filter_map(|key| self.stored(&key));
        missing.map(|it| &**it).min_by_key(|marker| marker.changed)
    }
}
