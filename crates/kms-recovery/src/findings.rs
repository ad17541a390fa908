//! Names what a recovery would lose or allow again, as far as any source knows.

use kms_node::backup::restore::Recovered;
use kms_state::{ControlRecord, Key, KeyAccess, Lifecycle, MaterialStatus, Register, State};
use kms_types::{AccountId, Incarnation, KeyId, Region, limits::MOST_CLOCK_STEP_MS};
use serde::Serialize;
use std::collections::{BTreeMap, BTreeSet};

use crate::merge::Sources;

/// One exception to "everything is as it was".
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub(crate) struct Finding {
    pub(crate) kind: FindingKind,
    /// The id of the key or access key, or the name of the file or setting.
    pub(crate) item: String,
    pub(crate) detail: String,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum FindingKind {
    Missing,
    WorksAgain,
    Changed,
}

/// The findings of one Region.
#[derive(Debug, Default, Serialize)]
pub(crate) struct Findings(pub(crate) BTreeSet<Finding>);

impl Findings {
    pub(crate) fn add(
        &mut self,
        kind: FindingKind,
        item: impl ToString,
        detail: impl Into<String>,
    ) {
        self.0.insert(Finding {
            kind,
            item: item.to_string(),
            detail: detail.into(),
        });
    }

    /// Compares the Region's multi-Region keys with the newest records.
    pub(crate) fn add_shared_keys(
        &mut self,
        region: &Region,
        own: Option<&State>,
        sources: &Sources<'_>,
        usable: &BTreeMap<KeyId, Register>,
    ) {
        let mut records: Vec<&ControlRecord> = sources
            .states()
            .flat_map(State::registers)
            .filter_map(|(_, it)| it.committed.as_deref())
            .collect();
        records.retain(|record| record.account != AccountId::SYSTEM);
        records.sort_by_key(|record| (record.is_destroyed(), &record.version));
        let newest: BTreeMap<_, _> = records.into_iter().map(|it| (it.key, it)).collect();
        for (key, record) in newest {
            let copy = own.and_then(|state| state.key(&key));
            let used = usable.get(&key).and_then(|it| it.committed.as_ref());
            if !record.is_member(region) {
                if used.is_some_and(|used| used.is_member(region)) {
                    let detail =
                        "was evicted here by a record whose material is lost; evict it again";
                    self.add(FindingKind::WorksAgain, key, detail);
                } else if copy.is_some_and(|copy| !copy.held.is_empty()) {
                    let detail = "another source says that it was deleted or evicted here, so its \
                                  material is erased; replicate it again if you need it";
                    self.add(FindingKind::Changed, key, detail);
                }
                continue;
            }
            let known = own.and_then(|state| state.committed(&key));
            for member in record.members.keys() {
                if known.is_some_and(|it| !it.is_member(member)) && record.is_member(member) {
                    let detail = format!("another source says that it was replicated to {member}");
                    self.add(FindingKind::Changed, key, detail);
                }
            }
            if !used.is_some_and(|used| used.is_member(region)) {
                self.add(
                    FindingKind::Missing,
                    key,
                    "no source has this Region's copy of the key",
                );
                continue;
            }
            if copy.is_none() && record.is_active_member(region) {
                let detail = "its policy, grants and aliases here are unknown; it returns disabled, with another Region's policy";
                self.add(FindingKind::Changed, key, detail);
            }
            let active = record
                .required_materials()
                .filter(|it| it.status == MaterialStatus::Active);
            for id in active.map(|material| material.id) {
                if !record.transferable_materials().any(|it| it.id == id) {
                    if copy.is_none_or(|copy| copy.material(&id).is_none()) {
                        self.add(
                            FindingKind::Missing,
                            key,
                            format!("material {id} must be imported again"),
                        );
                    }
                } else if !sources.holds(&key, &id) {
                    self.add(
                        FindingKind::Missing,
                        key,
                        format!("no source has its material {id}; rotate the key"),
                    );
                }
            }
        }
    }

    /// Compares the Region's state with another Region's, unless that is certainly earlier.
    pub(crate) fn add_other_region(&mut self, own: &Recovered, other: &Recovered) {
        // Each Region has its own clocks, so states that are close in time have no known order.
        let other_time = other.state().latest_time();
        if own.about().region_time.millis_since(other_time) <= MOST_CLOCK_STEP_MS {
            self.add_later_state(own, other, other.about().region.as_str(), true);
        }
    }

    /// Compares the Region's state with a later one, of another Region or of another history.
    pub(crate) fn add_later_state(
        &mut self,
        own: &Recovered,
        later: &Recovered,
        name: &str,
        is_merged: bool,
    ) {
        let is_same_region = own.about().region == later.about().region;
        let own = own.state();
        let later = later.state();
        let mut again = |item: &dyn ToString, what: &str| {
            self.add(
                FindingKind::WorksAgain,
                item.to_string(),
                format!("{what} in {name}, whose state may be later"),
            );
        };
        for key in own.keys().filter(|key| key.lifecycle == Lifecycle::Enabled) {
            let Some(other) = later.key(&key.id) else {
                if is_same_region && later.is_taken(&key.id) {
                    again(&key.id, "is deleted");
                }
                continue;
            };
            if other.lifecycle != Lifecycle::Enabled {
                again(&key.id, "is enabled here, but disabled or pending deletion");
            }
            if !key.imports.is_empty() && key.held.keys().any(|id| !other.held.contains_key(id)) {
                again(&key.id, "lacks its imported material");
            }
            let is_stopped = |state: &State| state.key_access(key.id) == KeyAccess::Stopped;
            if !is_merged && is_stopped(later) && !is_stopped(own) {
                again(&key.id, "is stopped");
            }
            if is_same_region && other.policy != key.policy {
                again(&key.id, "has another policy");
            }
            let mut grants = own.grants_of(key.id, None);
            if is_same_region && grants.any(|grant| later.grant(&key.id, &grant.id).is_none()) {
                again(&key.id, "lacks one of its grants");
            }
        }
        if is_merged {
            return;
        }
        for record in later.identity().changes_missing_in(own.identity()) {
            again(&record, "was changed or deleted");
        }
        for operator in later
            .revoked_operators()
            .keys()
            .filter(|it| own.revoked_since(it).is_none())
        {
            again(&format!("operator {operator}"), "is revoked");
        }
        for key in later.keys().filter(|_| is_same_region) {
            let copy = own.key(&key.id);
            if key
                .held
                .keys()
                .any(|id| copy.is_none_or(|copy| !copy.held.contains_key(id)))
            {
                self.add(
                    FindingKind::Missing,
                    key.id,
                    format!("{name} has material of it that this state lacks"),
                );
            }
        }
    }

    /// Reports if another Region knows a successor of `own` that is not among `accounted_for`.
    pub(crate) fn add_missing_incarnation(
        &mut self,
        own: &Recovered,
        sources: &Sources<'_>,
        accounted_for: &[Incarnation],
    ) {
        let region = &own.about().region;
        let incarnation = own.about().incarnation;
        let earlier = own.state().directory().map(|it| &it.removed);
        let is_missing = |it: &Incarnation| {
            *it != incarnation
                && !accounted_for.contains(it)
                && earlier.is_none_or(|earlier| !earlier.contains_key(it))
        };
        for other in &sources.0 {
            let Some(directory) = other.state().directory() else {
                continue;
            };
            let current = directory.voters.get(region).map(|it| &it.incarnation);
            let removed = directory
                .removed
                .iter()
                .filter(|(_, it)| it.region == *region);
            let mut known = removed.map(|(id, _)| id).chain(current);
            if directory.removed.contains_key(&incarnation) && known.any(is_missing) {
                let detail = format!(
                    "{} knows a later incarnation of {region}, whose backups were not found; name \
                     their location, or lose its changes",
                    other.about().region
                );
                self.add(FindingKind::Missing, "backups", detail);
            }
        }
    }

    /// Names the IAM changes that only a replica reports. Nothing proves that the home made them.
    pub(crate) fn add_reported_identities(&mut self, own: &State, newest: &State) {
        let reporter = newest.region().map(Region::as_str).unwrap_or_default();
        let records = own.identity().all().chain(newest.identity().all());
        for key in records.map(|stored| stored.record.key()) {
            if own.identity().record(&key) != newest.identity().record(&key) {
                let detail = format!("is taken from {reporter}, which has later IAM records");
                self.add(FindingKind::Changed, key, detail);
            }
        }
    }

    /// Names the IAM changes of a former home that its successor never received.
    pub(crate) fn add_undone_identities(&mut self, own: &State, newest: &State) {
        for record in own.identity().changes_missing_in(newest.identity()) {
            let detail = "the new identity home never received its last change; repeat it there";
            self.add(FindingKind::WorksAgain, record, detail);
        }
    }
}

/// Returns the keys of which `unused` has material that the recovery neither has nor has deleted.
pub(crate) fn keys_only_in(unused: &State, sources: &Sources<'_>) -> Vec<KeyId> {
    let is_known = |key: &Key, id: &_| {
        sources.holds(&key.id, id)
            || key
                .material(id)
                .is_none_or(|it| it.status != MaterialStatus::Active)
            || sources.states().any(|state| match state.key(&key.id) {
                // Its owner has imported material, and may have deleted it here.
                Some(copy) => !key.imports.is_empty() && copy.material(id).is_some(),
                None => state
                    .committed(&key.id)
                    .map_or(state.is_taken(&key.id), |it| it.is_destroyed()),
            })
    };
    let keys = unused.keys().filter(|key| key.account != AccountId::SYSTEM);
    let keys = keys.filter(|key| !key.held.keys().all(|id| is_known(key, id)));
    keys.map(|key| key.id).collect()
}
