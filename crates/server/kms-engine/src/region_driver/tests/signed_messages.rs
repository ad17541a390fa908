//! Rule 13, invariant A5, and failure cases 17 and 24 as far as signed messages go.

use kms_crypto::SigningKey;
use kms_region::{Attachments, Message, SenderRefused};
use kms_state::{
    Command, DirectoryChange, LeadershipId, PeerPosition, Proof, RegionPosition, SignedPosition,
};
use kms_types::{DeploymentId, Incarnation, Region};

use super::{
    super::{
        replay::Leadership,
        signed_message::{Counters, Read, ReadError, Reader, View, Writer},
    },
    deployment::{Deployment, Log, fresh_signing_key, random, region},
};
use crate::entropy::OsEntropy;

const LEADERSHIP: LeadershipId = LeadershipId([7; 16]);

/// The Region's view, its leader leading.
fn view(world: &Deployment, name: &str) -> View {
    let log = &world.site(name).log;
    if log.state().leadership().is_none() {
        log.run(Command::BeginLeadership {
            leadership: LEADERSHIP,
        });
    }
    log.view()
}

/// The same with another identity of the Region, as a restored or foreign one would have.
fn altered(
    View { state, .. }: &View,
    deployment: Option<DeploymentId>,
    incarnation: Option<Incarnation>,
    generation: Option<u64>,
) -> View {
    let mut directory = state.directory().unwrap().clone();
    directory.generation = generation.unwrap_or(directory.generation);
    let log = Log::new();
    log.run(Command::Bootstrap {
        identity_key: None,
        deployment: deployment.unwrap_or(state.deployment().unwrap()),
        region: state.region().unwrap().clone(),
        incarnation: incarnation.unwrap_or(state.incarnation().unwrap()),
        directory,
        domain_keys: Vec::new(),
        level: kms_state::Level::NEWEST,
        clock: kms_state::RegionClock::Real,
    });
    log.run(Command::BeginLeadership {
        leadership: LEADERSHIP,
    });
    log.view()
}

fn write(view: &View, signing: &SigningKey, to: &Region, counters: &Counters) -> Vec<u8> {
    Sender {
        signing,
        leadership: 1,
        id: LEADERSHIP,
        counters,
    }
    .write(view, to, None)
    .unwrap()
}

/// One leader.
struct Sender<'a> {
    signing: &'a SigningKey,
    leadership: u64,
    id: LeadershipId,
    counters: &'a Counters,
}

impl Sender<'_> {
    fn write(&self, view: &View, to: &Region, confirms: Option<RegionPosition>) -> Option<Vec<u8>> {
        let leadership = Leadership {
            term: 7,
            node: 1,
            index: self.leadership,
        };
        let writer = Writer {
            signing: self.signing,
            leadership,
            id: self.id,
            counters: self.counters,
        };
        let nothing = Attachments::default();
        let message = Message::Hint { sequence: 3 };
        writer.write(view, to, &message, &nothing, confirms)
    }
}

#[test]
fn rule_13_a_message_proves_its_sender_and_is_taken_once() {
    let world = Deployment::new(&["a", "b", "w"]);
    let a = view(&world, "a");
    let b = view(&world, "b");
    let signed = write(
        &a,
        &world.site("a").signing.newest(),
        &region("b"),
        &Counters::default(),
    );
    let mut reader = Reader::default();
    let Read {
        from,
        message,
        position,
        ..
    } = reader.read(&b, &signed).unwrap();
    assert_eq!(
        (from, message),
        (region("a"), Message::Hint { sequence: 3 })
    );
    assert_eq!(
        position.position.position,
        RegionPosition {
            leadership: LEADERSHIP,
            index: a.index
        }
    );
    assert!(matches!(
        reader.read(&b, &signed),
        Err(ReadError::Replayed(_))
    ));
    let at_w = reader.read(&view(&world, "w"), &signed);
    assert!(matches!(at_w, Err(ReadError::WrongReceiver(to)) if to == region("b")));
}

#[test]
fn rule_13_other_identities_are_refused() {
    let world = Deployment::new(&["a", "b", "w"]);
    let a = view(&world, "a");
    let b = view(&world, "b");
    let signing = &world.site("a").signing.newest();
    let counters = Counters::default();
    let read = |state: &View, signing: &SigningKey| {
        Reader::default()
            .read(&b, &write(state, signing, &region("b"), &counters))
            .map(|_| ())
    };
    assert!(read(&a, signing).is_ok());
    let stranger = SigningKey::generate(&mut OsEntropy);
    assert!(matches!(read(&a, &stranger), Err(ReadError::Forged(_))));
    assert!(
        matches!(
            read(&b, &world.site("b").signing.newest()),
            Err(ReadError::UnknownSender(_))
        ),
        "not from itself"
    );
    let elsewhere = altered(&a, Some(DeploymentId::from_random(random())), None, None);
    assert!(matches!(
        read(&elsewhere, signing),
        Err(ReadError::WrongDeployment(_))
    ));
    let restored = altered(&a, None, Some(Incarnation::from_random(random())), None);
    assert!(
        matches!(
            read(&restored, signing),
            Err(ReadError::SenderRefused(
                SenderRefused::WrongIncarnation { .. }
            ))
        ),
        "failure case 17"
    );
    let other = altered(&a, None, None, Some(2));
    let wrong = read(&other, signing);
    assert!(
        matches!(
            wrong,
            Err(ReadError::SenderRefused(SenderRefused::WrongGeneration {
                theirs: 2,
                ours: 1,
                ..
            }))
        ),
        "failure case 24"
    );
}

#[test]
fn rule_13_no_flipped_bit_is_taken() {
    let world = Deployment::new(&["a", "b"]);
    let a = view(&world, "a");
    let b = view(&world, "b");
    let signed = write(
        &a,
        &world.site("a").signing.newest(),
        &region("b"),
        &Counters::default(),
    );
    for bit in (0..signed.len() * 8).step_by(3) {
        let mut changed = signed.clone();
        changed[bit / 8] ^= 1 << (bit % 8);
        assert!(Reader::default().read(&b, &changed).is_err(), "bit {bit}");
    }
    for length in 0..signed.len() {
        assert!(
            Reader::default().read(&b, &signed[..length]).is_err(),
            "length {length}"
        );
    }
}

#[test]
fn case_17_a_removed_incarnation_is_recognised_and_refused() {
    let world = Deployment::new(&["a", "b", "w"]);
    let a = view(&world, "a");
    let b = view(&world, "b");
    let signed = write(
        &a,
        &world.site("a").signing.newest(),
        &region("b"),
        &Counters::default(),
    );
    let removed = DirectoryChange::Remove {
        region: region("a"),
    };
    let without = b.state.directory().unwrap().after(&removed).unwrap();
    world
        .site("b")
        .log
        .run(Command::CommitDirectory(Box::new(without)));
    let refused = Reader::default().read(&world.site("b").log.view(), &signed);
    assert!(
        matches!(refused, Err(ReadError::SenderRefused(SenderRefused::Removed { region: from, .. })) if from == region("a"))
    );
}

#[test]
fn messages_to_and_from_an_isolated_region_are_not_read() {
    let world = Deployment::new(&["a", "b", "w"]);
    let a = view(&world, "a");
    let signing = &world.site("a").signing.newest();
    let counters = Counters::default();
    for (isolated, accepted) in [("a", false), ("w", true), ("b", false)] {
        let set = |isolated_now| Command::SetIsolation {
            region: region(isolated),
            isolated: isolated_now,
        };
        world.site("b").log.run(set(true));
        let signed = write(&a, signing, &region("b"), &counters);
        let read = Reader::default().read(&world.site("b").log.view(), &signed);
        assert_eq!(read.is_ok(), accepted, "{isolated}");
        world.site("b").log.run(set(false));
    }
}

#[test]
fn a5_a_new_leader_is_accepted_once_it_shows_the_position_that_is_remembered() {
    let world = Deployment::new(&["a", "b", "w"]);
    let a = view(&world, "a");
    let log = &world.site("b").log;
    let signing = &world.site("a").signing.newest();
    let counters = Counters::default();
    let first = Sender {
        signing,
        leadership: 1,
        id: LEADERSHIP,
        counters: &counters,
    };
    let mut reader = Reader::default();
    let known = reader
        .read(&log.view(), &first.write(&a, &region("b"), None).unwrap())
        .unwrap()
        .position;
    let position = known.position.position;
    let positions = [(region("a"), known.position)].into();
    log.run(Command::WithPeerPositions {
        positions,
        command: Box::new(Command::Tick {
            now: Default::default(),
        }),
    });
    // The next leader of a.
    let id = LeadershipId([8; 16]);
    world
        .site("a")
        .log
        .run(Command::BeginLeadership { leadership: id });
    let a = world.site("a").log.view();
    assert!(
        first.write(&a, &region("b"), None).is_none(),
        "its predecessor falls silent"
    );
    let next = Sender {
        signing,
        leadership: 2,
        id,
        counters: &counters,
    };
    let mut read = |confirms| {
        reader.read(
            &log.view(),
            &next.write(&a, &region("b"), confirms).unwrap(),
        )
    };
    assert!(matches!(read(None), Err(ReadError::Unconfirmed(_))));
    let other = RegionPosition {
        index: position.index - 1,
        ..position
    };
    assert!(matches!(read(Some(other)), Err(ReadError::Unconfirmed(_))));
    assert!(read(Some(position)).is_ok());
    assert!(read(None).is_ok(), "shown once for its whole leadership");
}

#[test]
fn a5_a_region_that_was_set_back_is_told_so_by_whoever_remembers_more() {
    let world = Deployment::new(&["a", "b", "w"]);
    let log_a = &world.site("a").log;
    let log_b = &world.site("b").log;
    let before = view(&world, "a").state.clone();
    log_a.run(Command::Tick {
        now: kms_types::Timestamp::from_millis(5_000_000),
    });
    log_b.run(Command::BeginLeadership {
        leadership: LEADERSHIP,
    });
    let spoken = write(
        &log_a.view(),
        &world.site("a").signing.newest(),
        &region("b"),
        &Counters::default(),
    );
    let heard = Reader::default().read(&log_b.view(), &spoken).unwrap();
    let told = heard.position.position.position;
    let remember = |signed: SignedPosition| Command::FromPeers {
        positions: [(region("a"), signed.position)].into(),
        proofs: vec![Proof::Position {
            region: region("a"),
            signed,
        }],
        command: Box::new(Command::Tick {
            now: Default::default(),
        }),
    };
    log_b.run(remember(heard.position.clone()));
    let signed = write(
        &log_b.view(),
        &world.site("b").signing.newest(),
        &region("a"),
        &Counters::default(),
    );
    let mut reader = Reader::default();
    assert!(reader.read(&log_a.view(), &signed).is_ok());
    assert_eq!(reader.remembered(&region("b")), Some(told));
    // a goes back, and on under another leader, further than it was.
    let rebuilt = Log::from(before, told.index - 1);
    for n in 20..30 {
        rebuilt.run(Command::BeginLeadership {
            leadership: LeadershipId([n; 16]),
        });
    }
    assert!(rebuilt.view().index > told.index);
    let refused = Reader::default().read(&rebuilt.view(), &signed);
    assert!(
        matches!(refused, Err(ReadError::RolledBack { peer, memory }) if peer == region("b") && memory == told)
    );
    // Nobody talks a Region into that: it has signed every position that it was ever at.
    let invented = SignedPosition {
        position: PeerPosition {
            position: RegionPosition {
                leadership: LeadershipId([66; 16]),
                index: 5,
            },
            ..heard.position.position
        },
        ..heard.position
    };
    log_b.run(remember(invented));
    let lie = write(
        &log_b.view(),
        &world.site("b").signing.newest(),
        &region("a"),
        &Counters::default(),
    );
    let refused = Reader::default().read(&log_a.view(), &lie);
    assert!(matches!(refused, Err(ReadError::Invented(peer)) if peer == region("b")));
    let note = || Command::NoteRollback {
        peer: region("b"),
        memory: told,
    };
    log_a.run(note());
    rebuilt.run(note());
    assert!(rebuilt.state().is_excluded() && !log_a.state().is_excluded());
}

#[test]
fn k1_a_replaced_key_brings_an_answer_about_the_directory_and_nothing_else() {
    let world = Deployment::new(&["a", "b", "w"]);
    let a = view(&world, "a");
    let b = view(&world, "b");
    let stolen = world.site("a").signing.newest();
    let next = fresh_signing_key();
    let change = DirectoryChange::Rekey {
        region: region("a"),
        verifying_key: next.verifying(),
    };
    let rekeyed = b.state.directory().unwrap().after(&change).unwrap();
    let log = &world.site("b").log;
    log.run(Command::CommitDirectory(Box::new(rekeyed.clone())));
    let b = View {
        state: log.state(),
        ..b
    };
    let counters = Counters::default();
    let read = |from: &View, signing: &SigningKey| {
        let signed = write(from, signing, &region("b"), &counters);
        Reader::default().read(&b, &signed).map(|read| read.from)
    };
    // The Region itself, or the thief: both say not to know of the change.
    let refused = read(&a, &stolen);
    assert!(matches!(
        refused,
        Err(ReadError::SenderRefused(SenderRefused::WrongGeneration {
            theirs: 1,
            ours: 2,
            ..
        }))
    ));
    world
        .site("a")
        .log
        .run(Command::CommitDirectory(Box::new(rekeyed)));
    let after = view(&world, "a");
    assert!(matches!(read(&after, &stolen), Err(ReadError::Forged(_))));
    assert_eq!(read(&after, &next).unwrap(), region("a"));
}
