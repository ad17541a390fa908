//! The facts about each Region that decide whether a failover works.

use kms_state::{ControlRecord, Directory, Key, KeyAccess, State};
use kms_types::{AccountId, KeyId, KeyState, RecordVersion, Region};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// Keeps a response below the size limit, even with dozens of Regions.
pub const KEYS_PER_PAGE: usize = 2_500;

/// The facts of all Regions.
#[derive(Debug, Clone, Default)]
pub struct DeploymentFacts {
    /// The newest directory.
    pub directory: Directory,
    /// The Regions that serve. Other voters count as lost.
    pub regions: BTreeMap<Region, RegionFacts>,
    /// Why each of the voters that have not reported has not.
    pub unchecked: BTreeMap<Region, String>,
}

/// The report of one Region.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct RegionFacts {
    /// Its directory.
    pub directory: Directory,
    /// Whether it counts towards a majority.
    pub votes: bool,
    /// The Regions with which it exchanges no messages.
    pub isolated_from: BTreeSet<Region>,
    /// The Regions from which it has had no message lately.
    pub unheard: BTreeSet<Region>,
    /// The access key ids of its configured roots and services.
    pub credentials: Option<BTreeSet<String>>,
    /// The record of the identity key.
    pub identity: Option<RecordSummary>,
    /// Whether it has a copy of that key.
    pub has_identity_key: bool,
    /// The number of access keys that it cannot verify.
    pub unverifiable_access_keys: usize,
    /// The number of access keys whose secrets no recovery key opens.
    pub unrecoverable_access_keys: usize,
    /// The age of its newest scheduled backup.
    pub backup_age_ms: Option<u64>,
    /// The API of the node that reports.
    pub api_url: String,
    /// Its accounts' keys.
    pub keys: BTreeMap<KeyId, KeyFacts>,
}

/// The part of a control record that a failover depends on.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct RecordSummary {
    pub(crate) version: RecordVersion,
    pub(crate) primary: Region,
    pub(crate) active_members: Vec<Region>,
}

/// One Region's copy of a key.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct KeyFacts {
    /// Its owner.
    pub account: AccountId,
    /// Whether it decrypts.
    pub condition: KeyCondition,
    pub(crate) has_bound: bool,
    pub(crate) record: Option<RecordSummary>,
}

/// Whether a copy decrypts, ordered by the work that it takes to make it do so.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum KeyCondition {
    Usable,
    Creating,
    Disabled,
    Stopped,
    PendingDeletion,
    PendingImport,
    Unavailable,
}

impl RegionFacts {
    /// Reads one page, as a node sends it.
    pub fn decode(bytes: &[u8]) -> Result<Self, String> {
        kms_state::decode(bytes).map_err(|error| error.to_string())
    }

    /// Returns a key whose primary is here, and whose deletion waits for its replicas.
    pub fn waiting_for_replicas(&self, own: &Region) -> Option<KeyId> {
        let waits = |key: &KeyFacts| {
            let mut led = key.record.iter().filter(|record| record.primary == *own);
            key.condition == KeyCondition::PendingDeletion
                && led.any(|record| record.active_members.iter().any(|member| member != own))
        };
        self.keys
            .iter()
            .find(|(_, key)| waits(key))
            .map(|(id, _)| *id)
    }

    pub(crate) fn hears(&self, peer: &Region) -> bool {
        !self.isolated_from.contains(peer) && !self.unheard.contains(peer)
    }

    /// Returns the facts that follow from the state alone, with up to `limit` keys.
    pub fn of(state: &State, after: Option<KeyId>, limit: usize) -> Option<Self> {
        let region = state.region()?;
        let directory = state.directory()?.clone();
        let isolated = directory
            .voters
            .keys()
            .filter(|it| *it != region && state.is_isolated_from(it));
        let keys = state
            .keys_after(after)
            .filter(|it| it.account != AccountId::SYSTEM);
        let secrets = state.identity().access_key_secrets();
        Some(Self {
            votes: state.has_vote(),
            isolated_from: isolated.cloned().collect(),
            identity: state.identity_record().map(|it| RecordSummary::of(it)),
            has_identity_key: state.identity_key().is_some(),
            unrecoverable_access_keys: secrets.filter(|it| it.recovery.is_none()).count(),
            keys: keys
                .take(limit)
                .map(|it| (it.id, KeyFacts::of(state, region, it)))
                .collect(),
            directory,
            ..Self::default()
        })
    }
}

impl DeploymentFacts {
    /// Combines reports. A Region that is no longer a voter is left out.
    pub fn new(mut regions: BTreeMap<Region, RegionFacts>) -> Self {
        let newest = regions
            .values()
            .map(|it| &it.directory)
            .max_by_key(|it| it.generation);
        let directory = newest.cloned().unwrap_or_default();
        regions.retain(|region, facts| {
            facts
                .directory
                .voters
                .get(region)
                .is_some_and(|it| directory.is_present(region, it.incarnation))
        });
        Self {
            directory,
            regions,
            unchecked: BTreeMap::new(),
        }
    }

    /// Returns a Region's facts as the others' records have them, with every replica usable.
    pub fn inferred(&self, region: &Region) -> RegionFacts {
        let copies = self.regions.values().flat_map(|it| &it.keys);
        let shared = copies.filter(|(_, key)| {
            key.record
                .as_ref()
                .is_some_and(|it| it.active_members.contains(region))
        });
        let usable = |key: &KeyFacts| KeyFacts {
            condition: KeyCondition::Usable,
            record: None,
            ..*key
        };
        RegionFacts {
            votes: true,
            has_identity_key: true,
            keys: shared.map(|(id, key)| (*id, usable(key))).collect(),
            ..RegionFacts::default()
        }
    }

    /// Returns the identity home.
    pub fn identity_home(&self) -> Option<&Region> {
        self.identity().map(|it| &it.primary)
    }

    /// Returns the serving Regions that hold the identity key.
    pub fn identity_holders(&self) -> impl Iterator<Item = &Region> {
        let members = self
            .identity()
            .into_iter()
            .flat_map(|it| &it.active_members);
        members.filter(|it| self.regions.get(it).is_some_and(|it| it.has_identity_key))
    }

    fn identity(&self) -> Option<&RecordSummary> {
        self.regions
            .values()
            .flat_map(|it| &it.identity)
            .max_by_key(|it| &it.version)
    }

    /// Returns a key's newest record. A Region may not have learned of its eviction yet.
    pub(crate) fn record(&self, key: &KeyId) -> Option<&RecordSummary> {
        self.regions
            .values()
            .filter_map(|it| it.keys.get(key)?.record.as_ref())
            .max_by_key(|it| &it.version)
    }
}

impl RecordSummary {
    fn of(record: &ControlRecord) -> Self {
        Self {
            version: record.version.clone(),
            primary: record.primary.clone(),
            active_members: record.active_members().cloned().collect(),
        }
    }
}

impl KeyFacts {
    fn of(state: &State, region: &Region, key: &Key) -> Self {
        let condition = match state.key_state(key, region) {
            KeyState::PendingDeletion | KeyState::PendingReplicaDeletion => {
                KeyCondition::PendingDeletion
            }
            KeyState::Unavailable => KeyCondition::Unavailable,
            KeyState::Creating => KeyCondition::Creating,
            KeyState::PendingImport => KeyCondition::PendingImport,
            KeyState::Disabled => KeyCondition::Disabled,
            _ if state.key_access(key.id) == KeyAccess::Stopped => KeyCondition::Stopped,
            // A recovered Region is a member while it still fetches material.
            _ if key.id.is_multi_region() && key.lacks_active_material() => KeyCondition::Creating,
            KeyState::Enabled | KeyState::Updating => KeyCondition::Usable,
        };
        Self {
            account: key.account,
            condition,
            has_bound: state.restrictions_of(key.id).any(|it| !it.0.is_stop()),
            record: state.committed(&key.id).map(|it| RecordSummary::of(it)),
        }
    }
}
