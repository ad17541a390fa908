//! Names what a recovery would lose or allow again, as far as any source knows.

use FindingKind::{Carried, Changed, Missing, WorksAgain};
use kms_crypto::{RootKey, VerifyingKey};
use kms_os::system::OsEntropy;
use kms_state::{
    ControlRecord, Key, Lifecycle, MaterialStatus, RegionRole, Register, Restoration,
    RestorationEffect, RestoredKeys, RestoredPlace, State, Voter,
};
use kms_types::{
    AccountId, HistoryId, Incarnation, KeyId, MaterialId, Region, limits::MOST_CLOCK_STEP_MS,
};
use serde::Serialize;
use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
};

use crate::{
    compare::{Difference, Extra, policy_gain},
    merge::Sources,
    recovered::{Recovered, RestoreError},
};

/// One exception to "everything is as it was".
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub(crate) struct Finding {
    pub(crate) kind: FindingKind,
    /// The id of the key or access key, or the name of the file or setting.
    pub(crate) item: String,
    pub(crate) detail: String,
    /// The other history that has it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) history: Option<String>,
    /// What is missing, in case another history supplies it.
    #[serde(skip)]
    pub(crate) material: Option<(KeyId, Option<MaterialId>)>,
    #[serde(skip)]
    pub(crate) carried_key: Option<KeyId>,
    /// It comes from a running Region, whose clients can change it at any time.
    #[serde(skip)]
    pub(crate) is_live: bool,
}

/// How something that only another history has gets into the recovered Region.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Remedy {
    Carried,
    Flag(&'static str),
    /// The flag works only if that history is named.
    Excluded {
        why: &'static str,
        flag: &'static str,
    },
    Manual(&'static str),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum FindingKind {
    Missing,
    WorksAgain,
    Changed,
    Carried,
}

impl Finding {
    fn new(kind: FindingKind, item: impl ToString, detail: impl Into<String>) -> Self {
        Self {
            kind,
            item: item.to_string(),
            detail: detail.into(),
            history: None,
            material: None,
            carried_key: None,
            is_live: false,
        }
    }
}

impl fmt::Display for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let kind = match self.kind {
            FindingKind::Missing => "missing",
            FindingKind::WorksAgain => "may work again",
            FindingKind::Changed => "changed",
            FindingKind::Carried => "carried",
        };
        write!(f, "{kind}: {}: {}", self.item, self.detail)
    }
}

/// The findings of one Region.
#[derive(Debug, Clone, Default, Serialize)]
pub(crate) struct Findings(pub(crate) BTreeSet<Finding>);

impl Findings {
    pub(crate) fn add(
        &mut self,
        kind: FindingKind,
        item: impl ToString,
        detail: impl Into<String>,
    ) {
        self.0.insert(Finding::new(kind, item, detail));
    }

    fn add_missing(&mut self, key: KeyId, id: Option<MaterialId>, detail: impl Into<String>) {
        self.0.insert(Finding {
            material: Some((key, id)),
            ..Finding::new(FindingKind::Missing, key, detail)
        });
    }

    /// Names backups of another history that cannot be compared.
    pub(crate) fn add_unread(&mut self, item: &str, history: &str, why: &str) {
        let detail =
            format!("{history} may have later keys and denials, but cannot be read: {why}");
        self.0.insert(Finding {
            history: Some(history.to_owned()),
            ..Finding::new(FindingKind::Missing, item, detail)
        });
    }

    /// Names a key or a denial that the history `from` has, and that `own` lacks.
    pub(crate) fn add_difference(
        &mut self,
        difference: &Difference,
        from: &str,
        own: &State,
        remedy: Remedy,
    ) {
        let kept = "so it is here too";
        let lacks_grant;
        let (kind, item, what, effect) = match &difference.extra {
            Extra::Key(key, _) if own.key(key).is_some() => (
                Missing,
                key.to_string(),
                "has further material",
                "here that only decrypts",
            ),
            Extra::Key(key, _) | Extra::Replica(key) => (
                Missing,
                key.to_string(),
                "exists",
                "it arrives disabled, with the default policy, and no grants, aliases or tags",
            ),
            Extra::DeletionCancelled(key) => {
                (Missing, key.to_string(), "is not pending deletion", kept)
            }
            Extra::Stop(order) => (
                WorksAgain,
                order.restriction.key.to_string(),
                "is stopped",
                kept,
            ),
            Extra::Disabled(key) => (WorksAgain, key.to_string(), "is disabled", kept),
            Extra::AccessKeyDeleted(id) => {
                (WorksAgain, format!("access key {id}"), "is deleted", kept)
            }
            Extra::AccessKeyInactive(id) => {
                (WorksAgain, format!("access key {id}"), "is inactive", kept)
            }
            Extra::GrantRemoved(key, grant) => {
                lacks_grant = format!("lacks grant {grant}");
                (WorksAgain, key.to_string(), lacks_grant.as_str(), kept)
            }
            Extra::SecretRetired(id, _) => (
                WorksAgain,
                format!("access key {id}"),
                "has a secret that is retired",
                kept,
            ),
            Extra::Theft(_) | Extra::Exposure(..) => (
                WorksAgain,
                "theft".to_owned(),
                "is reported",
                "`meridian secrets` lists what to replace",
            ),
            Extra::Other { item, what } => (WorksAgain, item.clone(), what.as_str(), kept),
        };
        let (kind, advice) = match remedy {
            _ if !difference.is_certain => (
                Changed,
                "whether anyone decided that after the fork is unknown, so check it".to_owned(),
            ),
            Remedy::Carried => (Carried, effect.to_owned()),
            Remedy::Flag(flag) => (kind, format!("to keep that, pass {flag}")),
            Remedy::Excluded { why, flag } => (
                kind,
                format!(
                    "that history {why}, so this needs {}",
                    format!("{flag} --carry-from {from}").trim_start()
                ),
            ),
            Remedy::Manual(advice) => (kind, advice.to_owned()),
        };
        self.0.insert(Finding {
            history: Some(from.to_owned()),
            carried_key: match difference.extra {
                Extra::Key(key, _) if kind == Carried => Some(key),
                _ => None,
            },
            ..Finding::new(kind, item, format!("{what} in {from}; {advice}"))
        });
    }

    /// Restores a state on trial, and names what that changes. Without `root_key`, a new one is
    /// used.
    pub(crate) fn add_restoration(
        &mut self,
        own: &Recovered,
        root_key: Option<&RootKey>,
    ) -> Result<(), RestoreError> {
        let wrap = |key| Some(root_key?.wrap_domain_key(key, &mut OsEntropy));
        let trial = Restoration {
            voter: Voter {
                incarnation: Incarnation::from_random(*b"trial of restore"),
                verifying_key: VerifyingKey([0; 32]),
                role: RegionRole::Data,
            },
            history: HistoryId::from_random([0; 16]),
            place: RestoredPlace::Alone,
            domain_keys: own.domain_keys.values().filter_map(wrap).collect(),
            clocks: own.about.region_time,
            keys: RestoredKeys::AsTheyWere,
        };
        let restored = own.state().restored(&trial).transpose()?;
        for effect in restored
            .iter()
            .flat_map(|it| own.state().restoration_effects(it))
        {
            match effect {
                RestorationEffect::IsolationEnds(peer) => {
                    let detail = format!(
                        "its isolation ends; repeat `meridian region isolate {peer} --in {}`",
                        own.about.region
                    );
                    self.add(FindingKind::WorksAgain, peer, detail);
                }
                RestorationEffect::KeyStoreDisconnected(id) => self.add(
                    FindingKind::Changed,
                    id,
                    "this key store must be connected again",
                ),
                RestorationEffect::DeletionRestarts(key) => self.add(
                    FindingKind::Changed,
                    key,
                    "its deletion's waiting period starts again",
                ),
                RestorationEffect::RootKeyRevived(_) => self.add_revived_root_key(),
                RestorationEffect::NotCarried(table) => self.add(
                    FindingKind::Changed,
                    table,
                    "this table is not carried unchanged",
                ),
            }
        }
        Ok(())
    }

    pub(crate) fn add_revived_root_key(&mut self) {
        let detail = "this root key was retired, and will open the Region again. Move the file \
            away to get a new one, or run `meridian region rekey` afterwards";
        self.add(FindingKind::WorksAgain, "root.key", detail);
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
                    self.0.insert(Finding {
                        is_live: true,
                        ..Finding::new(FindingKind::Changed, key, detail)
                    });
                }
            }
            if !used.is_some_and(|used| used.is_member(region)) {
                self.add_missing(key, None, "no source has this Region's copy of the key");
                continue;
            }
            if copy.is_none() && record.is_active_member(region) {
                let detail = "its policy, grants and aliases here are unknown; it returns \
                    disabled, with another Region's policy";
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
                    self.add_missing(
                        key,
                        Some(id),
                        format!("no source has its material {id}; rotate the key"),
                    );
                }
            }
        }
    }

    /// Compares the Region's state with another Region's, unless that is certainly earlier.
    pub(crate) fn add_other_region(
        &mut self,
        own: &Recovered,
        other: &Recovered,
        is_running: bool,
    ) {
        // Each Region has its own clocks, so states that are close in time have no known order.
        let other_time = other.state().latest_time();
        if !is_running && own.about().region_time.millis_since(other_time) > MOST_CLOCK_STEP_MS {
            return;
        }
        for ours in own.state().keys() {
            let Some(theirs) = other.state().key(&ours.id) else {
                continue;
            };
            let is_enabled = ours.lifecycle == Lifecycle::Enabled;
            let lacks_material = !ours.imports.is_empty()
                && ours.held.keys().any(|id| !theirs.held.contains_key(id));
            let gain = policy_gain((own.state(), ours), (other.state(), theirs));
            let denials = [
                (is_enabled && theirs.lifecycle != Lifecycle::Enabled)
                    .then(|| "is enabled here, but disabled or pending deletion".to_owned()),
                (is_enabled && lacks_material).then(|| "lacks its imported material".to_owned()),
                gain.filter(|_| ours.account != AccountId::SYSTEM)
                    .map(|gain| format!("has a stricter policy ({gain})")),
            ];
            for what in denials.into_iter().flatten() {
                let detail = format!("{what} in {}, whose state may be later", other.about.region);
                self.0.insert(Finding {
                    is_live: is_running,
                    ..Finding::new(FindingKind::WorksAgain, ours.id, detail)
                });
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
            let differs = own.identity().record(&key) != newest.identity().record(&key);
            if differs && !key.is_epoch_marker() {
                let detail = format!("is taken from {reporter}, which has later IAM records");
                self.add(FindingKind::Changed, key, detail);
            }
        }
    }

    /// Names the IAM changes of a former home that its successor never received.
    /// `repeated` is `newest` with the revocations that the recovery repeats.
    pub(crate) fn add_undone_identities(&mut self, own: &State, newest: &State, repeated: &State) {
        let newest = newest.identity();
        let left = own.identity_parts_missing_in(repeated.identity());
        let missing = own.identity_parts_missing_in(newest);
        let (lost, carried): (Vec<_>, Vec<_>) =
            missing.keys().partition(|it| left.contains_key(it));
        for (record, parts) in newest.describe_parts(carried) {
            let detail = format!("its revocation ({parts}) is repeated in the new identity home");
            self.add(FindingKind::Carried, record, detail);
        }
        let lost = newest.describe_parts(lost);
        let secrets = own.identity().retirements_missing_in(newest).into_iter();
        for (record, parts) in secrets.map(|key| (key, "replacement".into())).chain(lost) {
            let detail = format!(
                "the new identity home never received its last change ({parts}); repeat it there"
            );
            self.add(FindingKind::WorksAgain, record, detail);
        }
    }
}

/// Returns the keys of which `unused` has material that the recovery neither has nor has deleted.
pub(crate) fn keys_only_in(
    unused: &State,
    sources: &Sources<'_>,
    is_carried: impl Fn(&KeyId, MaterialId) -> bool,
) -> Vec<KeyId> {
    let is_known = |key: &Key, id: &_| {
        sources.holds(&key.id, id)
            || is_carried(&key.id, *id)
            || key
                .material(id)
                .is_none_or(|it| it.status != MaterialStatus::Active)
            || sources.states().any(|state| match state.key(&key.id) {
                // Its owner has imported material, and may have deleted it here.
                Some(copy) => !key.imports.is_empty() && copy.material(id).is_some(),
                None => state
                    .committed(&key.id)
                    .map_or(state.is_taken(&key.id), |it| {
                        it.is_destroyed() && !it.is_given_up()
                    }),
            })
    };
    let keys = unused.keys().filter(|key| key.account != AccountId::SYSTEM);
    let keys = keys.filter(|key| !key.held.keys().all(|id| is_known(key, id)));
    keys.map(|key| key.id).collect()
}

pub(crate) fn describe_disabled(keys: &BTreeSet<KeyId>) -> impl Iterator<Item = String> {
    keys.iter()
        .map(|key| format!("disabled before: {key}: do not enable it with the others"))
}
