//! Feature levels: from when on a Region may use rules and formats that an earlier release does not
//! know (docs/adr/0040-upgrades.md).
//!
//! A release replays and opens every level up to its newest, but serves only from [`Level::FLOOR`].
//! Until a Region raises its level above that, each node can go back to the previous release.

use serde::{Deserialize, Serialize};
use std::fmt;

/// The rules and formats that a Region goes by.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Level(u32);

impl Level {
    /// That of release 0.1.0. Every release knows it.
    pub const FIRST: Self = Self(1);
    /// Custom key stores, and nodes that take turns to log in to tokens.
    pub const KEY_STORES: Self = Self(2);
    /// Serving leases, which every new leader has to wait for. Also promotions of many keys in one
    /// entry.
    pub const SERVING_LEASES: Self = Self(3);
    /// Compressed audit files, on a node and in the copies that others keep of them.
    pub const COMPRESSED_AUDIT: Self = Self(4);
    /// History ids, by which nodes, peer Regions and backups tell two histories apart.
    pub const HISTORY_ID: Self = Self(5);
    /// Log entries that carry the audit record of their change.
    pub const AUDIT_OUTBOX: Self = Self(5);
    /// A Region that is listed as the last holder of a key and has no copy may give the key up.
    pub const HOLDER_GIVES_UP: Self = Self(5);

    /// Stops and bounds of keys, and the messages that carry them between Regions.
    pub const KEY_STOPS: Self = Self(5);
    /// The messages by which UpdatePrimaryRegion has the successor evaluate its key policy.
    pub const SUCCESSOR_POLICY: Self = Self(6);
    /// Signed orders about authorities, operator revocations and node addresses.
    pub const DEPLOYMENT_ORDERS: Self = Self(6);
    /// The Region's settings and accounts are in its state, and so in its backups.
    pub const PROFILE: Self = Self(6);
    /// A Region remembers the IAM changes that a new identity home has undone.
    pub const UNDONE_IDENTITIES: Self = Self(6);
    /// A new domain key is dated after material from a Region whose clock is ahead.
    pub const REKEY_COVERS_CLOCK_SKEW: Self = Self(6);

    /// Nodes sign their backups, and a Region remembers the keys of its former nodes.
    pub const SIGNED_BACKUPS: Self = Self(7);

    /// A recovered Region records its origin, and the histories that it left behind.
    pub const ANCESTRY: Self = Self(7);
    /// A Region remembers exposed secrets and intended evictions.
    pub const NOTICES: Self = Self(7);
    /// Hints and pulls between Regions carry a digest of the committed records.
    pub const RECORD_DIGESTS: Self = Self(7);

    /// Thefts and their acknowledgements are signed orders, which Regions pass on.
    pub const THEFT_ORDERS: Self = Self(8);
    /// A Region records each removal of a node, and the operator's order that readmits it.
    pub const READMISSIONS: Self = Self(8);
    /// Only an edit of a home node's file replaces a root or service secret, which is then retired.
    pub const RETIRED_SECRETS: Self = Self(8);
    /// The identity home signs its records, peers confirm and relay them, and a new home takes the
    /// newest.
    pub const SIGNED_IDENTITIES: Self = Self(8);
    /// A new identity home marks its epoch, and Regions find lost IAM changes part by part.
    pub const LOST_PARTS: Self = Self(8);
    /// A promoted Region records which keys it took from whom.
    pub const TAKEOVERS: Self = Self(8);

    /// Audit records are written to the backup location.
    pub const AUDIT_IN_BACKUPS: Self = Self(9);
    /// A Region remembers which key material its newest manual backup has.
    pub const MANUAL_BACKUP_MARK: Self = Self(9);
    /// The identity home repeats the lost revocations of former homes.
    pub const REPEATED_REVOCATIONS: Self = Self(9);
    /// Alarms about past events are stored until an operator acknowledges them.
    pub const STORED_ALARMS: Self = Self(9);
    /// A Region records when its clocks were set back, and how far its peers' clocks are off.
    pub const CLOCK_SETBACKS: Self = Self(9);
    /// Nodes store keys and certificates that the kit delivers. An earlier release ignores those.
    pub const DELIVERIES: Self = Self(9);
    /// A local cluster has instance profiles.
    pub const INSTANCE_PROFILES: Self = Self(9);

    /// The newest level of the previous release, and the lowest at which this one serves.
    pub const FLOOR: Self = Self(8);
    /// The newest that this release knows. Whoever writes something that earlier ones cannot read
    /// adds a level here, and writes it only where [`State::level`](crate::State::level) has come
    /// to it.
    pub const NEWEST: Self = Self(9);

    /// Its number, from 1.
    pub const fn number(self) -> u32 {
        self.0
    }
}

impl Default for Level {
    fn default() -> Self {
        Self::FIRST
    }
}

impl From<u32> for Level {
    fn from(number: u32) -> Self {
        Self(number)
    }
}

impl fmt::Display for Level {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}
