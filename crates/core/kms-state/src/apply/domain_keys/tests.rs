use crate::{
    Command, CreateKey, Directory, Key, NewMaterial, Origin, Outcome, Proposal, Refusal,
    RegionClock, RegionRole, RewrappedKey, State, Voter,
};
use kms_crypto::{Commitment, RecipientId, VerifyingKey, WrappedDomainKey, WrappedMaterial};
use kms_types::{
    DeploymentId, Incarnation, KeyId, KeyIdKind, MaterialId, ProposalId, Region, Timestamp,
    limits::IMPORT_PARAMETERS_MS,
};
use std::collections::{BTreeMap, BTreeSet};

const FIRST: RecipientId = RecipientId([1; 16]);
const SECOND: RecipientId = RecipientId([2; 16]);

/// A Region whose domain key 1 is under the first root key.
struct Log {
    state: State,
    index: u64,
}

impl Log {
    fn begin() -> Self {
        let region: Region = "us-east-1".parse().unwrap();
        let voter = Voter {
            incarnation: Incarnation::from_random([1; 16]),
            verifying_key: VerifyingKey([1; 32]),
            role: RegionRole::Data,
        };
        let mut log = Self {
            state: State::new(),
            index: 0,
        };
        let begun = log.run(Command::Bootstrap {
            deployment: DeploymentId::from_random([1; 16]),
            region: region.clone(),
            incarnation: voter.incarnation,
            directory: Directory::first([(region, voter)].into()),
            domain_keys: vec![wrapped(1, FIRST, 1)],
            level: crate::Level::NEWEST,
            clock: RegionClock::Real,
            identity_key: None,
        });
        assert_eq!(begun, Outcome::Applied);
        log
    }

    fn run(&mut self, command: Command) -> Outcome {
        self.index += 1;
        let proposal = Proposal {
            id: ProposalId::from_random(u128::from(self.index).to_be_bytes()),
            origin: Origin::Service { node: 1 },
            expect: None,
            command,
        };
        self.state.apply(self.index, &proposal)
    }

    fn create(&mut self, n: u8, domain_version: u32) -> Outcome {
        let account = "111122223333".parse().unwrap();
        let create = CreateKey::symmetric(account, key(n), material(n, domain_version));
        self.run(Command::CreateKey(Box::new(create)))
    }

    fn add_domain_key(&mut self, version: u32, recipients: &[RecipientId]) -> Outcome {
        let wrapped = recipients.iter().map(|to| wrapped(version, *to, 9));
        self.run(Command::AddDomainKey {
            wrapped: wrapped.collect(),
        })
    }

    fn pass(&mut self, ms: u64) {
        let now = self.state.region_time().plus_millis(ms);
        self.run(Command::Tick { now });
    }

    fn places(&self) -> BTreeSet<(u32, RecipientId)> {
        let keys = self.state.domain_keys();
        keys.map(|key| (key.version, key.recipient)).collect()
    }

    fn key(&self, n: u8) -> &Key {
        self.state.key(&key(n)).unwrap()
    }
}

fn wrapped(version: u32, recipient: RecipientId, n: u8) -> WrappedDomainKey {
    WrappedDomainKey {
        version,
        recipient,
        nonce: [n; 12],
        sealed: vec![n; 48],
    }
}

fn key(n: u8) -> KeyId {
    KeyId::from_random(KeyIdKind::SingleRegion, [n; 16])
}

fn material(n: u8, domain_version: u32) -> NewMaterial {
    NewMaterial {
        id: MaterialId::from_bytes([n; 32]),
        commitment: Commitment([n; 32]),
        public_key: None,
        wrapped: under(domain_version),
    }
}

fn under(domain_version: u32) -> WrappedMaterial {
    WrappedMaterial {
        domain_version,
        nonce: [0; 12],
        sealed: vec![0; 48],
    }
}

fn rewrap(n: u8, domain_version: u32) -> Command {
    let materials = BTreeMap::from([(MaterialId::from_bytes([n; 32]), under(domain_version))]);
    let key = key(n);
    Command::RewrapMaterials {
        keys: vec![RewrappedKey { key, materials }],
    }
}

fn refused(refusal: Refusal) -> Outcome {
    Outcome::Refused(refusal)
}

#[test]
fn a_new_root_key_opens_the_region_beside_the_earlier_one_until_that_is_retired() {
    let mut log = Log::begin();
    let enroll = |domain_keys| Command::EnrollRootKey {
        node: 2,
        domain_keys,
    };
    assert_eq!(
        log.run(enroll(vec![wrapped(1, SECOND, 2)])),
        Outcome::Applied
    );
    assert_eq!(log.places(), [(1, FIRST), (1, SECOND)].into());
    assert_eq!(log.state.root_key_of(2), Some(SECOND));
    assert_eq!(log.state.root_key_of(1), None);
    let retire = |keep| Command::RetireRootKeys { keep };
    let stranger = log.run(retire(RecipientId([3; 16])));
    assert_eq!(stranger, refused(Refusal::DomainKeysMoved));
    assert_eq!(log.run(retire(SECOND)), Outcome::Applied);
    assert_eq!(log.places(), [(1, SECOND)].into());
    // A node on which the earlier file was put back.
    let back = log.run(enroll(vec![wrapped(1, FIRST, 1)]));
    assert_eq!(back, refused(Refusal::RootKeyRetired(FIRST)));
    let stored = State::restore(log.state.records()).unwrap();
    assert_eq!(stored.hash(), log.state.hash());
}

#[test]
fn f4_a_root_key_that_opens_half_of_the_region_is_not_enrolled_and_replaces_none() {
    let mut log = Log::begin();
    assert_eq!(log.add_domain_key(2, &[FIRST]), Outcome::Applied);
    let half = Command::EnrollRootKey {
        node: 1,
        domain_keys: vec![wrapped(2, SECOND, 2)],
    };
    let mixed = Command::EnrollRootKey {
        node: 1,
        domain_keys: vec![wrapped(1, FIRST, 2), wrapped(2, SECOND, 2)],
    };
    let none = Command::EnrollRootKey {
        node: 1,
        domain_keys: Vec::new(),
    };
    for command in [half, mixed, none] {
        assert_eq!(log.run(command), refused(Refusal::DomainKeysMoved));
    }
    // Whoever says that it has the first one cannot spoil what opens with it.
    let before: Vec<_> = log.state.domain_keys().cloned().collect();
    let again = Command::EnrollRootKey {
        node: 1,
        domain_keys: vec![wrapped(1, FIRST, 66), wrapped(2, FIRST, 66)],
    };
    assert_eq!(log.run(again), Outcome::Applied);
    assert!(log.state.domain_keys().eq(&before));
}

#[test]
fn the_next_domain_key_opens_with_every_root_key() {
    let mut log = Log::begin();
    log.run(Command::EnrollRootKey {
        node: 1,
        domain_keys: vec![wrapped(1, SECOND, 2)],
    });
    let moved = refused(Refusal::DomainKeysMoved);
    assert_eq!(log.add_domain_key(2, &[SECOND]), moved, "FIRST is shut out");
    assert_eq!(log.add_domain_key(3, &[FIRST, SECOND]), moved, "2 is next");
    assert_eq!(log.add_domain_key(2, &[]), moved);
    assert_eq!(log.add_domain_key(2, &[FIRST, SECOND]), Outcome::Applied);
    assert_eq!(log.state.domain_versions(), [1, 2].into());
}

#[test]
fn materials_move_without_a_change_that_a_call_would_see() {
    let mut log = Log::begin();
    log.create(1, 1);
    log.create(2, 1);
    log.add_domain_key(2, &[FIRST]);
    log.create(3, 2);
    let revision = log.key(1).revision;
    log.run(rewrap(1, 2));
    assert_eq!(log.key(1).revision, revision);
    assert_eq!(log.key(1).held.values().next(), Some(&under(2)));
    let under = |log: &Log| [1, 2].map(|version| log.state.materials_under(version));
    assert_eq!(under(&log), [1, 2]);
    // A batch that was made before the key went, or that comes late.
    log.run(rewrap(9, 2));
    log.run(rewrap(3, 1));
    assert_eq!(under(&log), [1, 2]);
    let stored = State::restore(log.state.records()).unwrap();
    assert_eq!(stored.materials_under(1), 1);
}

#[test]
fn f5_a_domain_key_goes_when_nothing_needs_it_and_nothing_comes_under_it_again() {
    let mut log = Log::begin();
    log.create(1, 1);
    log.pass(1_000);
    let retire = |version| Command::RetireDomainKey { version };
    let needed = |version| refused(Refusal::DomainKeyNeeded(version));
    assert_eq!(log.run(retire(1)), needed(1), "it is the only one");
    log.add_domain_key(2, &[FIRST]);
    log.pass(IMPORT_PARAMETERS_MS + 1);
    assert_eq!(log.run(retire(1)), needed(1), "a material is under it");
    log.run(rewrap(1, 2));
    assert_eq!(log.run(retire(2)), needed(2), "it is the present one");
    assert_eq!(log.run(retire(1)), Outcome::Applied);
    assert_eq!(log.places(), [(2, FIRST)].into());
    // A node that was away for a day wraps as it did then.
    assert_eq!(log.create(2, 1), refused(Refusal::DomainKeyRetired(1)));
    assert_eq!(log.create(2, 2), Outcome::Applied);
}

#[test]
fn a_domain_key_stays_for_as_long_as_its_import_tokens() {
    let mut log = Log::begin();
    log.pass(1_000);
    log.add_domain_key(2, &[FIRST]);
    let replaced = log.state.domain_key_replaced_at(1);
    assert_eq!(replaced, Some(Timestamp::from_millis(1_000)));
    log.pass(IMPORT_PARAMETERS_MS);
    assert!(!log.state.can_retire_domain_key(1));
    log.pass(1);
    assert!(log.state.can_retire_domain_key(1));
}

#[test]
fn a_domain_key_is_not_older_than_material_from_a_region_whose_clock_is_ahead() {
    for (ahead_ms, expected_ms) in [(0, 0), (90_000, 90_000), (3_600_001, 0)] {
        let mut log = Log::begin();
        log.pass(1_000);
        let now = log.state.latest_time();
        log.create(1, 1);
        let mut replica = log.key(1).clone();
        replica.materials[0].created_at = now.plus_millis(ahead_ms);
        log.state.put_key(replica);
        assert_eq!(log.add_domain_key(2, &[FIRST]), Outcome::Applied);
        let expected = now.plus_millis(expected_ms);
        assert_eq!(log.state.domain_key_since(), Some(expected));
    }
}
