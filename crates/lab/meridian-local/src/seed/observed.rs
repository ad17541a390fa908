//! The state of a cluster from which a seed is planned.

use kms_client::{CallFailure, KeyMetadata};
use kms_types::Region;
use std::collections::{BTreeMap, BTreeSet};

/// An error is a refusal by KMS, for example because a client has locked the key.
pub(super) type Observation<T> = Result<T, CallFailure>;

#[derive(Default)]
pub(super) struct ObservedCluster {
    pub regions: BTreeSet<Region>,
    pub aliases: BTreeMap<Region, Observation<BTreeMap<String, AliasTarget>>>,
    /// One for each entry.
    pub keys: Vec<Observation<Option<ObservedKey>>>,
}

pub(super) struct AliasTarget {
    pub id: String,
    pub is_updated: bool,
}

/// A key, compared with those fields of its entry that no record has.
pub(super) struct ObservedKey {
    pub metadata: KeyMetadata,
    pub has_material: bool,
    /// A field that differs, of those that a client can change.
    pub other_setting: Option<&'static str>,
}

impl ObservedCluster {
    pub(super) fn alias(&self, region: &Region, alias: &str) -> Option<&AliasTarget> {
        self.aliases.get(region)?.as_ref().ok()?.get(alias)
    }
}

pub(super) fn has_description(key: &KeyMetadata) -> bool {
    key.description.as_ref().is_some_and(|it| !it.is_empty())
}
