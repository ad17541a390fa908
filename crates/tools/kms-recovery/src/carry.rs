//! Carries keys and denials over from a history that was not chosen.
//!
//! That history may be a lab's, so nothing that crosses gives anyone access, encrypts new data
//! under an existing key, or destroys anything.

use kms_crypto::{DomainKey, sigv4::SigningSecret};
use kms_os::{error::cannot_create, system::OsEntropy};
use kms_state::{
    ControlRecord, DeploymentOrder, IdentityChange, IdentityKey, IdentityRecord, Key, Lifecycle,
    MaterialInfo, Membership, Notice, Phase, Register, Rotation, State, StopOrder,
    iam::{AccessKeyOwner, AccessKeyStatus, SecretFingerprint},
};
use kms_types::{CustomerKeyManager, Epoch, KeyId, MaterialId, RecordVersion, Region};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use crate::{
    candidate::Candidate, compare::Extra, error::RecoveryError, merge::Sources,
    revocations::LostRevocations,
};

/// What a plan takes from other histories.
#[derive(Debug, Default)]
pub(crate) struct CarryOver {
    pub(crate) keys: BTreeMap<KeyId, CarriedKey>,
    stops: Vec<StopOrder>,
    disabled: BTreeSet<(Region, KeyId)>,
    removed_grants: BTreeSet<(Region, KeyId, kms_types::GrantId)>,
    pub(crate) deleted_access_keys: BTreeSet<String>,
    inactive_access_keys: BTreeSet<String>,
    retired_secrets: BTreeSet<(String, SecretFingerprint)>,
    /// The access keys whose present secret is among those.
    withdrawn_secrets: BTreeSet<String>,
    thefts: Vec<DeploymentOrder>,
    exposures: BTreeMap<Region, Vec<(String, Notice)>>,
    /// From the chosen history, whose promotion has undone them.
    pub(crate) revocations: LostRevocations,
}

#[derive(Debug)]
pub(crate) struct CarriedKey {
    /// The most complete copy in another history, and its newest record there.
    pub(crate) original: Arc<Key>,
    record: Option<Arc<ControlRecord>>,
    /// The Regions in which it was found.
    pub(crate) regions: BTreeSet<Region>,
    materials: BTreeMap<MaterialId, MaterialInfo>,
}

impl CarryOver {
    pub(crate) fn add(&mut self, extra: &Extra, from: &Candidate) {
        match extra {
            Extra::Key(key, material) => self.add_key(key, material.as_ref(), from),
            Extra::Stop(order) => self.stops.push(order.clone()),
            Extra::Disabled(key) => self.disabled.extend([(from.region().clone(), *key)]),
            Extra::AccessKeyDeleted(id) => self.deleted_access_keys.extend([id.clone()]),
            Extra::AccessKeyInactive(id) => self.inactive_access_keys.extend([id.clone()]),
            Extra::GrantRemoved(key, grant) => {
                self.removed_grants
                    .extend([(from.region().clone(), *key, *grant)])
            }
            Extra::SecretRetired(id, secret) => {
                self.retired_secrets.extend([(id.clone(), secret.clone())])
            }
            Extra::Theft(order) => self.thefts.push(DeploymentOrder::clone(order)),
            Extra::Exposure(name, notice) => {
                let notices = self.exposures.entry(from.region().clone()).or_default();
                notices.push((name.clone(), notice.clone()));
            }
            Extra::Replica(_) | Extra::DeletionCancelled(_) | Extra::Other { .. } => {}
        }
    }

    /// Returns `true` if a carried retirement covers an access key's present secret, or may do so
    /// because no source can read that.
    pub(crate) fn withdraw_if_retired(&mut self, id: &str, secret: Option<&SigningSecret>) -> bool {
        let mut retired = self.retired_secrets.iter();
        let is_retired = retired.any(|(known, retired)| {
            known == id && secret.is_none_or(|secret| retired.matches(secret))
        });
        self.withdrawn_secrets
            .extend(is_retired.then(|| id.to_owned()));
        is_retired
    }

    pub(crate) fn removes_secret(&self, id: &str) -> bool {
        self.deleted_access_keys.contains(id) || self.withdrawn_secrets.contains(id)
    }

    pub(crate) fn changes_identities(&self) -> bool {
        !self.deleted_access_keys.is_empty()
            || !self.inactive_access_keys.is_empty()
            || !self.retired_secrets.is_empty()
            || !self.revocations.is_empty()
    }

    pub(crate) fn has(&self, key: &KeyId, material: Option<MaterialId>) -> bool {
        self.keys
            .get(key)
            .is_some_and(|it| material.is_none_or(|id| it.materials.contains_key(&id)))
    }

    fn add_key(&mut self, id: &KeyId, material: Option<&MaterialId>, from: &Candidate) {
        let state = from.data.state();
        let Some(key) = state.key(id) else {
            return;
        };
        let carried = self.keys.entry(*id).or_insert_with(|| CarriedKey {
            original: key.clone(),
            record: None,
            regions: BTreeSet::new(),
            materials: BTreeMap::new(),
        });
        if key.held.len() > carried.original.held.len() {
            carried.original = key.clone();
        }
        let records = carried.record.iter().chain(state.committed(id));
        carried.record = records.max_by_key(|it| &it.version).cloned();
        carried.regions.insert(from.region().clone());
        let info = material.and_then(|it| key.material(it));
        carried.materials.extend(info.map(|it| (it.id, it.clone())));
    }

    /// Lists the carried multi-Region material in the records. All `regions` are being rebuilt.
    pub(crate) fn amend_registers(
        &self,
        registers: &mut BTreeMap<KeyId, Register>,
        chosen: &Sources<'_>,
        regions: &BTreeSet<&Region>,
    ) {
        for (id, carried) in &self.keys {
            let usable = registers.get(id).and_then(|it| it.committed.as_ref());
            // A record is unusable while no chosen source has its material.
            let known = usable.or_else(|| {
                chosen
                    .states()
                    .filter_map(|it| it.committed(id))
                    .max_by_key(|it| &it.version)
            });
            let record = match known {
                Some(known) if !known.is_given_up() => {
                    known.adopt_materials(&carried.materials()).ok()
                }
                known => {
                    carried.new_record(known.map_or(0, |it| it.version.epoch.counter), regions)
                }
            };
            if let Some(record) = record.map(Arc::new) {
                let register = registers.entry(*id).or_default();
                register.promised = register
                    .promised
                    .take()
                    .max(Some(record.version.epoch.clone()));
                register.accepted = Some(record.clone());
                register.committed = Some(record);
            }
        }
    }

    /// Adds the carried keys that belong in this Region. `donors` are the other histories.
    pub(crate) fn add_keys(
        &self,
        state: &mut State,
        region: &Region,
        domain: &DomainKey,
        registers: &BTreeMap<KeyId, Register>,
        donors: &Sources<'_>,
    ) -> Result<(), RecoveryError> {
        for (id, carried) in &self.keys {
            let was_here = carried.regions.contains(region);
            if !carried.arrives_in(region, registers) {
                continue;
            }
            let own = state.key(id).filter(|it| !it.held.is_empty());
            let mut key = own.map_or_else(|| carried.new_key(), |it| Key::clone(it));
            // Imported material never travels between Regions.
            for info in carried
                .materials
                .values()
                .filter(|_| was_here || !carried.original.is_external())
            {
                let material = donors
                    .material(id, &info.id)
                    .ok_or(RecoveryError::CannotCarry(
                        *id,
                        "its material does not unwrap",
                    ))?;
                key.held.insert(
                    info.id,
                    domain.wrap(id, &info.id, &material, &mut OsEntropy),
                );
                if key.material(&info.id).is_none() {
                    key.materials.push(info.clone());
                }
            }
            key.revision += 1;
            state.recover_key(key);
        }
        Ok(())
    }

    pub(crate) fn add_denials(
        &self,
        state: &mut State,
        region: &Region,
    ) -> Result<(), RecoveryError> {
        *state = state
            .with_stop_orders(&self.stops)
            .with_thefts(&self.thefts);
        for (_, id) in self.disabled.iter().filter(|it| it.0 == *region) {
            if let Some(key) = state.key(id).cloned() {
                state.recover_key(Key {
                    lifecycle: Lifecycle::Disabled,
                    revision: key.revision + 1,
                    ..Key::clone(&key)
                });
            }
        }
        for (_, key, grant) in self.removed_grants.iter().filter(|it| it.0 == *region) {
            state.recover_revocation(key, grant);
        }
        if let Some(notices) = self.exposures.get(region) {
            state.change_notices(notices, &[]);
        }
        // A witness has no identity records.
        if state.identity().is_empty() {
            return Ok(());
        }
        // Every rebuilt Region has the same records, and makes the same changes to them.
        for (id, secret) in &self.retired_secrets {
            // The other history's new secret stays there, because it would give access.
            let withdrawn = self.withdrawn_secrets.get(id).cloned();
            let change = IdentityChange {
                guards: Vec::new(),
                puts: vec![state.identity().retiring(id, secret.clone())],
                deletes: Vec::from_iter(withdrawn.map(IdentityKey::AccessKeySecret)),
            };
            state
                .amend_identity(&change)
                .map_err(cannot_create("the retirement of a secret"))?;
        }
        for id in &self.inactive_access_keys {
            let Some(mut access_key) = state.identity().access_key(id).cloned() else {
                continue;
            };
            access_key.status = AccessKeyStatus::Inactive;
            let change = IdentityChange {
                guards: Vec::new(),
                puts: vec![IdentityRecord::AccessKey(access_key)],
                deletes: Vec::new(),
            };
            state
                .amend_identity(&change)
                .map_err(cannot_create("the deactivation of an access key"))?;
        }
        for id in &self.deleted_access_keys {
            let Some(access_key) = state.identity().access_key(id) else {
                continue;
            };
            let mut owner = match &access_key.owner {
                AccessKeyOwner::User(user) => state.identity().user_by_id(user).cloned(),
                AccessKeyOwner::Root => None,
            };
            owner
                .iter_mut()
                .for_each(|user| user.access_keys.retain(|it| it != id));
            let change = IdentityChange {
                guards: Vec::new(),
                puts: owner.into_iter().map(IdentityRecord::User).collect(),
                deletes: vec![
                    IdentityKey::AccessKey(id.clone()),
                    IdentityKey::AccessKeySecret(id.clone()),
                ],
            };
            state
                .amend_identity(&change)
                .map_err(cannot_create("the deletion of an access key"))?;
        }
        Ok(())
    }
}

impl CarriedKey {
    pub(crate) fn arrives_in(
        &self,
        region: &Region,
        registers: &BTreeMap<KeyId, Register>,
    ) -> bool {
        match registers
            .get(&self.original.id)
            .and_then(|it| it.committed.as_ref())
        {
            Some(record) => record.is_active_member(region),
            None => self.regions.contains(region) && !self.original.id.is_multi_region(),
        }
    }

    fn materials(&self) -> Vec<MaterialInfo> {
        let mut all = Vec::from_iter(self.materials.values().cloned());
        all.sort_by_key(|it| (it.rotated_at, it.created_at));
        all
    }

    fn new_key(&self) -> Key {
        let original = &*self.original;
        let materials = match original.is_external() {
            // Its owner must be able to import the others again.
            true => original.materials.clone(),
            false => self.materials(),
        };
        let current = original
            .current
            .filter(|id| materials.iter().any(|it| it.id == *id));
        Key {
            // Nobody could enable an AWS managed key.
            manager: CustomerKeyManager::Customer,
            lifecycle: Lifecycle::Disabled,
            policy: kms_ops::default_policy(original.account).into(),
            // IAM policies can give access by tags.
            tags: BTreeMap::new(),
            current: current.or(self.materials().last().map(|it| it.id)),
            materials,
            held: Default::default(),
            rotation: Rotation {
                on_demand_started_at: None,
                ..original.rotation.clone()
            },
            ..original.clone()
        }
    }

    /// Returns `None` for a single-Region key.
    fn new_record(&self, known_epoch: u64, regions: &BTreeSet<&Region>) -> Option<ControlRecord> {
        let original = self.record.as_deref()?;
        // A Region that the other history has evicted does not get the material back.
        let members = original.active_members().filter(|it| regions.contains(it));
        let members: BTreeMap<_, _> = members.map(|it| (it.clone(), Membership::Active)).collect();
        let primary = members
            .keys()
            .max_by_key(|it| **it == original.primary)?
            .clone();
        let epoch = Epoch {
            counter: original.version.epoch.counter.max(known_epoch) + 1,
            region: primary.clone(),
        };
        let key = self.new_key();
        Some(ControlRecord {
            version: RecordVersion { epoch, n: 1 },
            primary,
            members,
            materials: key.materials,
            current: key.current,
            rotation: key.rotation,
            phase: Phase::Stable,
            removed: BTreeMap::new(),
            ..original.clone()
        })
    }
}
