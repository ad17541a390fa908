//! Regions without nodes. They agree on directories and records at once, but get orders only when a
//! test passes them on.

use kms_crypto::{Commitment, RecipientId, VerifyingKey, WrappedDomainKey, WrappedMaterial};
use kms_failover::risk::exposure::{Distrust, NodeSecrets, exposures};
use kms_state::*;
use kms_types::*;
use std::collections::{BTreeMap, BTreeSet};

pub(crate) const PRIMARY: u8 = 0;
pub(crate) const WITNESS: u8 = 3;
pub(crate) const ALL: [u8; 4] = [0, 1, 2, WITNESS];

#[derive(Clone)]
pub(crate) struct World {
    pub(crate) states: BTreeMap<u8, State>,
    directory: Directory,
    /// The log index, and the source of unique values.
    counter: u64,
    /// When the operator who signs all orders was revoked.
    pub(crate) revoked_at: Option<Timestamp>,
    /// When the authority of that operator was retired.
    pub(crate) retired_at: Option<Timestamp>,
    now_ms: u64,
}

pub(crate) fn region(at: u8) -> Region {
    format!("test-{}-1", char::from(b'a' + at)).parse().unwrap()
}

pub(crate) fn key() -> KeyId {
    KeyId::from_parts(KeyIdKind::MultiRegion, [7; 16])
}

fn voter(at: u8, id: u8) -> Voter {
    Voter {
        incarnation: Incarnation::from_random([id; 16]),
        verifying_key: VerifyingKey([id; 32]),
        role: [RegionRole::Data, RegionRole::Witness][usize::from(at == WITNESS)],
    }
}

fn domain_key(version: u32, root_key: u8) -> WrappedDomainKey {
    WrappedDomainKey {
        version,
        recipient: RecipientId([root_key; 16]),
        nonce: [0; 12],
        sealed: Vec::new(),
    }
}

impl World {
    /// The primary has one multi-Region key, with a replica in each of `replicas`.
    pub(crate) fn new(replicas: &[u8]) -> Self {
        let mut world = Self {
            states: BTreeMap::new(),
            directory: Directory::first(ALL.map(|at| (region(at), voter(at, at))).into()),
            counter: 10,
            revoked_at: None,
            retired_at: None,
            now_ms: 1_800_000_000_000,
        };
        ALL.into_iter().for_each(|at| world.found(at));
        let material = NewMaterial {
            id: MaterialId::from_bytes([1; 32]),
            commitment: Commitment([1; 32]),
            public_key: None,
            wrapped: WrappedMaterial {
                domain_version: 1,
                nonce: [1; 12],
                sealed: vec![1; 48],
            },
        };
        let create = CreateKey::symmetric(AccountId::LOCAL, key(), material);
        world.run(PRIMARY, Command::CreateKey(Box::new(create)));
        replicas.iter().for_each(|at| world.replicate(*at));
        world.tick();
        world
    }

    fn found(&mut self, at: u8) {
        self.states.insert(at, State::new());
        let bootstrap = Command::Bootstrap {
            identity_key: None,
            deployment: DeploymentId::from_random([1; 16]),
            region: region(at),
            incarnation: self.directory.voters[&region(at)].incarnation,
            directory: self.directory.clone(),
            domain_keys: Vec::from_iter((at != WITNESS).then(|| domain_key(1, 0))),
            // Each test raises it where it wants.
            level: Level::NOTICES,
            clock: RegionClock::Real,
        };
        self.run(at, bootstrap);
        self.tick();
    }

    pub(crate) fn upgraded(mut self, regions: &[u8]) -> Self {
        for at in regions {
            self.run(*at, Command::RaiseLevel { to: Level::NEWEST });
        }
        self
    }

    pub(crate) fn run(&mut self, at: u8, command: Command) {
        self.counter += 1;
        let proposal = Proposal {
            id: ProposalId::from_random(u128::from(self.counter).to_be_bytes()),
            origin: Origin::Service { node: 1 },
            expect: None,
            command,
        };
        let state = self.states.get_mut(&at).unwrap();
        let outcome = state.apply(self.counter, &proposal);
        assert!(!matches!(outcome, Outcome::Refused(_)), "{outcome:?}");
    }

    fn run_everywhere(&mut self, command: &Command) {
        for at in self.regions() {
            self.run(at, command.clone());
        }
    }

    pub(crate) fn regions(&self) -> Vec<u8> {
        self.states.keys().copied().collect()
    }

    pub(crate) fn tick(&mut self) {
        self.now_ms += 1_000;
        let now = Timestamp::from_millis(self.now_ms);
        self.run_everywhere(&Command::Tick { now });
    }

    pub(crate) fn now(&self) -> Timestamp {
        Timestamp::from_millis(self.now_ms)
    }

    /// Reports a stolen node of a Region, or else the kit.
    pub(crate) fn report(&mut self, node_of: Option<u8>, responding: &[u8]) {
        let robbed = node_of.map_or(self.regions(), |at| vec![at]);
        let regions = robbed.into_iter().map(|at| {
            let state = self.states.get(&at).filter(|_| responding.contains(&at));
            let keys = state.map(|state| RegionKeyNames {
                signing_key: state.own_verifying_key().unwrap(),
                root_keys: state.root_keys(),
                domain_version: state.domain_versions().last().copied(),
            });
            let present = self.directory.voters.get(&region(at)).cloned();
            let voter = present.unwrap_or(voter(at, at));
            (region(at), RobbedRegion { voter, keys })
        });
        let report = TheftReport {
            item: node_of.map_or(StolenItem::Kit, |_| StolenItem::Node),
            at: self.now(),
            regions: regions.collect(),
            last_retirement: None,
            is_rekeying: false,
            generation: self.directory.generation,
        };
        self.order(DeploymentFact::Theft(Box::new(report)), responding);
        self.tick();
    }

    pub(crate) fn acknowledge(&mut self, name: &str, responding: &[u8]) {
        let thefts = responding.iter().flat_map(|at| self.states[at].thefts());
        let acknowledgement = TheftAcknowledgement {
            thefts: thefts.map(|(id, _)| id).collect(),
            names: vec![name.to_owned()],
        };
        self.order(DeploymentFact::Acknowledgement(acknowledgement), responding);
    }

    pub(crate) fn order(&mut self, fact: DeploymentFact, responding: &[u8]) {
        let signed = SignedOrder {
            order: encode(&(&fact, self.counter)),
            certificate: Vec::new(),
            signature: Vec::new(),
        };
        let order = DeploymentOrder {
            fact,
            issued_at: self.now(),
            signed,
        };
        for at in responding {
            self.store(*at, vec![order.clone()]);
        }
    }

    fn store(&mut self, at: u8, orders: Vec<DeploymentOrder>) {
        let revoked = BTreeMap::new();
        self.run(at, Command::ApplyDeploymentOrders { orders, revoked });
    }

    /// Gives every Region all orders, the newest first.
    pub(crate) fn exchange(&mut self) {
        let all = self.states.values().flat_map(State::deployment_orders);
        let orders: Vec<_> = all.map(|(_, order)| order.clone()).rev().collect();
        for at in self.regions() {
            self.store(at, orders.clone());
        }
    }

    pub(crate) fn rekey(&mut self, at: u8) {
        let voter = self.directory.voters.get_mut(&region(at)).unwrap();
        voter.verifying_key.0[..8].copy_from_slice(&self.counter.to_be_bytes());
        self.commit_directory();
        let versions = self.states[&at].domain_versions();
        let Some(version) = versions.last().copied() else {
            return;
        };
        let root_key = u8::try_from(version).unwrap();
        let domain_keys = versions
            .iter()
            .map(|it| domain_key(*it, root_key))
            .collect();
        self.run(
            at,
            Command::EnrollRootKey {
                node: 1,
                domain_keys,
            },
        );
        let keep = RecipientId([root_key; 16]);
        self.run(at, Command::RetireRootKeys { keep });
        let wrapped = vec![domain_key(version + 1, root_key)];
        self.run(at, Command::AddDomainKey { wrapped });
    }

    pub(crate) fn remove(&mut self, at: u8) {
        self.states.remove(&at);
        let removal = DirectoryChange::Remove { region: region(at) };
        let after = self.directory.after(&removal).unwrap();
        (self.directory.voters, self.directory.removed) = (after.voters, after.removed);
        self.commit_directory();
        self.delete_replica(at);
    }

    pub(crate) fn add_again(&mut self, at: u8) {
        self.directory.voters.insert(region(at), voter(at, 99));
        self.commit_directory();
        self.found(at);
    }

    fn commit_directory(&mut self) {
        self.directory.generation += 1;
        self.run_everywhere(&Command::CommitDirectory(Box::new(self.directory.clone())));
    }

    pub(crate) fn record(&self) -> ControlRecord {
        ControlRecord::clone(self.states[&PRIMARY].committed(&key()).unwrap())
    }

    pub(crate) fn replicate(&mut self, at: u8) {
        let mut copy = Key::clone(self.states[&PRIMARY].key(&key()).unwrap());
        copy.created_at = self.now();
        self.states.get_mut(&at).unwrap().recover_key(copy);
        self.change_record(|record| record.members.extend([(region(at), Membership::Active)]));
    }

    pub(crate) fn delete_replica(&mut self, at: u8) {
        self.change_record(|record| record.members.retain(|member, _| *member != region(at)));
    }

    pub(crate) fn rotate(&mut self) {
        let mut id = [0; 32];
        id[..8].copy_from_slice(&self.counter.to_be_bytes());
        let material = MaterialInfo {
            id: MaterialId::from_bytes(id),
            created_at: self.now(),
            ..self.record().materials[0].clone()
        };
        self.change_record(|record| {
            record.current = Some(material.id);
            record.materials.push(material);
        });
    }

    fn change_record(&mut self, change: impl FnOnce(&mut ControlRecord)) {
        let mut record = self.record();
        record.version = record.version.next();
        change(&mut record);
        let records = vec![record.clone()];
        self.run_everywhere(&Command::CommitRecords { records });
        assert_eq!(self.record(), record);
    }

    /// Returns the Regions to which any of the `responding` ones attribute a secret of this kind.
    pub(crate) fn listed(&self, kind: &str, responding: &[u8]) -> Vec<u8> {
        let node = NodeSecrets {
            credentials: ["ROOT".to_owned()].into(),
            distrusted: [(
                Vec::new(),
                Distrust {
                    revoked_at: self.revoked_at,
                    retired_at: self.retired_at,
                },
            )]
            .into(),
            ..NodeSecrets::default()
        };
        let states = responding.iter().filter_map(|at| self.states.get(at));
        let all = states.flat_map(|state| exposures(state, &node));
        let found = all.filter(|secret| secret.name.split(':').next() == Some(kind));
        let found: BTreeSet<_> = found.map(|secret| secret.region).collect();
        let regions = ALL.into_iter();
        regions.filter(|at| found.contains(&region(*at))).collect()
    }
}
