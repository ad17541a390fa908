//! What Regions send to each other: the messages, and the signed bytes that carry them. A message
//! that is not signed by a Region of the deployment is refused; one that is arrives as it was
//! written, or not at all (rule 13).
//!
//! An input is a message; a signed one is also made of it, and changed as its first three bytes
//! say.

use kms_crypto::{Signature, SigningKey};
use kms_engine::region_driver::fuzzing::{read, write};
use kms_region::Message;
use kms_state::{
    Command, Directory, LeadershipId, Origin, Proposal, RegionClock, RegionRole, State, Voter,
    decode, encode,
};
use kms_types::{DeploymentId, Epoch, Incarnation, KeyId, KeyIdKind, ProposalId, Region};
use std::{collections::BTreeMap, sync::LazyLock};
use zeroize::Zeroizing;

use super::{Target, change};

pub(crate) const TARGET: Target = Target {
    name: "region_message",
    run,
    seeds,
};

/// What the signatures of this link are made for.
const CONTEXT: &str = "meridian/v1/region-link";

/// Two Regions that know each other.
struct Pair {
    sender: State,
    receiver: State,
    signing: SigningKey,
}

static PAIR: LazyLock<Pair> = LazyLock::new(|| Pair {
    sender: region(1),
    receiver: region(2),
    signing: signing_key(1),
});

fn name(number: u8) -> Region {
    format!("test-region-{number}").parse().expect("a Region")
}

fn signing_key(number: u8) -> SigningKey {
    SigningKey::from_seed(Zeroizing::new([number; 32]))
}

fn region(number: u8) -> State {
    let voter = |number: u8| Voter {
        incarnation: Incarnation::from_random([number; 16]),
        verifying_key: signing_key(number).verifying(),
        role: RegionRole::Data,
    };
    let mut state = State::new();
    let commands = [
        Command::Bootstrap {
            identity_key: None,
            deployment: DeploymentId::from_random([9; 16]),
            region: name(number),
            incarnation: voter(number).incarnation,
            directory: Directory {
                generation: 1,
                voters: BTreeMap::from([1, 2].map(|number| (name(number), voter(number)))),
                ..Directory::default()
            },
            domain_keys: Vec::new(),
            level: kms_state::Level::NEWEST,
            clock: RegionClock::Real,
        },
        Command::BeginLeadership {
            leadership: LeadershipId([number; 16]),
        },
    ];
    for (index, command) in (1..).zip(commands) {
        let proposal = Proposal {
            id: ProposalId::from_random([index; 16]),
            origin: Origin::Service { node: 1 },
            expect: None,
            command,
        };
        state.apply(u64::from(index), &proposal);
    }
    state
}

fn run(input: &[u8]) {
    let pair = &*PAIR;
    assert_eq!(
        read(&pair.receiver, input),
        None,
        "rule 13: nobody signed this"
    );
    // A hostile Region signs what it likes.
    let signature = pair.signing.sign(CONTEXT, input);
    read(&pair.receiver, &encode(&(input, signature)));
    let Ok(message) = Message::decode(input) else {
        return;
    };
    assert_eq!(
        Message::decode(&message.encode()).ok().as_ref(),
        Some(&message)
    );
    let Some(mut sent) = write(&pair.sender, &pair.signing, &name(2), &message) else {
        return;
    };
    if let Some(received) = read(&pair.receiver, &sent) {
        assert_eq!(received, message);
    }
    let Some(([high, low, by], _)) = input.split_first_chunk() else {
        return;
    };
    let (mut body, _): (Vec<u8>, Signature) = decode(&sent).expect("it was just written");
    if change(&mut sent, [*high, *low], *by) {
        assert_eq!(
            read(&pair.receiver, &sent),
            None,
            "rule 13: a changed message is taken"
        );
    }
    // The same change by the Region itself.
    change(&mut body, [*high, *low], *by);
    let signature = pair.signing.sign(CONTEXT, &body);
    read(&pair.receiver, &encode(&(body, signature)));
}

fn seeds() -> Vec<(&'static str, Vec<u8>)> {
    let key = KeyId::from_parts(KeyIdKind::MultiRegion, [1; 16]);
    let epoch = Epoch {
        counter: 1,
        region: name(1),
    };
    let pull = Message::Pull {
        cursor: 7,
        acks: Vec::new(),
    };
    let prepare = Message::Prepare {
        epochs: vec![(key, epoch); 2],
    };
    let learn = Message::DirectoryLearn {
        directory: Box::new(PAIR.sender.directory().cloned().unwrap_or_default()),
    };
    let signed = write(&PAIR.sender, &signing_key(3), &name(2), &Message::Greeting);
    vec![
        ("pull", pull.encode()),
        ("prepare", prepare.encode()),
        ("directory", learn.encode()),
        ("signed", signed.unwrap_or_default()),
    ]
}
