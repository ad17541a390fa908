//! Builds the first state of a recovered Region from several sources, for all of its nodes.

use kms_client::sweep::counted;
use kms_crypto::DomainKey;
use kms_node::{NodeConfig, backup::test_ciphertext};
use kms_os::system::OsEntropy;
use kms_raft::Applied;
use kms_region::OrderAuthority;
use kms_rootkey::RootKeys;
use kms_state::{
    Command, Directory, Level, MaterialStatus, Register, Restoration, RestoredKeys, RestoredPlace,
    State, Voter,
};
use kms_types::{Entropy, HistoryId, KeyId, KeySpec, Region, Timestamp};
use std::{cmp::Reverse, collections::BTreeMap};

use crate::{
    ancestry,
    carry::CarryOver,
    error::RecoveryError,
    merge::{RECORDS_PER_ENTRY, Sources},
    plan::Method,
    recovered::{Recovered, RestoreError, UnfinishedRestore, apply, write_data_dir},
};

/// The number of materials that a Region's nodes are asked to decrypt with.
const MAX_TEST_CIPHERTEXTS: usize = 500;

/// The parts of a recovery that all its Regions share.
#[derive(Debug)]
pub(crate) struct Rebuild<'a> {
    pub(crate) method: Method,
    /// The chosen state of every Region, lost or running.
    pub(crate) sources: Sources<'a>,
    /// The states that were read and not chosen.
    pub(crate) passed_over: Sources<'a>,
    pub(crate) carry: &'a CarryOver,
    /// The newest records, with any carried material.
    pub(crate) registers: BTreeMap<KeyId, Register>,
    /// The directory with the new incarnations.
    pub(crate) directory: &'a Directory,
    /// Whether a running majority can be surveyed (rule 12). Otherwise the sources take its place.
    pub(crate) has_majority: bool,
    /// The lowest feature level of the new Regions.
    pub(crate) level: Level,
    /// Verifies the orders in the sources.
    pub(crate) authority: &'a dyn OrderAuthority,
    pub(crate) keys: RestoredKeys,
}

/// The first state of a new incarnation.
#[derive(Debug)]
pub(crate) struct RebuiltRegion {
    /// The state.
    pub(crate) state: State,
    pub(crate) index: u64,
}

impl Rebuild<'_> {
    /// Builds a Region, from nothing if no source is its own. A witness has no `root_keys`.
    pub(crate) fn region(
        &self,
        region: &Region,
        root_keys: Option<&RootKeys>,
        now: Timestamp,
    ) -> Result<RebuiltRegion, RecoveryError> {
        let voter = self.directory.voters.get(region);
        let voter = voter.ok_or_else(|| RecoveryError::UnknownRegion(region.clone()))?;
        let place = |_: &mut _| RestoredPlace::Among(Box::new(self.directory.clone()));
        let RebuiltRegion {
            mut state,
            mut index,
        } = self.incarnation(region, voter, root_keys, place, now)?;
        if !self.has_majority {
            // As after any survey, each primary then wins a new epoch, which renews the proofs.
            state.clear_registers();
            let all: Vec<_> = self.registers.clone().into_iter().collect();
            for registers in all.chunks(RECORDS_PER_ENTRY).map(<[_]>::to_vec) {
                apply(
                    &mut state,
                    &mut index,
                    Command::MergeRegisters { registers },
                );
            }
            let generation = self.directory.generation;
            apply(&mut state, &mut index, Command::FinishSurvey { generation });
        }
        Ok(RebuiltRegion { state, index })
    }

    /// Builds the first state of a new incarnation. `place` may add what an invitation requires.
    pub(crate) fn incarnation(
        &self,
        region: &Region,
        voter: &Voter,
        root_keys: Option<&RootKeys>,
        place: impl FnOnce(&mut State) -> RestoredPlace,
        now: Timestamp,
    ) -> Result<RebuiltRegion, RecoveryError> {
        let origin = self.sources.of_region(region).next();
        let own = match origin {
            Some(own) => own,
            None => &self.empty(region)?,
        };
        let RebuiltRegion { mut state, index } = self.merged(own, root_keys.is_some());
        if let Some(newest) = self.sources.newest_identity()
            && root_keys.is_some()
            && !self.carry.revocations.is_empty()
        {
            state.recover_identity(self.carry.revocations.repeated_in(newest)?.identity());
        }
        if let Some(domain) = own.domain_keys.values().next_back() {
            self.carry.add_keys(
                &mut state,
                region,
                domain,
                &self.registers,
                &self.passed_over,
            )?;
        }
        self.carry.add_denials(&mut state, region)?;

        let left_behind = self
            .passed_over
            .of_region(region)
            .filter(|it| match self.method {
                Method::Recover
                | Method::Restore {
                    is_reviewed: true, ..
                } => true,
                // A later recovery asks about every history that the operator has not turned down.
                Method::Restore { has_chosen, .. } => {
                    has_chosen
                        && own.other_incarnations.contains(&it.about.incarnation)
                        && !it.continues(own)
                }
            });
        ancestry::record(&mut state, origin, left_behind, self.keys);
        // Only a recovery gives every node a new key.
        if self.method == Method::Recover {
            for earlier in self.passed_over.of_region(region).chain(origin) {
                state.replace_nodes(&earlier.applied.member_keys(), &Default::default());
            }
        }

        let entropy: &mut dyn Entropy = &mut OsEntropy;
        let wrap = |key| Some(root_keys?.newest().wrap_domain_key(key, &mut OsEntropy));
        let with = Restoration {
            voter: voter.clone(),
            history: HistoryId::from_random(entropy.array()),
            place: place(&mut state),
            domain_keys: own.domain_keys.values().filter_map(wrap).collect(),
            clocks: now,
            keys: self.keys,
        };
        let state = state
            .restored(&with)
            .ok_or_else(|| RecoveryError::UnknownRegion(region.clone()))?;
        Ok(RebuiltRegion {
            state: state.map_err(RestoreError::from)?,
            index,
        })
    }

    /// Returns a Region's state with what the other Regions of its history know.
    pub(crate) fn merged(&self, own: &Recovered, is_data: bool) -> RebuiltRegion {
        let mut index = own.applied.index;
        let mut state = own.state().clone();
        apply(
            &mut state,
            &mut index,
            Command::RaiseLevel { to: self.level },
        );

        if self.method != Method::Recover {
            // A forged backup's orders can only deny, but its material would encrypt new data.
            let [trusted, doubtful] = self.sources.beside(own);
            trusted.add_rotations(own, &mut state, &mut index);
            let state =
                doubtful.with_orders(trusted.with_orders(state, self.authority), self.authority);
            return RebuiltRegion { state, index };
        }
        let mut state = self.sources.with_orders(state, self.authority);
        if let Some(newest) = self.sources.newest_identity().filter(|_| is_data) {
            state.recover_identity(newest.identity());
        }
        let records = self.registers.values().flat_map(|it| &it.committed);
        let records = records.filter(|record| record.is_active_member(&own.about.region));
        for record in counted(format!("Keys rebuilt in {}", own.about.region), records) {
            self.sources.complete_key(own, &mut state, record);
        }
        RebuiltRegion { state, index }
    }

    /// Encrypts under the sources' material of a Region's symmetric keys. Carried keys come first,
    /// and then those that were used most recently.
    pub(crate) fn test_ciphertexts(&self, rebuilt: &RebuiltRegion) -> Vec<Vec<u8>> {
        let state = &rebuilt.state;
        let mut keys: Vec<_> = state.keys().collect();
        // Imported material may expire as soon as the Region runs.
        keys.retain(|key| key.spec == KeySpec::SymmetricDefault && key.imports.is_empty());
        keys.sort_by_cached_key(|key| {
            Reverse((
                self.carry.has(&key.id, None),
                state.last_usage(&key.id).map(|last| last.at),
            ))
        });
        let materials = keys.iter().flat_map(|key| {
            let record = self
                .registers
                .get(&key.id)
                .and_then(|it| it.committed.as_ref());
            let materials = match record.zip(state.region()) {
                Some((record, own)) if record.is_active_member(own) => &record.materials[..],
                None if key.multi_region.is_none() => &key.materials[..],
                _ => &[],
            };
            let active = materials
                .iter()
                .filter(|it| it.status == MaterialStatus::Active);
            active
                .filter(|it| key.held.contains_key(&it.id))
                .map(|it| (key.id, it.id))
        });
        let encrypt = |(key, id)| {
            let material = self.sources.material(&key, &id);
            test_ciphertext::create(
                key,
                id,
                &material.or_else(|| self.passed_over.material(&key, &id))?,
            )
        };
        materials
            .filter_map(encrypt)
            .take(MAX_TEST_CIPHERTEXTS)
            .collect()
    }

    /// Returns the state of a Region that has no source of its own.
    pub(crate) fn empty(&self, region: &Region) -> Result<Recovered, RecoveryError> {
        let unknown = || RecoveryError::UnknownRegion(region.clone());
        let like = self.sources.0.first().ok_or_else(unknown)?;
        let mut applied = Applied::default();
        let command = Command::Bootstrap {
            deployment: like.about.deployment,
            region: region.clone(),
            incarnation: self
                .directory
                .voters
                .get(region)
                .ok_or_else(unknown)?
                .incarnation,
            directory: self.directory.clone(),
            domain_keys: Vec::new(),
            clock: like.state().clock(),
            level: self.level,
            identity_key: None,
        };
        apply(&mut applied.state, &mut applied.index, command);
        let about = kms_node::backup::about(&applied, None, None).ok_or_else(unknown)?;
        Ok(Recovered::new(
            about,
            applied,
            [DomainKey::generate(1, &mut OsEntropy)],
        ))
    }
}

impl RebuiltRegion {
    /// Writes the data directory of one node. All configured members are voters from the start.
    pub(crate) fn write(&self, config: &NodeConfig) -> Result<(), RestoreError> {
        let applied = Applied::together(config.initial_members(), self.index, self.state.clone());
        let target = UnfinishedRestore::begin(&config.data_dir)?;
        write_data_dir(target, config, &applied.ok_or(RestoreError::NotAMember)?).map(drop)
    }
}
