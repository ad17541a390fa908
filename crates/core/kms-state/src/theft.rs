//! The content of operators' orders about a theft (rule 17).

use kms_crypto::{RecipientId, VerifyingKey};
use kms_types::{MaterialId, Region, Timestamp};
use serde::{Deserialize, Serialize};
use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
};

use crate::{SignedOrder, Voter};

/// Identifies one report. Repeating a command makes another, which no earlier acknowledgement
/// covers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct TheftId(pub [u8; 16]);

/// What was stolen, and how the deployment looked to the Regions that responded.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TheftReport {
    /// What the thief has.
    pub item: StolenItem,
    /// The latest time of those Regions. A secret with this date or an earlier one is exposed.
    pub at: Timestamp,
    /// The Region of the stolen node, or all Regions for the kit.
    pub regions: BTreeMap<Region, RobbedRegion>,
    /// When the last authority before the exposed one was retired.
    pub last_retirement: Option<Timestamp>,
    /// Whether an unfinished rekey had already replaced the stolen signing key and root key.
    pub is_rekeying: bool,
    /// The generation of the directory that `regions` are from.
    pub generation: u64,
}

/// The subject of a [`TheftReport`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum StolenItem {
    /// The recovery kit.
    Kit,
    /// The files of a node.
    Node,
}

/// A Region whose own keys are exposed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RobbedRegion {
    /// Its entry in the directory.
    pub voter: Voter,
    /// `None` if it did not respond.
    pub keys: Option<RegionKeyNames>,
}

/// Identifies the keys that `region rekey` replaces.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RegionKeyNames {
    /// The public half of the signing key.
    pub signing_key: VerifyingKey,
    /// Empty for a witness.
    pub root_keys: BTreeSet<RecipientId>,
    /// The version of the newest domain key, or `None` for a witness.
    pub domain_version: Option<u32>,
}

/// An operator's statement that some secrets have been dealt with, or that their risk is accepted.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TheftAcknowledgement {
    /// The reports that the operator knew of.
    pub thefts: BTreeSet<TheftId>,
    /// Kinds, ids or full names of secrets.
    pub names: Vec<String>,
}

/// The moment at which this Region learned that a robbed one was rekeyed, replaced or removed.
/// Until then, the thief could obtain any material that was shared with it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Lockout {
    /// In calendar time.
    pub at: Timestamp,
    /// The materials that existed then, although they are not dated earlier. Time advances in
    /// ticks, and another Region's clock may be ahead.
    pub newest_materials: BTreeSet<MaterialId>,
}

impl TheftId {
    /// Returns the id of the report in `signed`.
    pub fn of(signed: &SignedOrder) -> Self {
        let hash = kms_crypto::sha256(&[b"meridian/v1/theft\0", &signed.order]);
        Self(hash.first_chunk().copied().unwrap_or_default())
    }
}

impl fmt::Display for TheftId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:032x}", u128::from_be_bytes(self.0))
    }
}
