//! Combines the newest state of a Region with what other sources know (docs/adr/0035-backups.md).
//!
//! Sources are taken at different times. Whatever Regions share is the newest in any of them, and
//! whatever is regional comes from the Region's own.

use kms_crypto::{KeyMaterial, RecoveryKey};
use kms_os::system::OsEntropy;
use kms_region::{OrderAuthority, deployment_orders, stop::verify_orders};
use kms_state::{
    Command, ControlRecord, DeploymentFact, Key, Level, Lifecycle, MaterialStatus, Register,
    RestrictionStage, State,
};
use kms_types::{AccountId, KeyId, MaterialId, Region};
use std::{collections::BTreeMap, sync::Arc};
use zeroize::Zeroizing;

use crate::{
    candidate::Candidate,
    recovered::{Recovered, apply},
};

/// Peers pull the records of one log index in one message.
pub(crate) const RECORDS_PER_ENTRY: usize = 32;

/// States of the Regions of one history of a deployment.
#[derive(Debug, Clone)]
pub struct Sources<'a>(pub Vec<&'a Recovered>);

impl<'a> Sources<'a> {
    pub(crate) fn of(candidates: &'a [Candidate]) -> Self {
        Self(candidates.iter().map(|it| &it.data).collect())
    }

    /// Returns `true` if merging `other` would add anything that Regions share.
    pub(crate) fn is_behind(&self, other: &Recovered) -> bool {
        let other = other.state();
        let generation = |state: &State| state.directory().map(|it| it.generation);
        let theirs = other.identity();
        // Of two versions that claim one position, either could win.
        let has_newer_identity = self
            .newest_identity()
            .map(State::identity)
            .is_none_or(|ours| {
                theirs.position() >= ours.position() && !theirs.all().eq(ours.all())
            });
        let is_newer = |theirs: &Arc<ControlRecord>| {
            let registers = self.states().filter_map(|it| it.register(&theirs.key));
            let mut known = registers.flat_map(|it| it.committed.iter().chain(&it.accepted));
            !known.any(|ours| {
                ours == theirs
                    || (ours.is_destroyed(), &ours.version)
                        > (theirs.is_destroyed(), &theirs.version)
            })
        };
        let has_new_order = other.stop_orders_after(0).any(|(_, order)| {
            !self
                .states()
                .any(|it| it.has_stop_order(&order.restriction, order.stage))
        }) || other
            .revoked_operators()
            .keys()
            .any(|key| self.states().all(|it| it.revoked_since(key).is_none()));
        // Even an older record brings its material, as after an unsafe promotion.
        let has_new_material = other
            .keys()
            .filter(|it| it.id.is_multi_region())
            .any(|key| {
                let records = self.states().filter_map(|it| it.committed(&key.id));
                key.held.keys().any(|id| {
                    records
                        .clone()
                        .flat_map(|it| &it.materials)
                        .all(|it| it.id != *id)
                })
            });
        has_new_order
            || has_new_material
            || has_newer_identity
            || self.states().all(|it| generation(it) < generation(other))
            || other
                .registers()
                .flat_map(|(_, it)| it.committed.iter().chain(&it.accepted))
                .any(is_newer)
    }

    /// Returns the states.
    pub fn states(&self) -> impl Iterator<Item = &State> + Clone {
        self.0.iter().map(|source| source.state())
    }

    pub(crate) fn of_region(&self, region: &Region) -> impl Iterator<Item = &'a Recovered> {
        self.0
            .iter()
            .copied()
            .filter(move |it| it.about.region == *region)
    }

    /// Returns the other Regions' states that `own` trusts, and those that may be forged.
    pub(crate) fn beside(&self, own: &Recovered) -> [Self; 2] {
        let others = self
            .0
            .iter()
            .copied()
            .filter(|it| it.about.region != own.about.region);
        <[_; 2]>::from(others.partition(|it| own.distrust(it).is_none())).map(Self)
    }

    /// Returns the records of the keys of `own` that have been rotated since.
    pub(crate) fn rotations(&self, own: &Recovered) -> Vec<ControlRecord> {
        let records = self.registers().into_values().filter_map(|it| it.committed);
        let rotated = records.filter(|record| {
            let known = own.state().committed(&record.key);
            known.is_some_and(|it| it.version < record.version && it.materials != record.materials)
                && record.is_active_member(&own.about.region)
                && own.state().key(&record.key).is_some()
        });
        rotated.map(Arc::unwrap_or_clone).collect()
    }

    /// Commits those records in `state`, which continues `own`.
    pub(crate) fn add_rotations(&self, own: &Recovered, state: &mut State, index: &mut u64) {
        for records in self
            .rotations(own)
            .chunks(RECORDS_PER_ENTRY)
            .map(<[_]>::to_vec)
        {
            records
                .iter()
                .for_each(|it| self.complete_key(own, state, it));
            apply(state, index, Command::CommitRecords { records });
        }
    }

    /// Returns the highest feature level.
    pub fn level(&self) -> Level {
        self.states().map(State::level).max().unwrap_or_default()
    }

    /// Returns the state with the newest IAM records.
    pub fn newest_identity(&self) -> Option<&State> {
        self.states()
            .max_by_key(|state| (state.identity().position(), state.is_identity_home()))
    }

    /// Returns `true` if any source has this material.
    pub fn holds(&self, key: &KeyId, material: &MaterialId) -> bool {
        let mut copies = self.states().filter_map(|state| state.key(key));
        copies.any(|copy| copy.held.contains_key(material))
    }

    /// Returns, for each multi-Region key, the newest record whose material some source has.
    pub fn registers(&self) -> BTreeMap<KeyId, Register> {
        let mut merged: BTreeMap<KeyId, Register> = BTreeMap::new();
        for (key, known) in self.states().flat_map(State::registers) {
            let register = merged.entry(*key).or_default();
            let usable = |it: &Option<Arc<ControlRecord>>| it.clone().filter(|it| self.backs(it));
            register.promised = register.promised.take().max(known.promised.clone());
            let accepted = register
                .accepted
                .take()
                .into_iter()
                .chain(usable(&known.accepted));
            register.accepted = accepted.max_by_key(|record| record.version.clone());
            let committed = register
                .committed
                .take()
                .into_iter()
                .chain(usable(&known.committed));
            register.committed = committed.max_by_key(|it| (it.is_destroyed(), it.version.clone()));
        }
        for (key, register) in &mut merged {
            // The two sides of an unsafe promotion may each have rotated the key (rule 9).
            for known in self.states().filter_map(|state| state.register(key)) {
                let listed = known.committed.iter().flat_map(|record| &record.materials);
                let mut held: Vec<_> = listed.chain(&known.displaced).cloned().collect();
                held.retain(|material| self.holds(key, &material.id));
                if let Some(record) = &register.committed
                    && record.displaced_from(&held).next().is_some()
                    && let Ok(united) = record.adopt_materials(&held)
                {
                    register.committed = Some(Arc::new(united));
                    register.accepted.clone_from(&register.committed);
                }
            }
        }
        merged.retain(|_, register| register.committed.is_some());
        merged
    }

    /// Returns the secrets of access keys that the sources' domain keys or `keys` decrypt.
    pub fn access_secrets(&self, keys: &[Arc<RecoveryKey>]) -> Vec<(String, Zeroizing<String>)> {
        let newest = self.newest_identity().into_iter();
        let sealed = newest.flat_map(|state| state.identity().access_key_secrets());
        let opened = sealed.filter_map(|secret| {
            let kept = self.0.iter().find_map(|source| {
                let domain = source.domain_keys.get(&secret.kept.domain_version)?;
                domain.open_access_secret(&secret.id, &secret.kept)
            });
            let recover =
                |key: &Arc<RecoveryKey>| key.open(&secret.id, &secret.recovery.as_ref()?.sealed);
            Some((
                secret.id.clone(),
                kept.or_else(|| keys.iter().find_map(recover))?,
            ))
        });
        opened.collect()
    }

    /// Adds the sources' orders to a state. One that restricts access counts even if it cannot be
    /// verified, as it does in an invitation.
    pub fn with_orders(&self, state: State, authority: &dyn OrderAuthority) -> State {
        let orders = self.states().flat_map(State::deployment_orders);
        let signed: Vec<_> = orders.map(|(_, order)| order.signed.clone()).collect();
        let mut state = deployment_orders::verify(&state, authority, &signed).state;
        for source in self.states() {
            state.apply_deployment_orders(&[], &source.revoked_operators());
        }
        let orders = self.states().flat_map(State::deployment_orders);
        let thefts = orders.filter(|(_, order)| matches!(order.fact, DeploymentFact::Theft(_)));
        let thefts: Vec<_> = thefts.map(|(_, order)| order.clone()).collect();
        state.apply_deployment_orders(&thefts, &BTreeMap::new());
        let mut stops = Vec::new();
        for (_, order) in self.states().flat_map(|source| source.stop_orders_after(0)) {
            match order.stage {
                RestrictionStage::Lifted => {
                    let verified = verify_orders(&state, authority, vec![order.signed.clone()]);
                    stops.extend(verified.into_iter().flatten());
                }
                _ => stops.push(order.clone()),
            }
        }
        state.with_stop_orders(&stops)
    }

    /// Gives `state`, which continues `own`, the material of a record. If the Region has no copy of
    /// the key, its policy there is unknown, so another Region's copy is added as disabled.
    pub(crate) fn complete_key(&self, own: &Recovered, state: &mut State, record: &ControlRecord) {
        let borrowed = || {
            let copies = self.states().filter_map(|state| state.key(&record.key));
            let copy = copies.max_by_key(|copy| copy.held.len())?;
            Some(Key {
                lifecycle: match copy.account {
                    AccountId::SYSTEM => Lifecycle::Enabled,
                    _ => Lifecycle::Disabled,
                },
                held: Default::default(),
                imports: BTreeMap::new(),
                ..Key::clone(copy)
            })
        };
        let key = state
            .key(&record.key)
            .map(|key| Key::clone(key))
            .or_else(borrowed);
        let Some((mut key, domain)) = key.zip(own.domain_keys.values().next_back()) else {
            return;
        };
        for id in record.transferable_materials().map(|material| material.id) {
            if !key.held.contains_key(&id)
                && let Some(material) = self.material(&key.id, &id)
            {
                key.held
                    .insert(id, domain.wrap(&key.id, &id, &material, &mut OsEntropy));
            }
        }
        state.recover_key(key);
    }

    pub(crate) fn material(&self, key: &KeyId, id: &MaterialId) -> Option<KeyMaterial> {
        self.0.iter().find_map(|source| source.material(key, id))
    }

    fn backs(&self, record: &ControlRecord) -> bool {
        let mut materials = record.transferable_materials();
        record.is_destroyed()
            || self.states().any(|state| state.key(&record.key).is_some())
                && materials.all(|it| {
                    it.status != MaterialStatus::Active || self.holds(&record.key, &it.id)
                })
    }
}
