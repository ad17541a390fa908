//! Operators' notices that raise or silence an alarm. They change no decision about a request.

use serde::{Deserialize, Serialize};

use super::{State, table::Table};
use crate::{Level, Lockout, RegionKeyNames};

pub(super) type Notices = Table<b'y', String, Notice>;

/// A notice about an evicted incarnation or an exposed secret, which its name identifies.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Notice {
    /// The eviction from the identity key is intended.
    KeptOut,
    /// The secret is exposed for as long as it has this fingerprint. This is how a Region below
    /// [`Level::THEFT_ORDERS`] records a theft.
    Exposed {
        /// The version of the secret, or the day for which the fingerprint was derived.
        version: u32,
        /// Empty if the name and the version identify the secret.
        fingerprint: Vec<u8>,
    },
    /// The keys of this Region that a reported theft exposes.
    StolenKeys(RegionKeyNames),
    /// A robbed Region's signing key no longer counts.
    LockedOut(Lockout),
    /// A Region has had a replica of a key.
    FormerMember,
    /// This Region was rekeyed when no stolen credential worked.
    SessionsEnded,
    /// An operator has stored a manual backup. Needs [`Level::MANUAL_BACKUP_MARK`].
    BackedUp(BackupMark),
}

/// The newest key material in a backup.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct BackupMark {
    /// When it was created.
    pub newest: kms_types::Timestamp,
    /// The number of materials. Older ones may still arrive from another Region.
    pub count: u64,
}

impl State {
    /// Returns all notices with their names.
    pub fn notices(&self) -> impl Iterator<Item = (&String, &Notice)> {
        self.tables.notices.iter()
    }

    /// Returns the notices of exposed secrets.
    pub fn exposure_notices(&self) -> impl Iterator<Item = (&String, &Notice)> {
        self.notices()
            .filter(|(_, notice)| matches!(notice, Notice::Exposed { .. }))
    }

    /// Returns one notice.
    pub fn notice(&self, name: &str) -> Option<&Notice> {
        self.tables.notices.get(name)
    }

    /// Stores and deletes notices, from [`Level::NOTICES`] on.
    pub fn change_notices(&mut self, add: &[(String, Notice)], remove: &[(String, Notice)]) {
        if self.level() < Level::NOTICES {
            return;
        }
        for (name, notice) in remove {
            // A second theft may have been reported since the removal was proposed.
            if self.notice(name) == Some(notice) {
                self.tables.notices.remove(name);
            }
        }
        for (name, notice) in add {
            self.tables.notices.put(name.clone(), notice.clone());
        }
    }
}
