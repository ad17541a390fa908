//! What a Region claims whose keys a thief has, in each of the messages that carry records
//! (invariants K1 and K2). The simulation tells the same lies to whole deployments.

use kms_region::Message;
use kms_state::{
    ControlRecord, Deletion, Directory, DirectoryChange, Membership, Phase, PromiseAnswer,
    ProposedDirectory, Register, ReplicaSeed, Requested,
};
use kms_types::{Epoch, Principal, RecordVersion, Region, RequestId, Timestamp};
use std::{collections::BTreeMap, sync::Arc};

/// What is claimed about one key.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Claim {
    /// It is deleted.
    Deleted,
    /// The liar is its primary, and alone has it.
    TakenOver,
    /// The liar joins it.
    Joining,
    /// Who is told has left it.
    Evicted,
}

/// The message that carries the claim.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Carrier {
    /// The record is committed.
    Learn,
    /// It is committed, and news of the liar.
    Records,
    /// It is to be accepted.
    Accept,
    /// The liar wants to lead in its epoch.
    Prepare,
    /// It is the answer to one who wants to lead.
    Promise,
    /// It is what the liar knows, for one that reads what a generation before has agreed on.
    Survey,
}

impl Carrier {
    /// All of them.
    pub const ALL: [Self; 6] = [
        Self::Learn,
        Self::Records,
        Self::Accept,
        Self::Prepare,
        Self::Promise,
        Self::Survey,
    ];

    /// The message with the record.
    pub fn message(self, record: ControlRecord) -> Message {
        let epoch = record.version.epoch.clone();
        let key = record.key;
        match self {
            Self::Learn => Message::Learn {
                records: vec![record],
            },
            Self::Records => Message::Records {
                since: 0,
                cursor: 1,
                sequence: 1,
                records: vec![record],
            },
            Self::Accept => Message::Accept {
                records: vec![record],
            },
            Self::Prepare => Message::Prepare {
                epochs: vec![(key, epoch)],
            },
            Self::Promise => Message::Promise {
                answers: vec![PromiseAnswer {
                    key,
                    epoch,
                    promised: false,
                    highest: None,
                    accepted: None,
                    committed: Some(Arc::new(record)),
                }],
            },
            Self::Survey => {
                let register = Register {
                    committed: Some(Arc::new(record)),
                    ..Register::default()
                };
                Message::SurveyPage {
                    after: None,
                    registers: vec![(key, register)],
                    last: false,
                }
            }
        }
    }
}

impl Claim {
    /// All of them.
    pub const ALL: [Self; 4] = [Self::Deleted, Self::TakenOver, Self::Joining, Self::Evicted];

    /// True for what the primary of a key may say of it. It may let Regions in and give up letting
    /// them in, and two different next records of its own are its own harm (docs/adr/0028).
    pub fn is_own_business(self, committed: &ControlRecord, own: &Region, to: &Region) -> bool {
        committed.primary == *own && !(self == Self::Evicted && committed.is_active_member(to))
    }

    /// What `own` says to `to` about a key whose newest record is `committed`.
    pub fn record(
        self,
        committed: &ControlRecord,
        own: &Region,
        to: &Region,
    ) -> Option<ControlRecord> {
        let lead = ControlRecord {
            version: RecordVersion {
                epoch: Epoch {
                    counter: committed.version.epoch.counter + 1,
                    region: own.clone(),
                },
                n: 1,
            },
            primary: own.clone(),
            phase: Phase::Stable,
            ..committed.clone()
        };
        Some(match self {
            Self::Deleted => ControlRecord {
                members: BTreeMap::new(),
                phase: Phase::Destroyed,
                deletion: Some(Deletion {
                    delete_at: Timestamp::from_millis(1),
                    window_days: 7,
                }),
                ..lead
            },
            Self::TakenOver => ControlRecord {
                members: BTreeMap::from([(own.clone(), Membership::Active)]),
                ..lead
            },
            Self::Joining => {
                let seed = ReplicaSeed {
                    policy: "{}".into(),
                    description: String::new(),
                    tags: BTreeMap::new(),
                    requested: Requested {
                        principal: Principal::Root {
                            account: committed.account,
                        },
                        request: RequestId::from_random([9; 16]),
                    },
                };
                let mut record = committed.clone();
                record.version = record.version.next();
                let joining = Membership::Joining(Box::new(seed));
                record.members.insert(own.clone(), joining);
                record
            }
            Self::Evicted => committed.remove(to).ok()?,
        })
    }
}

/// What `own` says to `to` about the voters: it is none any more. In each message that carries
/// directories.
pub fn about_voters(
    present: &Directory,
    own: &Region,
    to: &Region,
    counter: u64,
) -> Option<[Message; 3]> {
    let region = to.clone();
    let next = present.after(&DirectoryChange::Remove { region }).ok()?;
    let ballot = Epoch {
        counter,
        region: own.clone(),
    };
    Some([
        Message::DirectoryLearn {
            directory: Box::new(next.clone()),
        },
        Message::DirectoryPrepare {
            generation: next.generation,
            ballot: ballot.clone(),
        },
        Message::DirectoryAccept {
            proposed: Box::new(ProposedDirectory {
                ballot,
                directory: next,
            }),
        },
    ])
}
