//! A Region that goes on from an earlier state of its own, as a new incarnation: from a backup, or
//! from the disk of one of its nodes (docs/adr/0035-backups.md).
//!
//! No entry of a log: the result is the first snapshot of a new history. What came after the
//! earlier state nobody here remembers, so nothing is destroyed on the word of that state alone.

use kms_crypto::WrappedDomainKey;
use kms_types::{AccountId, CustomerKeyManager, HistoryId, Region, Timestamp};
use std::{collections::BTreeSet, sync::Arc};

use super::{DirectoryRegister, Meta, State};
use crate::{Directory, DirectoryError, History, HistoryOrigin, Key, Lifecycle, Register, Voter};

/// With what a Region goes on.
#[derive(Debug, Clone)]
pub struct Restoration {
    /// The Region's new identity among Regions.
    pub voter: Voter,
    /// A freshly drawn id for the new history. It is recorded from [`crate::Level::HISTORY_ID`] on.
    pub history: HistoryId,
    /// Who else there is.
    pub place: RestoredPlace,
    /// The Region's domain keys under its present root key.
    pub domain_keys: Vec<WrappedDomainKey>,
    /// What clocks show now.
    pub clocks: Timestamp,
    /// What may be done with the keys at first.
    pub keys: RestoredKeys,
}

/// Where a restored Region goes on.
#[derive(Debug, Clone)]
pub enum RestoredPlace {
    /// All other Regions are lost, or there were none: it founds the deployment anew.
    Alone,
    /// Among the others, who have agreed on this directory with its new incarnation in it.
    Among(Box<Directory>),
}

/// What may be done with restored keys at first.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RestoredKeys {
    /// What could be done before.
    AsTheyWere,
    /// Nothing, until somebody enables them: what was forbidden after the earlier state is allowed
    /// again in it.
    Disabled,
}

impl State {
    /// This state as the beginning of a new incarnation. None before the Region is bootstrapped.
    pub fn restored(&self, with: &Restoration) -> Option<Result<Self, DirectoryError>> {
        let meta = self.meta()?;
        let is_alone = matches!(with.place, RestoredPlace::Alone);
        let directory = match &with.place {
            RestoredPlace::Alone => meta.directory.alone(&meta.region, with.voter.clone()),
            RestoredPlace::Among(directory) => invited(directory, &meta.region, &with.voter),
        };
        Some(directory.map(|directory| {
            let begun = Meta {
                incarnation: with.voter.incarnation,
                directory,
                next: DirectoryRegister::default(),
                // It has forgotten what it promised, and reads what the others agreed on before it
                // has a say (rule 12).
                survey_open: !is_alone,
                votes: is_alone,
                isolated: BTreeSet::new(),
                rolled_back: None,
                // Calls are served at once; Region time follows as after any long pause.
                calendar: meta.clock.region_time(with.clocks),
                ..meta.clone()
            };
            let mut state = self.clone();
            state.put_meta(begun);
            state.forget_history();
            // The restored node keeps its number, and yet its file may be of any age.
            state.keep_node_secrets_of(&BTreeSet::new());
            let history = History {
                id: with.history,
                origin: HistoryOrigin::Start,
            };
            state.record_history(&meta.region, with.voter.incarnation, history);
            state.replace_domain_keys(&with.domain_keys);
            state.go_on_with_keys(with);
            state.restore_key_stores();
            match is_alone {
                true => state.forget_keys_of_others(),
                false => state.leave_agreements(),
            }
            state
        }))
    }

    /// Adds or replaces a key, in a state that is being recovered from several sources.
    pub fn recover_key(&mut self, key: Key) {
        self.put_key(key);
    }

    /// Removes a grant that another history has revoked or retired.
    pub fn recover_revocation(&mut self, key: &kms_types::KeyId, grant: &kms_types::GrantId) {
        self.remove_grant(key, grant);
    }

    /// Adopts the identity records of another source, if they are newer.
    pub fn recover_identity(&mut self, newest: &crate::Identity) {
        let copy = crate::IdentityCopy {
            position: newest.position().clone(),
            part: 0,
            parts: 1,
            records: newest.all().map(|stored| (**stored).clone()).collect(),
        };
        // An older copy is refused, and changes nothing.
        let _ = self.replace_identity(&copy);
    }

    /// Changes identity records offline, as the next change of the home that wrote them.
    pub fn amend_identity(&mut self, change: &crate::IdentityChange) -> Result<(), crate::Refusal> {
        let epoch = self.identity().position().epoch.clone();
        self.change_identity(change, &epoch.ok_or(crate::Refusal::IdentityGap)?)
    }

    /// Removes all registers and their proofs, before merged ones take their place.
    pub fn clear_registers(&mut self) {
        self.tables.registers = Default::default();
        self.tables.record_evidence = Default::default();
    }

    /// Positions and proofs are those of an incarnation that has ended.
    fn forget_history(&mut self) {
        self.tables.histories = Default::default();
        self.tables.identity_confirmations = Default::default();
        self.tables.leaderships = Default::default();
        self.tables.peer_positions = Default::default();
        self.tables.signed_positions = Default::default();
        self.tables.proven_directories = Default::default();
    }

    /// Keys that only lost Regions held may come back with them, from backups of their own. Who
    /// knew of such a key would see that nobody is left that holds it, and give it up.
    fn forget_keys_of_others(&mut self) {
        let Some(region) = self.region().cloned() else {
            return;
        };
        let known: Vec<_> = self
            .registers()
            .map(|(key, known)| (*key, Register::clone(known)))
            .collect();
        self.tables.registers = Default::default();
        // Proofs are signatures of voters that are lost. This one's own is enough from now on.
        self.tables.record_evidence = Default::default();
        for (key, register) in known {
            let record = register.known();
            if record.is_some_and(|record| record.is_destroyed() || record.is_member(&region)) {
                self.put_register(key, register);
            }
        }
    }

    /// What was agreed on stays true. What this Region had promised or accepted beyond that it may
    /// have forgotten in part, so that it counts for nothing; and no copy of a multi-Region key is
    /// used before its present record is known.
    fn leave_agreements(&mut self) {
        let Some(region) = self.region().cloned() else {
            return;
        };
        let registers: Vec<_> = self
            .registers()
            .map(|(key, known)| (*key, known.clone()))
            .collect();
        for (key, known) in registers {
            let committed = known.committed.clone();
            let register = Register {
                promised: committed
                    .as_ref()
                    .map(|record| record.version.epoch.clone()),
                accepted: committed,
                ..Register::clone(&known)
            };
            self.put_register(key, register.without_epoch_of(&region));
        }
        let copies: Vec<Arc<Key>> = self.keys().cloned().collect();
        for copy in copies {
            let mut copy = Key::clone(&copy);
            if let Some(shared) = &mut copy.multi_region {
                shared.members.remove(&region);
                copy.revision += 1;
                self.put_key(copy);
            }
        }
    }

    /// Whoever has an earlier root key opens nothing of the new history.
    fn replace_domain_keys(&mut self, domain_keys: &[WrappedDomainKey]) {
        self.tables.domain_keys = Default::default();
        for wrapped in domain_keys {
            self.put_domain_key(wrapped.clone());
        }
        // Which node had which root key was so before.
        let before = self.succession();
        let mut succession = before.clone();
        succession.root_keys.clear();
        for wrapped in domain_keys {
            succession.retired.remove(&wrapped.recipient);
        }
        if succession != before {
            self.put_succession(succession);
        }
    }

    fn go_on_with_keys(&mut self, with: &Restoration) {
        let now = self
            .clock()
            .region_time(with.clocks)
            .max(self.region_time());
        let keys: Vec<Arc<Key>> = self.keys().cloned().collect();
        for key in keys {
            let lifecycle = lifecycle(&key, now, with.keys);
            if lifecycle != key.lifecycle {
                self.put_key(Key {
                    lifecycle,
                    revision: key.revision + 1,
                    ..Key::clone(&key)
                });
            }
        }
    }
}

/// The directory of an invitation, if it is for this Region.
fn invited(
    directory: &Directory,
    region: &Region,
    voter: &Voter,
) -> Result<Directory, DirectoryError> {
    match directory.voters.get(region) == Some(voter) {
        true => Ok(directory.clone()),
        false => Err(DirectoryError::Unknown(region.clone())),
    }
}

fn lifecycle(key: &Key, now: Timestamp, keys: RestoredKeys) -> Lifecycle {
    // Those of the deployment and of AWS services could be enabled by nobody.
    let is_customers =
        key.account != AccountId::SYSTEM && key.manager == CustomerKeyManager::Customer;
    match key.lifecycle {
        // The deletion may have been cancelled after the earlier state, and its deadline may have
        // passed: whoever did that gets the whole window again.
        Lifecycle::PendingDeletion { window_days, .. } => Lifecycle::PendingDeletion {
            delete_at: now.plus_days(u64::from(window_days)),
            window_days,
        },
        Lifecycle::Enabled if is_customers && keys == RestoredKeys::Disabled => Lifecycle::Disabled,
        other => other,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        Command, CreateKey, NewMaterial, Origin, Outcome, Proposal, Refusal, RegionClock,
        RegionRole,
    };
    use kms_crypto::{Commitment, RecipientId, VerifyingKey, WrappedMaterial};
    use kms_types::{DeploymentId, Incarnation, KeyId, KeyIdKind, MaterialId, ProposalId};

    const DAY_MS: u64 = 86_400_000;

    fn key(n: u8) -> KeyId {
        KeyId::from_random(KeyIdKind::SingleRegion, [n; 16])
    }

    fn voter(n: u8) -> Voter {
        Voter {
            incarnation: Incarnation::from_random([n; 16]),
            verifying_key: VerifyingKey([n; 32]),
            role: RegionRole::Data,
        }
    }

    fn restoration(clocks_ms: u64, keys: RestoredKeys) -> Restoration {
        Restoration {
            history: HistoryId::from_random([9; 16]),
            voter: voter(77),
            place: RestoredPlace::Alone,
            domain_keys: vec![WrappedDomainKey {
                version: 1,
                recipient: RecipientId([8; 16]),
                nonce: [8; 12],
                sealed: vec![8; 48],
            }],
            clocks: Timestamp::from_millis(clocks_ms),
            keys,
        }
    }

    fn material(n: u8) -> NewMaterial {
        NewMaterial {
            id: MaterialId::from_bytes([n; 32]),
            commitment: Commitment([n; 32]),
            public_key: None,
            wrapped: WrappedMaterial {
                domain_version: 1,
                nonce: [n; 12],
                sealed: vec![n; 4],
            },
        }
    }

    /// The entries of a test, each with an index and an id of its own.
    fn run(state: &mut State, index: u64, command: Command) -> Outcome {
        let proposal = Proposal {
            id: ProposalId::from_random(u128::from(index).to_be_bytes()),
            origin: Origin::Service { node: 1 },
            expect: None,
            command,
        };
        state.apply(index, &proposal)
    }

    /// A Region with key 1, and key 2 that is scheduled for deletion in seven days.
    fn region() -> State {
        let name: Region = "us-east-1".parse().unwrap();
        let other: Region = "eu-west-1".parse().unwrap();
        let create = |n| {
            let account = "111122223333".parse().unwrap();
            let create = CreateKey::symmetric(account, key(n), material(n));
            Command::CreateKey(Box::new(create))
        };
        let commands = [
            Command::Bootstrap {
                deployment: DeploymentId::from_random([1; 16]),
                region: name.clone(),
                incarnation: voter(1).incarnation,
                directory: Directory::first([(name, voter(1)), (other, voter(2))].into()),
                domain_keys: Vec::new(),
                level: crate::Level::NEWEST,
                clock: RegionClock::Real,
                identity_key: None,
            },
            create(1),
            create(2),
            Command::ScheduleDeletion {
                key: key(2),
                window_days: 7,
            },
        ];
        let mut state = State::new();
        for (index, command) in (1..).zip(commands) {
            let outcome = run(&mut state, index, command);
            assert!(!matches!(outcome, Outcome::Refused(_)), "{outcome:?}");
        }
        state
    }

    #[test]
    fn a_restored_region_is_a_new_incarnation_alone_in_its_deployment() {
        let region = region();
        let old = voter(1).incarnation;
        let with = restoration(0, RestoredKeys::AsTheyWere);
        let restored = region.restored(&with).unwrap().unwrap();
        let directory = restored.directory().unwrap();
        assert_eq!(restored.incarnation(), Some(voter(77).incarnation));
        assert!(restored.is_in_directory() && restored.has_vote() && !restored.is_survey_open());
        for lost in [1, 2] {
            let lost = voter(lost).incarnation;
            assert!(directory.removed.contains_key(&lost), "it never comes back");
        }
        assert_eq!((directory.generation, directory.forced), (2, 1));
        assert!(
            restored
                .region()
                .is_some_and(|own| directory.is_majority([own]))
        );
        assert!(restored.domain_keys().eq(&with.domain_keys));
        // It is stored as a whole, and is the same when it is read.
        let stored = State::restore(restored.records()).unwrap();
        assert_eq!(stored.hash(), restored.hash());
        // Nobody goes on under the incarnation that has ended.
        let again = Restoration {
            voter: Voter {
                incarnation: old,
                ..voter(78)
            },
            ..with
        };
        let refused = region.restored(&again).unwrap();
        assert_eq!(refused.unwrap_err(), DirectoryError::Used(old));
        assert!(State::new().restored(&again).is_none());
    }

    #[test]
    fn k5_a_deletion_that_was_due_meanwhile_gets_its_whole_window_again() {
        let region = region();
        let now = 400 * DAY_MS;
        let with = restoration(now, RestoredKeys::AsTheyWere);
        let mut restored = region.restored(&with).unwrap().unwrap();
        let now = Timestamp::from_millis(now);
        run(&mut restored, 10, Command::Tick { now });
        let refused = run(&mut restored, 11, Command::DestroyKey { key: key(2) });
        assert_eq!(refused, Outcome::Refused(Refusal::NotDue(key(2))));
        let lifecycle = restored.key(&key(2)).unwrap().lifecycle;
        let delete_at = now.plus_days(7);
        assert!(
            matches!(lifecycle, Lifecycle::PendingDeletion { delete_at: at, .. } if at == delete_at)
        );
    }

    #[test]
    fn the_file_of_a_restored_node_is_not_taken_for_an_edit() {
        let mut region = region();
        let digests = [[1; 32]].into();
        run(
            &mut region,
            10,
            Command::RecordNodeSecrets { node: 1, digests },
        );
        assert!(region.node_secrets(1).is_some());
        let restored = region.restored(&restoration(0, RestoredKeys::AsTheyWere));
        assert_eq!(restored.unwrap().unwrap().node_secrets(1), None);
    }

    #[test]
    fn keys_come_back_disabled_where_that_is_asked_for() {
        let region = region();
        let lifecycle = |keys| {
            let restored = region.restored(&restoration(0, keys)).unwrap();
            restored.unwrap().key(&key(1)).unwrap().lifecycle
        };
        assert_eq!(lifecycle(RestoredKeys::AsTheyWere), Lifecycle::Enabled);
        assert_eq!(lifecycle(RestoredKeys::Disabled), Lifecycle::Disabled);
    }
}
