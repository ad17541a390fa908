//! One hostile Region with all its keys, in every role, against Regions that keep the rules: K1 and
//! K2, each lie as a message that its key has really signed.

use kms_crypto::{Commitment, SigningKey, WrappedMaterial};
use kms_state::{
    Command, ControlRecord, CreateKey, Deletion, Directory, DirectoryChange, Endorsements,
    Evidence, NewMaterial, OperatorKey, Origin, PeerPositions, PromiseAnswer, Proposal,
    ProposedDirectory, RegionClock, RegionRole, Register, ReplicaSeed, Requested, SignedOrder,
    State, Voter, multi_region_key_id,
};
use kms_types::{
    DeploymentId, Epoch, Incarnation, KeyId, MaterialId, Principal, ProposalId, RecordVersion,
    Region, RequestId, Timestamp,
};
use std::{collections::BTreeMap, sync::Arc};
use zeroize::Zeroizing;

use super::{
    Admitted, Attachments, Notary, Unproven,
    endorse::{digest, endorse},
};
use crate::{EvictScope, Force, Message, Order, OrderAuthority, OrderedAction, PromoteScope};

const NOW: Timestamp = Timestamp::from_millis(1_770_000_000_000);

fn region(name: &str) -> Region {
    format!("test-{name}-1").parse().unwrap()
}

/// A key that `a` has made.
fn key_id() -> KeyId {
    multi_region_key_id(&region("a"), [7; 16])
}

fn signing(name: &str) -> SigningKey {
    SigningKey::from_seed(Zeroizing::new([name.as_bytes()[0]; 32]))
}

fn voter(name: &str) -> Voter {
    let role = match name {
        "w" => RegionRole::Witness,
        _ => RegionRole::Data,
    };
    Voter {
        incarnation: Incarnation::from_random([name.as_bytes()[0]; 16]),
        verifying_key: signing(name).verifying(),
        role,
    }
}

/// Orders are genuine if they say so: certificates are tested with kms-transport.
#[derive(Debug)]
struct Operators;

impl OrderAuthority for Operators {
    fn read(&self, signed: &SignedOrder, _: Option<&kms_state::TrustRoot>) -> Option<Order> {
        let is_genuine = signed.signature == b"operator";
        is_genuine.then(|| Order::decode(&signed.order))?
    }

    fn signer(&self, signed: &SignedOrder) -> Option<OperatorKey> {
        let key = signed.certificate.first()?;
        Some(OperatorKey([*key; 32]))
    }
}

/// One Region: its state, and what judges what it is told.
struct Site {
    name: &'static str,
    state: State,
    index: u64,
    notary: Notary,
}

impl Site {
    fn run(&mut self, command: Command) {
        self.index += 1;
        let mut id = [1; 16];
        id[8..].copy_from_slice(&self.index.to_be_bytes());
        let proposal = Proposal {
            id: ProposalId::from_random(id),
            origin: Origin::Service { node: 1 },
            expect: None,
            command,
        };
        let outcome = self.state.apply(self.index, &proposal);
        assert!(
            !matches!(outcome, kms_state::Outcome::Refused(_)),
            "{outcome:?}"
        );
    }

    /// As the driver does with a command that follows from messages.
    fn run_with_proofs(&mut self, command: Command) {
        let proofs = self.notary.proofs(&self.state, &command);
        self.run(Command::FromPeers {
            positions: PeerPositions::new(),
            proofs,
            command: Box::new(command),
        });
    }

    fn committed(&self) -> ControlRecord {
        let register = self.state.register(&key_id()).unwrap();
        (**register.committed.as_ref().unwrap()).clone()
    }

    fn attach(&mut self, message: &Message) -> Attachments {
        self.notary
            .attach(&self.state, &signing(self.name), message)
    }
}

/// `a` leads the key, `b` holds it, `c` holds other keys, `w` is a witness.
struct Deployment(BTreeMap<&'static str, Site>);

impl Deployment {
    fn new() -> Self {
        let names = ["a", "b", "w"];
        let voters = names.map(|name| (region(name), voter(name)));
        let directory = Directory::first(voters.into());
        let site = |name: &'static str| {
            let mut site = Site {
                name,
                state: State::new(),
                index: 0,
                notary: Notary::new(Arc::new(Operators)),
            };
            site.run(Command::Bootstrap {
                identity_key: None,
                deployment: DeploymentId::from_random([1; 16]),
                region: region(name),
                incarnation: voter(name).incarnation,
                directory: directory.clone(),
                domain_keys: Vec::new(),
                level: kms_state::Level::NEWEST,
                clock: RegionClock::Real,
            });
            site.run(Command::Tick { now: NOW });
            (name, site)
        };
        let mut this = Self(names.map(site).into());
        let create = CreateKey::symmetric("000000000000".parse().unwrap(), key_id(), material());
        this.site("a").run(Command::CreateKey(Box::new(create)));
        let first = this.site("a").committed();
        this.tell(
            "a",
            Message::Learn {
                records: vec![first.clone()],
            },
        );
        let joining = first.replicate(region("b"), seed()).unwrap();
        let joining = this.agree(joining);
        this.agree(joining.admit(&region("b")).unwrap());
        this
    }

    fn site(&mut self, name: &'static str) -> &mut Site {
        self.0.get_mut(name).unwrap()
    }

    fn names(&self) -> Vec<&'static str> {
        self.0.keys().copied().collect()
    }

    /// What a Region hears of a message that another one has really sent.
    fn hear(&mut self, from: &'static str, to: &'static str, message: &Message) -> Admitted {
        let attached = self.site(from).attach(message);
        self.say(from, to, message.clone(), attached)
    }

    fn say(
        &mut self,
        from: &'static str,
        to: &'static str,
        message: Message,
        attached: Attachments,
    ) -> Admitted {
        // As it travels.
        let attached = Attachments::decode(&attached.encode()).unwrap();
        let Site { state, notary, .. } = self.site(to);
        notary.admit(state, &region(from), message, attached)
    }

    /// Committed records that everybody learns from `from`.
    fn tell(&mut self, from: &'static str, message: Message) {
        for to in self.names() {
            if to == from {
                continue;
            }
            let heard = self.hear(from, to, &message);
            assert_eq!(heard.refused, []);
            let Some(Message::Learn { records }) = heard.message else {
                panic!("{to} heard nothing of {from}");
            };
            assert!(!records.is_empty(), "{to} does not believe {from}");
            self.site(to)
                .run_with_proofs(Command::CommitRecords { records });
        }
    }

    /// `a` changes its key as the rules say, and everybody learns it.
    fn agree(&mut self, next: ControlRecord) -> ControlRecord {
        let base = self.site("a").committed().version;
        self.site("a").run_with_proofs(Command::ProposeRecord {
            record: Box::new(next.clone()),
            base,
            material: None,
        });
        let records = vec![next.clone()];
        let heard = self.hear(
            "a",
            "w",
            &Message::Accept {
                records: records.clone(),
            },
        );
        assert_eq!(heard.refused, []);
        let command = Command::AcceptRecords {
            records: records.clone(),
        };
        self.site("w").run_with_proofs(command);
        let answer = kms_state::AcceptAnswer {
            key: next.key,
            version: next.version.clone(),
            accepted: true,
            promised: None,
        };
        let answers = vec![answer];
        let heard = self.hear("w", "a", &Message::Accepted { answers });
        assert_eq!(heard.refused, []);
        let command = Command::CommitRecords {
            records: records.clone(),
        };
        self.site("a").run_with_proofs(command);
        self.tell("a", Message::Learn { records });
        next
    }

    /// A lie under the liar's own signature, with whatever it can sign.
    fn lie(&mut self, liar: &'static str, to: &'static str, message: Message) -> Vec<Unproven> {
        let values: Vec<ControlRecord> = message.records().into_iter().cloned().collect();
        let mut attached = self.site(liar).attach(&message);
        for record in &values {
            let digest = digest(record);
            let own = endorse(&self.site(liar).state, &signing(liar), &digest).unwrap();
            let endorsements = Endorsements::from_iter([(region(liar), own)]);
            attached
                .evidence
                .retain(|evidence| evidence.digest != digest);
            attached.evidence.push(Evidence {
                digest,
                endorsements,
                order: None,
            });
        }
        attached.bases.extend(values);
        let heard = self.say(liar, to, message, attached);
        if let Some(message) = &heard.message {
            assert_eq!(
                message.records(),
                Vec::<&ControlRecord>::new(),
                "{to} believes {liar}: {message:?}"
            );
        }
        heard.refused
    }
}

fn material() -> NewMaterial {
    NewMaterial {
        id: MaterialId::from_bytes([1; 32]),
        commitment: Commitment([1; 32]),
        public_key: None,
        wrapped: WrappedMaterial {
            domain_version: 1,
            nonce: [1; 12],
            sealed: vec![1; 48],
        },
    }
}

fn seed() -> ReplicaSeed {
    ReplicaSeed {
        policy: "{}".into(),
        description: String::new(),
        tags: BTreeMap::new(),
        requested: Requested {
            principal: Principal::Root {
                account: "000000000000".parse().unwrap(),
            },
            request: RequestId::from_random([9; 16]),
        },
    }
}

fn epoch(counter: u64, name: &str) -> Epoch {
    let region = region(name);
    Epoch { counter, region }
}

/// The record as a Region would like it that leads the key in an epoch of its own.
fn taken_over(record: &ControlRecord, by: &str) -> ControlRecord {
    let version = RecordVersion {
        epoch: epoch(9, by),
        n: 1,
    };
    ControlRecord {
        version,
        primary: region(by),
        members: BTreeMap::from([(region(by), kms_state::Membership::Active)]),
        ..record.clone()
    }
}

fn tombstone(record: &ControlRecord, by: &str) -> ControlRecord {
    ControlRecord {
        members: BTreeMap::new(),
        phase: kms_state::Phase::Destroyed,
        deletion: Some(Deletion {
            delete_at: Timestamp::from_millis(1),
            window_days: 7,
        }),
        ..taken_over(record, by)
    }
}

fn order(name: &str, generation: u64, action: OrderedAction) -> SignedOrder {
    let order = Order {
        deployment: DeploymentId::from_random([1; 16]),
        region: region(name),
        generation,
        issued_at: NOW,
        action,
    };
    SignedOrder {
        order: order.encode(),
        certificate: Vec::new(),
        signature: b"operator".to_vec(),
    }
}

#[test]
fn k1_nobody_ends_or_takes_a_key_by_saying_so() {
    let mut world = Deployment::new();
    let record = world.site("a").committed();
    for (liar, to) in [("w", "a"), ("w", "b"), ("b", "a"), ("b", "w")] {
        for lie in [taken_over(&record, liar), tombstone(&record, liar)] {
            let records = vec![lie.clone()];
            let learn = Message::Learn {
                records: records.clone(),
            };
            let pulled = Message::Records {
                since: 0,
                cursor: 9,
                sequence: 9,
                records,
            };
            let register = Register {
                promised: Some(lie.version.epoch.clone()),
                accepted: Some(Arc::new(lie.clone())),
                committed: Some(Arc::new(lie)),
                ..Register::default()
            };
            let page = Message::SurveyPage {
                after: None,
                registers: vec![(key_id(), register)],
                last: true,
            };
            for message in [learn, pulled, page] {
                // A register may name what its own Region has proposed: that has no effect.
                if !matches!(message, Message::SurveyPage { .. }) {
                    world.lie(liar, to, message);
                }
            }
        }
    }
    assert_eq!(world.site("b").committed(), record);
}

#[test]
fn k2_only_who_is_named_or_ordered_to_leads_a_key() {
    let mut world = Deployment::new();
    let prepare = |by: &str| Message::Prepare {
        epochs: vec![(key_id(), epoch(5, by))],
    };
    let promised = |heard: Admitted| match heard.message {
        Some(Message::Prepare { epochs }) => epochs.len(),
        _ => 0,
    };
    // The primary takes its key back; a replica and a witness do not take it.
    assert_eq!(promised(world.hear("a", "w", &prepare("a"))), 1);
    assert_eq!(promised(world.hear("b", "w", &prepare("b"))), 0);
    assert_eq!(promised(world.hear("w", "b", &prepare("w"))), 0);
    // With an operator's command it does, and shows it to the others.
    let action = OrderedAction::Promote {
        scope: PromoteScope::AllOf(region("a")),
        force: Force::Safe,
    };
    let signed = order("b", 1, action.clone());
    let Site { state, notary, .. } = world.site("b");
    notary.take_order(state, &signed, &action).unwrap();
    assert_eq!(promised(world.hear("b", "w", &prepare("b"))), 1);
    // Another Region cannot use it, and nobody leaves the others without a higher number.
    let mut attached = Attachments::default();
    attached.orders.push(signed);
    let stolen = world.say("w", "a", prepare("w"), attached.clone());
    assert_eq!(promised(stolen), 0);
    let last = Message::Prepare {
        epochs: vec![(key_id(), epoch(u64::MAX, "b"))],
    };
    assert_eq!(promised(world.say("b", "w", last, attached)), 0);
}

/// What `b` proposes as the key's primary, with operators' commands beside it.
fn proposed_by_b(
    world: &mut Deployment,
    record: &ControlRecord,
    orders: &[SignedOrder],
) -> Admitted {
    let digest = digest(record);
    let own = endorse(&world.site("b").state, &signing("b"), &digest).unwrap();
    let attached = Attachments {
        evidence: vec![Evidence {
            digest,
            endorsements: Endorsements::from_iter([(region("b"), own)]),
            order: None,
        }],
        orders: orders.to_vec(),
        ..Attachments::default()
    };
    let records = vec![record.clone()];
    world.say("b", "w", Message::Accept { records }, attached)
}

#[test]
fn a_revoked_operator_commands_nothing_from_then_on() {
    let mut world = Deployment::new();
    let action = OrderedAction::Promote {
        scope: PromoteScope::AllOf(region("a")),
        force: Force::Safe,
    };
    let signed = |at: Timestamp| {
        let signed = order("b", 1, action.clone());
        let order = Order {
            issued_at: at,
            ..Order::decode(&signed.order).unwrap()
        };
        SignedOrder {
            order: order.encode(),
            certificate: vec![7],
            ..signed
        }
    };
    let site = world.site("b");
    let now = site.state.outside_time();
    site.notary
        .take_order(&site.state, &signed(now), &action)
        .unwrap();
    site.run(Command::RevokeOperator {
        key: OperatorKey([7; 32]),
    });
    let refused = site.notary.take_order(&site.state, &signed(now), &action);
    assert_eq!(refused, Err(super::OrderError::Unsigned));
    // Another Region may hear only now what was commanded before.
    let before = Timestamp::from_millis(now.as_millis() - 1);
    site.notary
        .take_order(&site.state, &signed(before), &action)
        .unwrap();
}

fn promotion_of_b(scope: PromoteScope, force: Force) -> SignedOrder {
    order("b", 1, OrderedAction::Promote { scope, force })
}

/// The record with `b` as its primary and everybody still a member.
fn promoted(record: &ControlRecord) -> ControlRecord {
    ControlRecord {
        members: record.members.clone(),
        ..taken_over(record, "b")
    }
}

#[test]
fn k2_an_order_opens_no_epoch_after_a_day() {
    let mut world = Deployment::new();
    let next = promoted(&world.site("a").committed());
    let orders = [promotion_of_b(
        PromoteScope::AllOf(region("a")),
        Force::Safe,
    )];
    assert_eq!(proposed_by_b(&mut world, &next, &orders).refused, []);
    let late = NOW.plus_millis(25 * 3_600_000);
    world.site("w").run(Command::Tick { now: late });
    let refused = proposed_by_b(&mut world, &next, &orders).refused;
    assert!(
        matches!(&refused[..], [Unproven::Change { why, .. }] if why.contains("authorized")),
        "{refused:?}"
    );
}

#[test]
fn k1_a_forced_promotion_is_of_the_lost_regions_keys_only() {
    let mut world = Deployment::new();
    let record = world.site("a").committed();
    let forced = ControlRecord {
        unsafe_promotions: record.unsafe_promotions + 1,
        ..promoted(&record)
    };
    let one = PromoteScope::Key(key_id());
    let lead = promotion_of_b(one.clone(), Force::Safe);
    let of_another = promotion_of_b(PromoteScope::AllOf(region("w")), Force::Unsafe);
    let refused = proposed_by_b(&mut world, &forced, &[lead.clone(), of_another]).refused;
    assert!(
        matches!(&refused[..], [Unproven::Change { why, .. }] if why.contains("majority")),
        "{refused:?}"
    );
    let of_this = promotion_of_b(one, Force::Unsafe);
    let heard = proposed_by_b(&mut world, &forced, &[lead, of_this]);
    assert_eq!(heard.refused, []);
}

/// Whoever may lead a key, and may drop its members, still cannot delete it for them: a deleted key
/// was in one Region in the end.
#[test]
fn k1_no_order_lets_a_region_delete_what_others_held() {
    let mut world = Deployment::new();
    let record = world.site("a").committed();
    let evict = OrderedAction::Evict {
        region: region("a"),
        scope: EvictScope::All,
    };
    let lead = promotion_of_b(PromoteScope::AllOf(region("a")), Force::Safe);
    let orders = [lead, order("b", 1, evict)];
    let refused = proposed_by_b(&mut world, &tombstone(&record, "b"), &orders).refused;
    assert!(
        matches!(&refused[..], [Unproven::Change { why, .. }] if why.contains("deletes")),
        "{refused:?}"
    );
}

#[test]
fn k1_an_order_is_kept_only_if_it_is_one() {
    let mut world = Deployment::new();
    let next = promoted(&world.site("a").committed());
    let digest = digest(&next);
    let genuine = promotion_of_b(PromoteScope::Key(key_id()), Force::Safe);
    let forged = SignedOrder {
        signature: b"somebody".to_vec(),
        ..genuine.clone()
    };
    let another = multi_region_key_id(&region("a"), [5; 16]);
    let of_another = promotion_of_b(PromoteScope::Key(another), Force::Safe);
    let own = endorse(&world.site("b").state, &signing("b"), &digest).unwrap();
    for brought in [&forged, &of_another, &genuine, &forged, &of_another] {
        let mut attached = Attachments::default();
        attached.evidence.push(Evidence {
            digest,
            endorsements: Endorsements::from_iter([(region("b"), own.clone())]),
            order: Some(brought.clone().into()),
        });
        let records = vec![next.clone()];
        world.say("b", "w", Message::Learn { records }, attached);
        let Site { state, notary, .. } = world.site("w");
        let kept = notary.known_evidence(state, &next, &digest).order;
        assert!(
            kept.is_none_or(|kept| *kept == genuine),
            "kept a useless one"
        );
    }
    let Site { state, notary, .. } = world.site("w");
    let kept = notary.known_evidence(state, &next, &digest).order;
    assert_eq!(kept, Some(genuine.into()));
}

#[test]
fn only_the_command_of_a_safe_promotion_stays_behind_once_it_is_committed() {
    let orders = |attached: Attachments| attached.evidence.iter().flat_map(|e| &e.order).count();
    for (force, travels_on) in [(Force::Safe, 0), (Force::Unsafe, 1)] {
        let mut world = Deployment::new();
        let next = promoted(&world.site("a").committed());
        let records = vec![next.clone()];
        let accept = Message::Accept {
            records: records.clone(),
        };
        let mut attached = world.site("b").attach(&accept);
        let order = promotion_of_b(PromoteScope::Key(key_id()), force);
        let digest = digest(&next);
        let of_next = attached.evidence.iter_mut().find(|e| e.digest == digest);
        of_next.unwrap().order = Some(order.into());
        assert_eq!(world.say("b", "w", accept, attached).refused, []);

        let witness = world.site("w");
        let learn = Message::Learn {
            records: records.clone(),
        };
        witness.run_with_proofs(Command::AcceptRecords {
            records: records.clone(),
        });
        assert_eq!(orders(witness.attach(&learn)), 1, "not yet committed");
        witness.run_with_proofs(Command::CommitRecords { records });
        assert_eq!(orders(witness.attach(&learn)), travels_on);
        let heard = world.hear("w", "a", &learn);
        assert_eq!(heard.message, Some(learn));
    }
}

#[test]
fn k2_a_primary_takes_the_key_from_no_region_that_holds_it() {
    let mut world = Deployment::new();
    let record = world.site("a").committed();
    let without_b = record.remove(&region("b")).unwrap();
    let accept = Message::Accept {
        records: vec![without_b.clone()],
    };
    let refused = world.lie("a", "w", accept.clone());
    assert!(
        matches!(refused.last(), Some(Unproven::Change { .. })),
        "{refused:?}"
    );
    world.lie("a", "b", accept.clone());
    // Nor has it to join again.
    let mut joins_again = without_b.replicate(region("b"), seed()).unwrap();
    joins_again.version = without_b.version.clone();
    let refused = world.lie(
        "a",
        "w",
        Message::Accept {
            records: vec![joins_again],
        },
    );
    assert!(
        matches!(refused.last(), Some(Unproven::Change { .. })),
        "{refused:?}"
    );
    // Nor does it let in a Region that is to hold no keys.
    let with_w = record.replicate(region("w"), seed()).unwrap();
    world.lie(
        "a",
        "b",
        Message::Accept {
            records: vec![with_w],
        },
    );
    // An operator may want it.
    let action = OrderedAction::Evict {
        region: region("b"),
        scope: EvictScope::Key(key_id()),
    };
    let signed = order("a", 1, action.clone());
    let Site { state, notary, .. } = world.site("a");
    notary.take_order(state, &signed, &action).unwrap();
    let without_b = world.agree(without_b);
    assert!(
        world
            .site("b")
            .state
            .key(&key_id())
            .unwrap()
            .held
            .is_empty()
    );
    // While it joins, only the Region itself knows what it holds.
    let joining = world.agree(without_b.replicate(region("b"), seed()).unwrap());
    let accept = Message::Accept {
        records: vec![joining.remove(&region("b")).unwrap()],
    };
    let refused = world.lie("a", "b", accept);
    assert!(
        matches!(refused.last(), Some(Unproven::Change { .. })),
        "{refused:?}"
    );
}

/// The record in between may say who holds the key.
#[test]
fn k2_a_primary_leaves_out_no_record() {
    let mut world = Deployment::new();
    let record = world.site("a").committed();
    let next = record.set_automatic_rotation(None).unwrap();
    let after_next = next.set_automatic_rotation(None).unwrap();
    let accept = |record: &ControlRecord| Message::Accept {
        records: vec![record.clone()],
    };
    let refused = world.lie("a", "w", accept(&after_next));
    assert!(
        matches!(refused.last(), Some(Unproven::Change { .. })),
        "{refused:?}"
    );
    world.agree(next);
    assert_eq!(world.hear("a", "w", &accept(&after_next)).refused, []);
}

#[test]
fn k1_a_voter_names_only_what_was_proposed() {
    let mut world = Deployment::new();
    let record = world.site("a").committed();
    // What the primary never wrote, as if it had.
    let lie = ControlRecord {
        version: record.version.next(),
        members: BTreeMap::from([(region("a"), kms_state::Membership::Active)]),
        ..record.clone()
    };
    let promise = |accepted: &ControlRecord| Message::Promise {
        answers: vec![PromiseAnswer {
            key: key_id(),
            epoch: epoch(5, "b"),
            promised: true,
            highest: None,
            accepted: Some(Arc::new(accepted.clone())),
            committed: None,
        }],
    };
    let refused = world.lie("w", "b", promise(&lie));
    assert!(
        matches!(refused[..], [Unproven::Accepted { .. }]),
        "{refused:?}"
    );
    // The record that it has accepted is believed, although `b` has not heard of it.
    let next = record.set_automatic_rotation(None).unwrap();
    let base = record.version;
    world.site("a").run(Command::ProposeRecord {
        record: Box::new(next.clone()),
        base,
        material: None,
    });
    let records = vec![next.clone()];
    let heard = world.hear(
        "a",
        "w",
        &Message::Accept {
            records: records.clone(),
        },
    );
    assert_eq!(heard.refused, []);
    world
        .site("w")
        .run_with_proofs(Command::AcceptRecords { records });
    let heard = world.hear("w", "b", &promise(&next));
    assert_eq!(heard.refused, []);
    assert_eq!(records_of(&heard), 1);
}

fn records_of(heard: &Admitted) -> usize {
    heard
        .message
        .as_ref()
        .map_or(0, |message| message.records().len())
}

#[test]
fn k1_a_new_key_counts_by_the_word_of_its_maker_only() {
    let mut world = Deployment::new();
    let first = |made_by: &str, claimed_by: &str| {
        let key = multi_region_key_id(&region(made_by), [9; 16]);
        let create = CreateKey::symmetric("000000000000".parse().unwrap(), key, material());
        let mut site = Deployment::new()
            .0
            .remove(if claimed_by == "b" { "b" } else { "a" });
        let site = site.as_mut().unwrap();
        site.run(Command::CreateKey(Box::new(create)));
        let register = site.state.register(&key).unwrap();
        (**register.committed.as_ref().unwrap()).clone()
    };
    let say = |world: &mut Deployment, record: ControlRecord, by: &'static str| {
        let digest = digest(&record);
        let own = endorse(&world.site(by).state, &signing(by), &digest).unwrap();
        let mut attached = Attachments::default();
        attached.evidence.push(Evidence {
            digest,
            endorsements: Endorsements::from_iter([(region(by), own)]),
            order: None,
        });
        let records = vec![record];
        records_of(&world.say(by, "w", Message::Learn { records }, attached))
    };
    assert_eq!(say(&mut world, first("a", "a"), "a"), 1);
    assert_eq!(say(&mut world, first("b", "b"), "b"), 1);
    assert_eq!(say(&mut world, first("a", "b"), "b"), 0, "`a` has made it");
}

#[test]
fn k1_the_voters_change_by_an_operator_and_both_majorities() {
    let mut world = Deployment::new();
    let present = world.site("a").state.directory().unwrap().clone();
    let change = DirectoryChange::Remove {
        region: region("a"),
    };
    let next = present.after(&change).unwrap();
    let proposed = |by: &str| Message::DirectoryAccept {
        proposed: Box::new(ProposedDirectory {
            ballot: epoch(1, by),
            directory: next.clone(),
        }),
    };
    let learn = Message::DirectoryLearn {
        directory: Box::new(next.clone()),
    };
    // Without an operator nobody removes anybody, whoever says that it has happened.
    for liar in ["w", "b"] {
        let to = if liar == "w" { "b" } else { "w" };
        assert!(world.hear(liar, to, &proposed(liar)).message.is_none());
        assert!(world.hear(liar, "a", &learn).message.is_none());
        let prepare = Message::DirectoryPrepare {
            generation: 2,
            ballot: epoch(1, liar),
        };
        assert!(world.hear(liar, to, &prepare).message.is_none());
    }
    // With one, `b` and `w` agree, and `a` believes either of them.
    let force = Force::Safe;
    let losses = crate::Losses::Refused;
    let action = OrderedAction::ChangeDirectory {
        change,
        force,
        losses,
    };
    let signed = order("b", 1, action.clone());
    let Site { state, notary, .. } = world.site("b");
    notary.take_order(state, &signed, &action).unwrap();
    let accept = Command::AcceptDirectory(Box::new(ProposedDirectory {
        ballot: epoch(1, "b"),
        directory: next.clone(),
    }));
    world.site("b").run_with_proofs(accept.clone());
    assert!(world.hear("b", "w", &proposed("b")).message.is_some());
    world.site("w").run_with_proofs(accept);
    let answer = kms_state::DirectoryAnswer {
        generation: 2,
        ballot: epoch(1, "b"),
        granted: true,
        promised: None,
        accepted: None,
        proposers: Default::default(),
        hold: None,
    };
    let accepted = Message::DirectoryAccepted {
        answer: Box::new(answer),
    };
    assert!(world.hear("w", "b", &accepted).message.is_some());
    let commit = Command::CommitDirectory(Box::new(next));
    world.site("b").run_with_proofs(commit.clone());
    assert!(world.hear("b", "w", &learn).message.is_some());
    world.site("w").run_with_proofs(commit);
    for from in ["b", "w"] {
        assert!(world.hear(from, "a", &learn).message.is_some(), "{from}");
    }
}
