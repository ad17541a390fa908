//! What a backup says of itself, and the keys that open it.

use kms_crypto::{Envelope, RecipientId, WrappedDomainKey};
use kms_types::{DeploymentId, Incarnation, Region, Timestamp};
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use std::fmt;

/// Names a backup by its header, which has keys that were drawn for it alone.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct BackupId([u8; 32]);

impl BackupId {
    pub(crate) fn of(header: &[u8]) -> Self {
        Self(Sha256::digest(header).into())
    }
}

/// The first four bytes, in hex.
impl fmt::Display for BackupId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [first, second, third, fourth, ..] = self.0;
        write!(f, "{first:02x}{second:02x}{third:02x}{fourth:02x}")
    }
}

impl fmt::Debug for BackupId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "BackupId({self}..)")
    }
}

/// The earlier backup of the same Region that one of changes continues.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Base {
    /// Which one. That it is this one and no other, the keys of both prove: the header, with this
    /// in it, goes into the key of the content.
    pub id: BackupId,
    /// The last entry that is in it.
    pub log_index: u64,
}

/// The beginning of a backup, in the clear.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Header {
    /// What it is a backup of.
    pub about: About,
    /// The key of the backup, once for each recipient.
    pub keys: Vec<SealedKey>,
    /// The Region's domain keys under the key of the backup. Those in the content are under root
    /// keys, which are lost with the Region.
    pub domain_keys: Vec<WrappedDomainKey>,
}

/// One Region at one entry of its log.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct About {
    /// The version of the program that wrote it, followed by the provenance. See
    /// [`Self::release`] and [`Self::provenance`].
    pub version: String,
    /// The deployment.
    pub deployment: DeploymentId,
    /// The Region.
    pub region: Region,
    /// The identity of its history.
    pub incarnation: Incarnation,
    /// The last entry that is in it.
    pub log_index: u64,
    /// Region time at that entry.
    pub region_time: Timestamp,
    /// The generation of the directory of Regions.
    pub generation: u64,
    /// The Regions that voted.
    pub voters: Vec<Region>,
    /// Keys of accounts.
    pub keys: u64,
    /// Multi-Region keys among them.
    pub multi_region_keys: u64,
    /// Users, groups, roles, policies and access keys.
    pub identity_records: u64,
}

/// The key of a backup for one recipient.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SealedKey {
    /// Whose key opens it.
    pub recipient: RecipientId,
    /// The sealed key.
    pub key: Envelope,
}
