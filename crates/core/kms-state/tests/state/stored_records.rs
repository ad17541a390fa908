//! The stored form, byte for byte: one state that has a record in every table, as a snapshot holds
//! it. A difference means that nodes of two builds cannot read each other's data (docs/adr/0040).

#![expect(
    clippy::unwrap_used,
    reason = "a test input that is malformed fails its test"
)]

use kms_crypto::{
    Commitment, Envelope, RecipientId, VerifyingKey, WrappedDomainKey, WrappedMaterial,
};
use kms_state::{
    AccessKeyUsage, AuditDraft, AuditEventId, Backend, BackingKey, Command, ControlRecord,
    CreateGrant, CreateKey, Directory, GrantConstraints, GrantTerms, History, HistoryOrigin,
    IdentityChange, IdentityCopy, IdentityRecord, KeyAccess, KeyStore, KeyStoreChange, LastUsage,
    LeadershipId, Level, NewMaterial, Origin, Outcome, PeerPosition, Position, Proposal, Refusal,
    RegionPosition, RegionRole, ReplicaSeed, Requested, Restriction, RestrictionKind,
    RestrictionStage, State, StopOrder, UsedAccessKey, UsedKey, UsedService, Voter, VpcService,
    XksProxy, decode, encode,
    iam::{
        AccessKey, AccessKeyOwner, AccessKeySecret, AccessKeyStatus, RecoverableSecret, RegionKeys,
        Stored, User, identity_key_id,
    },
};
use kms_types::{
    AccountId, ConnectionState, DeploymentId, Epoch, GrantId, GrantOperation, HistoryId,
    IdentityArn, Incarnation, KeyId, KeyIdKind, KeyOrigin, MaterialId, Principal, ProposalId,
    Region, RequestId, RotationType, Timestamp, UsageOperation,
};
use std::{
    collections::{BTreeMap, BTreeSet},
    fmt::Write,
};

fn account() -> AccountId {
    "111122223333".parse().unwrap()
}

fn region(name: &str) -> Region {
    name.parse().unwrap()
}

fn deployment() -> DeploymentId {
    DeploymentId::from_random([1; 16])
}

fn incarnation(n: u8) -> Incarnation {
    Incarnation::from_random([n; 16])
}

fn key(kind: KeyIdKind, n: u8) -> KeyId {
    KeyId::from_random(kind, [n; 16])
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

fn create(account: AccountId, key: KeyId, n: u8) -> Box<CreateKey> {
    Box::new(CreateKey {
        description: format!("key {n}"),
        tags: BTreeMap::from([("name".into(), "value".into())]),
        ..CreateKey::symmetric(account, key, material(n))
    })
}

fn domain_key(version: u32, recipient: u8) -> WrappedDomainKey {
    WrappedDomainKey {
        version,
        recipient: RecipientId([recipient; 16]),
        nonce: [3; 12],
        sealed: vec![3; 4],
    }
}

fn bootstrap() -> Command {
    let voter = |name, n| {
        let voter = Voter {
            incarnation: incarnation(n),
            verifying_key: VerifyingKey([n; 32]),
            role: RegionRole::Data,
        };
        (region(name), voter)
    };
    Command::Bootstrap {
        deployment: deployment(),
        region: region("us-east-1"),
        incarnation: incarnation(2),
        directory: Directory::first([voter("us-east-1", 2), voter("eu-west-1", 3)].into()),
        domain_keys: vec![domain_key(1, 5), domain_key(1, 4)],
        level: kms_state::Level::FIRST,
        clock: kms_state::RegionClock::VIRTUAL,
        identity_key: Some(create(AccountId::SYSTEM, identity_key_id(deployment()), 1)),
    }
}

fn grant(key: KeyId, n: u8) -> Command {
    let root = IdentityArn::root(account());
    Command::CreateGrant(Box::new(CreateGrant {
        key,
        grant: GrantId::from_bytes([n; 32]),
        terms: GrantTerms {
            name: Some(format!("grant {n}")),
            issuing_account: account(),
            grantee: root.clone().into(),
            retiring: Some(root.into()),
            operations: BTreeSet::from([GrantOperation::Encrypt]),
            constraints: GrantConstraints::default(),
        },
        most_grants: 10,
    }))
}

fn used(key: KeyId) -> Command {
    let at = Timestamp::from_millis(900);
    let id = RequestId::from_random([8; 16]);
    Command::RecordUsage {
        keys: vec![UsedKey {
            key,
            last: LastUsage {
                at,
                operation: UsageOperation::Encrypt,
                request: id,
                event: id,
            },
        }],
        access_keys: vec![UsedAccessKey {
            id: "AKIA1".into(),
            last: AccessKeyUsage {
                at,
                service: UsedService::Sts,
            },
        }],
    }
}

fn people() -> Vec<IdentityRecord> {
    let user = |name: &str| User {
        account: account(),
        path: "/".into(),
        name: name.into(),
        id: format!("AIDA{name}"),
        created_at: Timestamp::default(),
        inline_policies: BTreeMap::new(),
        attached_policies: BTreeSet::new(),
        boundary: None,
        tags: BTreeMap::new(),
        groups: BTreeSet::new(),
        access_keys: BTreeSet::new(),
    };
    let access_key = AccessKey {
        id: "AKIA1".into(),
        account: account(),
        owner: AccessKeyOwner::User("AIDAalice".into()),
        sealed_secret: vec![6],
        status: AccessKeyStatus::Active,
        created_at: Timestamp::default(),
    };
    vec![
        IdentityRecord::User(user("bob")),
        IdentityRecord::User(user("alice")),
        IdentityRecord::AccessKey(access_key),
    ]
}

/// One part of two, so that it stays a record of its own.
fn copy_of_identities() -> Command {
    let user = people().remove(0);
    Command::ReplaceIdentity(Box::new(IdentityCopy {
        position: Position {
            epoch: Some(Epoch {
                counter: 2,
                region: region("eu-west-1"),
            }),
            sequence: 9,
        },
        part: 0,
        parts: 2,
        records: vec![Stored {
            changed: 9,
            record: user,
        }],
    }))
}

struct Log {
    state: State,
    index: u64,
}

impl Log {
    fn run(&mut self, command: Command) {
        self.index += 1;
        let proposal = Proposal {
            id: ProposalId::from_random([u8::try_from(self.index).unwrap(); 16]),
            origin: Origin::Service { node: 1 },
            expect: None,
            command,
        };
        let outcome = self.state.apply(self.index, &proposal);
        assert!(!matches!(outcome, Outcome::Refused(_)), "{outcome:?}");
    }

    fn committed(&self, key: &KeyId) -> ControlRecord {
        let register = self.state.register(key).unwrap();
        (**register.committed.as_ref().unwrap()).clone()
    }

    fn commit(&mut self, record: ControlRecord) {
        self.run(Command::CommitRecords {
            records: vec![record],
        });
    }
}

/// The other Region becomes an active member of the key, and its primary.
fn hand_over(log: &mut Log, key: &KeyId) {
    let to = region("eu-west-1");
    let seed = ReplicaSeed {
        policy: "{}".into(),
        description: "replica".into(),
        tags: BTreeMap::new(),
        requested: Requested {
            principal: Principal::Root { account: account() },
            request: RequestId::from_random([9; 16]),
        },
    };
    let joining = log.committed(key).replicate(to.clone(), seed).unwrap();
    log.commit(joining.clone());
    let epoch = Epoch {
        counter: 2,
        region: to.clone(),
    };
    log.commit(joining.admit(&to).unwrap().promote(epoch).unwrap());
}

fn every_table() -> State {
    let single = |n| key(KeyIdKind::SingleRegion, n);
    let multi = |n| key(KeyIdKind::MultiRegion, n);
    let mut log = Log {
        state: State::new(),
        index: 0,
    };
    log.run(bootstrap());
    log.run(Command::BeginLeadership {
        leadership: LeadershipId([7; 16]),
    });
    log.run(Command::Tick {
        now: Timestamp::from_millis(1_000),
    });
    log.run(Command::CreateKey(create(account(), single(9), 2)));
    log.run(Command::CreateKey(create(account(), multi(5), 3)));
    log.run(Command::CreateKey(create(account(), single(1), 4)));
    for (name, target) in [("alias/b", single(9)), ("alias/a", multi(5))] {
        log.run(Command::CreateAlias {
            account: account(),
            alias: name.parse().unwrap(),
            target,
            most: 10,
        });
    }
    log.run(grant(multi(5), 8));
    log.run(grant(single(9), 7));
    log.run(Command::ChangeIdentity(Box::new(IdentityChange {
        puts: people(),
        ..IdentityChange::default()
    })));
    log.run(used(single(9)));
    log.run(Command::Rotate {
        key: single(9),
        material: material(6),
        trigger: RotationType::OnDemand,
        most_on_demand: 10,
    });
    log.run(Command::ScheduleDeletion {
        key: single(1),
        window_days: 7,
    });
    log.run(Command::WithPeerPositions {
        positions: BTreeMap::from([(
            region("eu-west-1"),
            PeerPosition {
                incarnation: incarnation(3),
                position: RegionPosition {
                    leadership: LeadershipId([8; 16]),
                    index: 4,
                },
            },
        )]),
        command: Box::new(Command::Tick {
            now: Timestamp::from_millis(1_000).plus_days(7),
        }),
    });
    log.run(Command::DestroyKey { key: single(1) });
    hand_over(&mut log, &multi(5));
    hand_over(&mut log, &identity_key_id(deployment()));
    log.run(copy_of_identities());
    log.run(Command::EnrollRootKey {
        node: 2,
        domain_keys: vec![domain_key(1, 5)],
    });
    log.run(Command::AddDomainKey {
        wrapped: vec![domain_key(2, 5), domain_key(2, 4)],
    });
    log.state
}

#[test]
fn the_records_of_every_table_are_golden() {
    let state = every_table();
    let mut text = format!("hash {}\n", hex::encode(state.hash()));
    for (key, value) in state.records() {
        writeln!(text, "{} {}", hex::encode(key), hex::encode(value)).unwrap();
    }
    insta::assert_snapshot!(text);
}

/// What came with level 2: the entries, and then the tables.
#[test]
fn custom_key_stores_are_golden() {
    let mut log = Log {
        state: every_table(),
        index: 200,
    };
    log.run(Command::RaiseLevel {
        to: kms_state::Level::KEY_STORES,
    });
    let mut text = String::new();
    for change in key_store_changes() {
        let command = Command::KeyStore(Box::new(change));
        writeln!(text, "{}", hex::encode(encode(&command))).unwrap();
        log.run(command);
    }
    for (key, value) in log
        .state
        .records()
        .filter(|(key, _)| b"CQS".contains(&key[0]))
    {
        writeln!(text, "{} {}", hex::encode(key), hex::encode(value)).unwrap();
    }
    insta::assert_snapshot!(text);
    assert!(
        State::restore(log.state.records())
            .unwrap()
            .has_keys_in("b")
    );
}

fn key_store_changes() -> [KeyStoreChange; 5] {
    let store = |id: &str, backend| {
        KeyStoreChange::Put(KeyStore {
            id: id.into(),
            account: account(),
            name: id.into(),
            created_at: Timestamp::from_millis(1),
            backend,
            secret: material(1).wrapped,
            secret_id: [2; 8],
            state: ConnectionState::Connected,
            error: None,
            connections: 3,
            revision: 0,
        })
    };
    let proxy = XksProxy {
        endpoint: "e".into(),
        path: "p".into(),
        access_key_id: "i".into(),
        vpc_service: Some(VpcService {
            name: "v".into(),
            owner: account(),
        }),
    };
    [
        store(
            "a",
            Backend::Cluster {
                id: "c".into(),
                trust_anchor: "t".into(),
            },
        ),
        store("b", Backend::Proxy(proxy)),
        KeyStoreChange::CreateKey {
            create: CreateKey {
                origin: KeyOrigin::ExternalKeyStore,
                ..*create(
                    account(),
                    KeyId::from_parts(KeyIdKind::SingleRegion, [99; 16]),
                    99,
                )
            },
            backing: BackingKey {
                store: "b".into(),
                name: "k".into(),
                is_discarded: false,
                is_restored: false,
            },
        },
        KeyStoreChange::EndLogin {
            token: "t".into(),
            node: 1,
            refused: Some([2; 8]),
        },
        KeyStoreChange::BeginLogin {
            token: "t".into(),
            node: 2,
        },
    ]
}

/// What came with ADR 0033; the access key above is in the form from before, and is read for ever.
#[test]
fn the_secret_of_an_access_key_is_golden() {
    let sealed = |n| Envelope {
        encapsulated: vec![n; 3],
        sealed: vec![n; 5],
    };
    let keys = RegionKeys {
        receiver: VerifyingKey([2; 32]),
        last_day: 20_000,
        sealed: sealed(3),
    };
    let record = IdentityRecord::AccessKeySecret(Box::new(AccessKeySecret {
        id: "AKIA1".into(),
        keeper: region("us-east-1"),
        kept: WrappedMaterial {
            domain_version: 1,
            nonce: [4; 12],
            sealed: vec![4; 5],
        },
        recovery: Some(RecoverableSecret {
            key: RecipientId([5; 16]),
            sealed: sealed(6),
        }),
        regions: BTreeMap::from([(region("eu-west-1"), keys)]),
    }));
    let bytes = encode(&record);
    insta::assert_snapshot!(hex::encode(&bytes));
    assert_eq!(decode::<IdentityRecord>(&bytes).unwrap(), record);
}

#[test]
fn an_instance_profile_is_golden() {
    let record = IdentityRecord::InstanceProfile(kms_state::iam::InstanceProfile {
        account: account(),
        path: "/".into(),
        name: "Web".into(),
        id: "AIPA1".into(),
        created_at: kms_types::Timestamp::from_millis(7),
        role: Some("r".into()),
        tags: BTreeMap::from([("k".into(), "v".into())]),
    });
    let bytes = encode(&(record.key(), &record));
    insta::assert_snapshot!(hex::encode(&bytes));
    assert_eq!(decode(&bytes).ok(), Some((record.key(), record)));
}

/// A log holds the command, and the table of proposals its outcome.
#[test]
fn a_lot_of_promotions_is_golden() {
    let state = every_table();
    let committed = state
        .registers()
        .filter_map(|(_, register)| register.committed.as_deref());
    let records: Vec<ControlRecord> = committed.cloned().collect();
    let refused = Refusal::Superseded(records.first().unwrap().key);
    let outcome = Outcome::PromotionsProposed(vec![Ok(()), Err(refused)]);
    let lot = (Command::ProposePromotions { records }, outcome);
    let bytes = encode(&lot);
    insta::assert_snapshot!(hex::encode(&bytes));
    assert_eq!(decode::<(Command, Outcome)>(&bytes).unwrap(), lot);
}

#[test]
fn every_table_has_a_record_and_comes_back() {
    let state = every_table();
    let tables: BTreeSet<u8> = state.records().map(|(key, _)| key[0]).collect();
    assert_eq!(tables, BTreeSet::from(*b"ADGHIKMOPRTUVWY"));
    let identities = state.records().filter(|(key, _)| key[0] == b'I');
    let parts: BTreeSet<u8> = identities.map(|(key, _)| key[1]).collect();
    assert_eq!(parts, BTreeSet::from(*b"iprt"));
    let restored = State::restore(state.records()).unwrap();
    assert!(restored.records().eq(state.records()));
}

#[test]
fn the_commands_and_tables_of_level_5_are_golden() {
    let mut state = every_table();
    let history = History {
        id: HistoryId::from_random([1; 16]),
        origin: HistoryOrigin::Upgrade,
    };
    let event = AuditEventId([2; 16]);
    let draft = AuditDraft {
        event,
        node: 3,
        log: "log".into(),
        json: "{}".into(),
    };
    let commands = [
        Command::RaiseLevel {
            to: Level::HISTORY_ID,
        },
        Command::RecordHistory {
            region: state.region().unwrap().clone(),
            incarnation: state.incarnation().unwrap(),
            history,
        },
        Command::AcknowledgeAuditRecords {
            events: vec![event],
        },
        Command::Audited {
            draft: draft.into(),
            command: Box::new(Command::ForgetServiceEvents { events: Vec::new() }),
        },
    ];
    let text = stored_forms(&mut state, commands, b"XZ");
    insta::assert_snapshot!(text);
    let restored = State::restore(state.records()).unwrap();
    assert_eq!(restored.own_history(), Some(history));
    assert!(restored.is_in_audit_outbox(&event));
}

#[test]
fn stops_and_bounds_are_golden() {
    let earlier = every_table();
    let mut state = earlier.clone();
    let key = state.keys().next().unwrap().id;
    let order = |number, kind, stage| StopOrder {
        restriction: Restriction {
            key,
            number,
            nonce: 7,
            kind,
        },
        stage,
        signed: kms_state::SignedOrder {
            order: vec![1],
            certificate: vec![2],
            signature: vec![3],
        },
    };
    let bound = |bound_ms| RestrictionKind::Bound { bound_ms };
    let orders = vec![
        order(1, bound(2_000), RestrictionStage::Lifted),
        order(2, bound(4_000), RestrictionStage::Imposed),
        order(2, bound(4_000), RestrictionStage::Confirmed),
        order(3, RestrictionKind::Stop, RestrictionStage::Imposed),
    ];
    let bounds = vec![orders[0].restriction, orders[1].restriction];
    let commands = [
        Command::RaiseLevel {
            to: Level::KEY_STOPS,
        },
        Command::ApplyStopOrders { orders },
        Command::ReleaseBounds { bounds },
    ];
    let text = stored_forms(&mut state, commands, b"Vs");
    insta::assert_snapshot!(text);
    let restored = earlier.with_changes(state.changes_since(&earlier)).unwrap();
    assert_eq!(restored.key_access(key), KeyAccess::Stopped);
    assert_eq!(restored.shortest_bound_ms(), Some(4_000));
    assert_eq!(restored.last_restriction_number(key), 3);
}

#[test]
fn deployment_orders_and_profiles_are_golden() {
    use kms_state::{DeploymentFact, DeploymentOrder, NodeAddresses, OperatorKey, TrustRoot};
    let earlier = every_table();
    let mut state = earlier.clone();
    let key = kms_crypto::RecoveryKey::from_seed(&[1; 32].into()).unwrap();
    let issued_at = kms_types::Timestamp::from_millis(5);
    let root = TrustRoot {
        version: 2,
        kit: kms_crypto::VerifyingKey([3; 32]),
        recipient: key.public().clone(),
        replaced_recipients: [key.public().id()].into(),
        authorities: vec!["new".into()],
        retired: vec![("old".into(), issued_at)],
    };
    let facts = [
        DeploymentFact::Trust(Box::new(root.clone())),
        DeploymentFact::Revocation(OperatorKey([4; 32])),
        DeploymentFact::Addresses(NodeAddresses {
            incarnation: state.incarnation().unwrap(),
            version: 1,
            nodes: vec!["a:1".into()],
            former: ["b:1".into()].into(),
        }),
    ];
    let orders = facts.map(|fact| DeploymentOrder {
        fact,
        issued_at,
        signed: kms_state::SignedOrder {
            order: vec![1],
            certificate: vec![2],
            signature: vec![3],
        },
    });
    let commands = [
        Command::RaiseLevel {
            to: Level::DEPLOYMENT_ORDERS,
        },
        Command::ApplyDeploymentOrders {
            orders: orders.into(),
            revoked: [(OperatorKey([6; 32]), issued_at)].into(),
        },
        Command::RecordProfile { text: "{}".into() },
    ];
    let text = stored_forms(&mut state, commands, b"tu");
    insta::assert_snapshot!(text.replace(&hex::encode(key.public().bytes()), "RECIPIENT"));
    let restored = earlier.with_changes(state.changes_since(&earlier)).unwrap();
    assert_eq!(
        (restored.trust_root(), restored.profile()),
        (Some(&root), Some("{}"))
    );
}

#[test]
fn seen_states_and_former_nodes_are_golden() {
    let mut state = every_table();
    stored_forms(
        &mut state,
        [Command::RaiseLevel {
            to: Level::ANCESTRY,
        }],
        b"",
    );
    let seen = kms_state::SeenState {
        incarnation: kms_types::Incarnation::from_random([1; 16]),
        log_index: 9,
        leaderships: vec![(2, kms_state::LeadershipId([3; 16]))],
        nodes: [kms_crypto::KeyPin::of(b"node")].into(),
        role: kms_state::SeenRole::Origin,
    };
    state.record_seen_state(&seen, &[4, 5]);
    state.replace_nodes(&[kms_crypto::KeyPin::of(b"node")].into(), &[].into());
    insta::assert_snapshot!(stored_forms(&mut state, [], b"wx"));

    let many = Vec::from_iter(0..100_000);
    state.record_seen_state(&seen, &many);
    let restored = State::restore(state.records()).unwrap();
    assert!(restored.seen_digests(&seen).iter().eq(&many));
}

#[test]
fn notices_are_golden_and_a_stale_removal_keeps_a_later_one() {
    let mut state = every_table();
    let exposed = |version| {
        vec![(
            "domain-key".to_owned(),
            kms_state::Notice::Exposed {
                version,
                fingerprint: vec![7],
            },
        )]
    };
    let change = |add, remove| Command::ChangeNotices { add, remove };
    let kept_out = vec![("incarnation".to_owned(), kms_state::Notice::KeptOut)];
    let commands = [
        Command::RaiseLevel { to: Level::NOTICES },
        change(exposed(2), Vec::new()),
        change(kept_out, exposed(1)),
    ];
    insta::assert_snapshot!(stored_forms(&mut state, commands, b"y"));
    assert_eq!(
        State::restore(state.records()).unwrap().notices().count(),
        2
    );
}

#[test]
fn removals_and_readmissions_are_golden_and_wait_for_their_level() {
    let mut state = every_table();
    let key = kms_crypto::KeyPin::of(b"node");
    let order = kms_state::SignedOrder {
        order: vec![1],
        certificate: vec![2],
        signature: vec![3],
    };
    let mut forms = String::new();
    for (index, to) in [(190, Level::SIGNED_BACKUPS), (191, Level::READMISSIONS)] {
        assert_eq!(stored_forms(&mut state, [], b"z"), "");
        let raise = Proposal {
            id: ProposalId::from_random([index; 16]),
            origin: Origin::Service { node: 1 },
            expect: None,
            command: Command::RaiseLevel { to },
        };
        state.apply(index.into(), &raise);
        state.replace_nodes(&[key].into(), &[].into());
        writeln!(
            forms,
            "{}",
            hex::encode(encode(&state.readmission_to_sign(key).unwrap()))
        )
        .unwrap();
    }
    let readmit = Command::ReadmitNode {
        key,
        order: order.clone(),
    };
    forms += &stored_forms(&mut state, [readmit], b"z");
    insta::assert_snapshot!(forms);
    let restored = State::restore(state.records()).unwrap();
    assert_eq!(restored.readmission_order(&key), Some(order));
}

#[test]
fn node_secrets_and_retired_secrets_are_golden() {
    let mut state = every_table();
    let commands = [
        Command::RaiseLevel {
            to: Level::RETIRED_SECRETS,
        },
        Command::RecordNodeSecrets {
            node: 2,
            digests: [[3; 32]].into(),
        },
    ];
    let secret = kms_crypto::sigv4::SigningSecret::whole("secret".to_owned().into());
    let fingerprint = kms_state::iam::SecretFingerprint::new(&secret, "us-east-1", 20_000);
    let record = hex::encode(encode(
        &state.identity().retiring("ROOT", fingerprint.unwrap()),
    ));
    insta::assert_snapshot!(stored_forms(&mut state, commands, b"n") + &record);
}

#[test]
fn signed_identities_and_takeovers_are_golden() {
    let mut state = every_table();
    let signing = kms_crypto::SigningKey::from_seed([1; 32].into());
    let mut proof = Box::new(kms_state::IdentityProof::unsigned(state.identity()));
    proof.sign(&state, &signing);
    let region: kms_types::Region = "eu-west-1".parse().unwrap();
    let known = kms_state::IdentityConfirmations {
        stored: [(state.incarnation().unwrap(), proof.position.clone())].into(),
        unreachable: [region.clone()].into(),
        below_level: [region.clone()].into(),
    };
    let takeover = kms_state::Takeover {
        from: region.clone(),
        epoch: kms_types::Epoch { counter: 2, region },
        is_returned: true,
    };
    let rows = hex::encode(encode(&((&proof, signing.verifying()), takeover)));
    let copy = Box::new(kms_state::IdentityCopy {
        position: proof.position.clone(),
        part: 0,
        parts: 1,
        records: Vec::new(),
    });
    let commands = [
        Command::RaiseLevel {
            to: Level::SIGNED_IDENTITIES,
        },
        Command::RecordIdentityConfirmations(Box::new(known)),
    ];
    // These need a signing home and a promotion, which the protocol's tests have.
    let unapplied = [
        Command::FollowSignedIdentity {
            entries: Vec::new(),
            proof: proof.clone(),
        },
        Command::ReplaceSignedIdentity { copy, proof },
        Command::ProposeTakeovers {
            records: Vec::new(),
        },
    ];
    let unapplied = unapplied
        .map(|command| hex::encode(encode(&command)) + "\n")
        .concat();
    insta::assert_snapshot!(stored_forms(&mut state, commands, b"c") + &unapplied + &rows);
}

#[test]
fn epoch_markers_and_the_parts_of_lost_changes_are_golden() {
    let mut state = every_table();
    let raise = Command::RaiseLevel {
        to: Level::LOST_PARTS,
    };
    stored_forms(&mut state, [raise], b"");
    let before = state.identity().clone();
    let deletion = IdentityChange {
        deletes: before.all().map(|stored| stored.record.key()).collect(),
        ..IdentityChange::default()
    };
    state.amend_identity(&deletion).unwrap();
    let noted = stored_forms(&mut state, [], b"e");

    let epoch = Epoch {
        counter: 9,
        region: region("eu-west-1"),
    };
    let marker = IdentityRecord::epoch_marker(&epoch, Timestamp::from_millis(5));
    let marker_text = hex::encode(encode(&marker));
    let sequence = state.identity().position().sequence;
    let mut records = Vec::from_iter(before.all().map(|stored| (**stored).clone()));
    records.push(Stored {
        changed: sequence,
        record: marker,
    });
    let position = Position {
        epoch: Some(epoch),
        sequence,
    };
    let mut follower = State::new();
    let mut bootstrap = bootstrap();
    if let Command::Bootstrap { identity_key, .. } = &mut bootstrap {
        *identity_key = None;
    }
    let copy = Command::ReplaceIdentity(Box::new(IdentityCopy {
        position,
        part: 0,
        parts: 1,
        records,
    }));
    stored_forms(&mut follower, [bootstrap, copy], b"");
    state.recover_identity(follower.identity());
    let accept = Command::AcceptIdentityLoss {
        records: [kms_state::IdentityKey::RecoveryKey].into(),
    };
    let lost = stored_forms(&mut state, [accept], b"ef");
    insta::assert_snapshot!(noted + &lost + &marker_text);
}

/// Applies commands, and returns their encodings and the rows of `tables`.
#[cfg(test)]
fn stored_forms(
    state: &mut State,
    commands: impl IntoIterator<Item = Command>,
    tables: &[u8],
) -> String {
    let mut text = String::new();
    for (index, command) in (200..).zip(commands) {
        writeln!(text, "{}", hex::encode(encode(&command))).unwrap();
        let proposal = Proposal {
            id: ProposalId::from_random([index; 16]),
            origin: Origin::Service { node: 1 },
            expect: None,
            command,
        };
        assert_eq!(state.apply(index.into(), &proposal), Outcome::Applied);
    }
    for (key, value) in state.records().filter(|(key, _)| tables.contains(&key[0])) {
        writeln!(text, "{} {}", hex::encode(key), hex::encode(value)).unwrap();
    }
    text
}

#[test]
fn thefts_and_acknowledgements_are_golden_and_wait_for_their_level() {
    use kms_state::{
        DeploymentFact, DeploymentOrder, Notice, RegionKeyNames, RobbedRegion, SignedOrder,
        StolenItem, TheftAcknowledgement, TheftId, TheftReport,
    };
    let mut state = every_table();
    let at = kms_types::Timestamp::from_millis(5);
    let region = state.region().unwrap().clone();
    let robbed = RobbedRegion {
        voter: state.directory().unwrap().voters[&region].clone(),
        keys: Some(RegionKeyNames {
            signing_key: kms_crypto::VerifyingKey([3; 32]),
            root_keys: [kms_crypto::RecipientId([4; 16])].into(),
            domain_version: Some(1),
        }),
    };
    let report = TheftReport {
        item: StolenItem::Node,
        at,
        regions: [(region, robbed)].into(),
        last_retirement: Some(at),
        is_rekeying: true,
        generation: 1,
    };
    let signed = SignedOrder {
        order: vec![1],
        certificate: vec![2],
        signature: vec![3],
    };
    let theft = TheftId::of(&signed);
    let facts = [
        DeploymentFact::Theft(Box::new(report)),
        DeploymentFact::Acknowledgement(TheftAcknowledgement {
            thefts: [theft].into(),
            names: vec!["old-data".into()],
        }),
    ];
    let orders = facts.map(|fact| DeploymentOrder {
        fact,
        issued_at: at,
        signed: signed.clone(),
    });
    let mut earlier = state.clone();
    stored_forms(
        &mut earlier,
        [Command::RaiseLevel { to: Level::NOTICES }],
        b"",
    );
    earlier.apply_deployment_orders(&orders, &[].into());
    assert_eq!(earlier.deployment_orders().count(), 0);

    let commands = [
        Command::RaiseLevel {
            to: Level::THEFT_ORDERS,
        },
        Command::ApplyDeploymentOrders {
            orders: orders.into(),
            revoked: [].into(),
        },
        Command::ChangeNotices {
            add: vec![
                Notice::sessions_ended(theft),
                ("former-member".into(), Notice::FormerMember),
            ],
            remove: Vec::new(),
        },
    ];
    insta::assert_snapshot!(stored_forms(&mut state, commands, b"ty"));
    let restored = State::restore(state.records()).unwrap();
    assert_eq!(restored.acknowledgements(theft).count(), 1);
    assert!(restored.stolen_keys(theft).is_some() && restored.has_ended_sessions(theft));
}

#[test]
fn alarms_setbacks_and_lost_revocations_are_golden_and_wait_for_their_level() {
    use kms_state::AlarmKind;
    const TABLES: &[u8] = b"abdghj";
    let raise = |number: usize| Command::RaiseAlarm {
        kind: AlarmKind::UnsafePromotion,
        subject: number.to_string(),
    };
    let run = |state: &mut State, to: Level| {
        let now = state.calendar_time();
        let commands = [
            Command::RaiseLevel { to },
            raise(0),
            Command::RecordPeerClock {
                region: region("eu-west-1"),
                ahead_ms: -90_000,
            },
            Command::Tick {
                now: now.plus_millis(90_000),
            },
            Command::Tick { now },
        ];
        let text = stored_forms(state, commands, b"");
        let mut records = Vec::from_iter(state.identity().all().map(|it| (**it).clone()));
        let deletion = IdentityChange {
            deletes: records.iter().map(|it| it.record.key()).collect(),
            ..IdentityChange::default()
        };
        state.amend_identity(&deletion).unwrap();
        let replaced = stored_forms(state, [], b"g");
        let epoch = Epoch {
            counter: 9,
            region: region("eu-west-1"),
        };
        let sequence = state.identity().position().sequence;
        records.push(Stored {
            changed: sequence,
            record: IdentityRecord::epoch_marker(&epoch, now),
        });
        let mut follower = State::new();
        let mut bootstrap = bootstrap();
        if let Command::Bootstrap { identity_key, .. } = &mut bootstrap {
            *identity_key = None;
        }
        let copy = Command::ReplaceIdentity(Box::new(IdentityCopy {
            position: Position {
                epoch: Some(epoch),
                sequence,
            },
            part: 0,
            parts: 1,
            records,
        }));
        stored_forms(&mut follower, [bootstrap, copy], b"");
        state.recover_identity(follower.identity());
        (text, replaced + &stored_forms(state, [], TABLES))
    };
    assert_eq!(run(&mut every_table(), Level::FLOOR).1, "");

    let mut state = every_table();
    let (commands, rows) = run(&mut state, Level::STORED_ALARMS);
    let seen = Vec::from_iter(state.stored_alarms().cloned());
    let from = region("eu-west-1");
    let unapplied = [
        Command::RepeatRevocations {
            from: from.clone(),
            changes: state.lost_changes_after(None).cloned().collect(),
        },
        Command::FinishRevocations { from },
        Command::AcknowledgeAlarms { seen: seen.clone() },
    ];
    let unapplied = unapplied.map(|command| hex::encode(encode(&command)) + "\n");
    insta::assert_snapshot!(commands + &unapplied.concat() + &rows);

    // An acknowledgement does not end an alarm that has grown since the operator saw it.
    let mut log = Log { state, index: 220 };
    (1..20).for_each(|number| log.run(raise(number)));
    log.run(Command::AcknowledgeAlarms { seen });
    let seen = Vec::from_iter(log.state.stored_alarms().cloned());
    assert!(matches!(&seen[..], [alarm] if alarm.has_more && alarm.subjects.len() == 8));
    log.run(Command::AcknowledgeAlarms { seen });
    assert_eq!(log.state.stored_alarms().count(), 0);
}
