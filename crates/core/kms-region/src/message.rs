//! Rule 13: what Regions say to each other. One-way: an answer is a message in the other direction,
//! and any of them may be lost, repeated or late (failure case 10). Who sent it is proven by the
//! driver before the machine sees it.

use kms_crypto::{Commitment, Envelope, ReceiverPublic, SigningKey};
use kms_state::{
    AcceptAnswer, ControlRecord, DecodeError, Directory, DirectoryAnswer, IdentityCopy,
    IdentityEntry, IdentityProof, Level, MaterialInfo, Position, PromiseAnswer, ProposedDirectory,
    Register, State, decode, encode,
    iam::{IdentityPart, LostChange},
};
use kms_types::{Epoch, KeyId, KeyState, MaterialId, RecordVersion, Timestamp};
use serde::{Deserialize, Serialize};
use std::sync::Arc;

use crate::{
    Holdings, RecordsDigest,
    stop::{StopPoll, StopReply},
};

/// Most items in one message.
pub const MAX_ITEMS: usize = 256;
/// A cursor beyond every log.
pub(crate) const END_OF_LOG: u64 = u64::MAX - 1;
/// A batch is closed once it has this many encoded bytes.
const BATCH_BYTES: usize = 1 << 20;

/// One message between two Regions. Its bytes are a versioned frame ([`Message::encode`]).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Message {
    /// A candidate asks for promises (rule 7).
    Prepare {
        /// Key and epoch pairs.
        epochs: Vec<(KeyId, Epoch)>,
    },
    /// Answers to [`Message::Prepare`].
    Promise {
        /// One per key.
        answers: Vec<PromiseAnswer>,
    },
    /// A primary asks to accept its next records (rule 2).
    Accept {
        /// At most one per key.
        records: Vec<ControlRecord>,
    },
    /// Answers to [`Message::Accept`].
    Accepted {
        /// One per record.
        answers: Vec<AcceptAnswer>,
    },
    /// Asks for committed records after a position of the receiver's log, and tells what is
    /// installed here.
    Pull {
        /// The receiver's log index that the sender has read up to.
        cursor: u64,
        /// For keys whose primary is the receiver.
        acks: Vec<Ack>,
    },
    /// Answer to [`Message::Pull`].
    Records {
        /// The cursor of the question.
        since: u64,
        /// The position that these records reach.
        cursor: u64,
        /// The sender's newest position.
        sequence: u64,
        /// Committed records.
        records: Vec<ControlRecord>,
    },
    /// Records that the sender has just committed, or that the receiver seems to have missed.
    Learn {
        /// Committed records.
        records: Vec<ControlRecord>,
    },
    /// New records are committed here: pull now.
    Hint {
        /// The sender's newest position.
        sequence: u64,
    },
    /// Asks for materials (rule 14).
    Offer(Offer),
    /// Answer to [`Message::Offer`].
    Material(Delivery),
    /// A replica whose deletion deadline has passed asks the primary to remove it (rule 11).
    Leave {
        /// The keys, with the version of the record that the sender goes by.
        keys: Vec<(KeyId, RecordVersion)>,
    },
    /// The identity records changed here: pull now.
    IdentityHint {
        /// The sender's newest position.
        position: Position,
    },
    /// Asks the identity home for what follows.
    IdentityPull {
        /// The sender's position.
        position: Position,
        /// A whole copy that the sender takes, by its position, and the next part that it needs.
        copy: Option<(Position, u32)>,
    },
    /// Answer to [`Message::IdentityPull`]: the changes that follow.
    IdentityChanges {
        /// The changes, in order.
        entries: Vec<IdentityEntry>,
        /// The sender's newest position.
        newest: Position,
    },
    /// Answer to [`Message::IdentityPull`]: a part of a whole copy.
    IdentityPart {
        /// The part.
        copy: IdentityCopy,
    },
    /// Asks for a promise about the next directory (rule 12).
    DirectoryPrepare {
        /// The generation that the ballot is for.
        generation: u64,
        /// The ballot.
        ballot: Epoch,
    },
    /// Answer to [`Message::DirectoryPrepare`].
    DirectoryPromise {
        /// The answer.
        answer: Box<DirectoryAnswer>,
    },
    /// Asks to accept the next directory.
    DirectoryAccept {
        /// The directory and its ballot.
        proposed: Box<ProposedDirectory>,
    },
    /// Answer to [`Message::DirectoryAccept`].
    DirectoryAccepted {
        /// The answer.
        answer: Box<DirectoryAnswer>,
    },
    /// Asks which directory is in force: the sender has met a newer one.
    DirectoryAsk,
    /// The directory that is in force at the sender.
    DirectoryLearn {
        /// The directory.
        directory: Box<Directory>,
    },
    /// Asks a voter of the generation before for its registers, in key order.
    Survey {
        /// Those after this key.
        after: Option<KeyId>,
    },
    /// Answer to [`Message::Survey`].
    SurveyPage {
        /// As asked.
        after: Option<KeyId>,
        /// Keys and their registers.
        registers: Vec<(KeyId, Register)>,
        /// True when none follow.
        last: bool,
    },
    /// Says nothing but what every message says of its sender's history (invariant A5).
    Greeting,
    /// Promises of the sender to candidates that have not finished for long; the receiver is the
    /// primary.
    Unfinished {
        /// Key and epoch pairs.
        epochs: Vec<(KeyId, Epoch)>,
    },
    /// Asks which keys only the receiver holds: an operator wants to remove it.
    AskHoldings,
    /// Answer to [`Message::AskHoldings`].
    Holdings(Holdings),
    /// Asks for the state of the receiver's copy of a key: a caller wants it to become the primary.
    AskKeyState {
        /// The key.
        key: KeyId,
    },
    /// Answer to [`Message::AskKeyState`].
    KeyStateIs {
        /// The key.
        key: KeyId,
        /// Its state at the sender.
        state: KeyState,
    },
    /// Requests stop orders and a lease (rules 15 and 16). Needs feature level 5 on both sides.
    StopPoll(StopPoll),
    /// The reply to [`Message::StopPoll`].
    StopReply(StopReply),
    /// Like [`Message::AskKeyState`], and asks whether the caller may make that copy the primary
    /// (rule 8). Needs feature level 6 on both sides.
    AskSuccessor {
        /// The key.
        key: KeyId,
        /// The caller, as `kms_ops::successor` encodes it.
        caller: Vec<u8>,
    },
    /// The reply to [`Message::AskSuccessor`].
    SuccessorReply {
        /// The key.
        key: KeyId,
        /// The caller of the query, which tells concurrent queries apart.
        caller: Vec<u8>,
        /// The key's state at the sender.
        state: KeyState,
        /// Why the caller is denied, as a code of `kms_ops::successor`.
        denial: Option<u32>,
    },
    /// A [`Message::Hint`] that needs no pull if the receiver has the same records. Needs feature
    /// level 7 on both sides.
    DigestHint {
        /// The sender's newest position.
        sequence: u64,
        /// Of the sender's records at that position.
        digest: RecordsDigest,
    },
    /// A [`Message::Pull`] whose response leaves out what the sender has from elsewhere. Needs
    /// feature level 7 on both sides.
    DigestPull {
        /// The receiver's log index that the sender has read up to.
        cursor: u64,
        /// For keys whose primary is the receiver.
        acks: Vec<Ack>,
        /// Of the sender's records.
        digest: RecordsDigest,
    },
    /// A [`Message::IdentityPull`] to the home or a relay (rule 19). This and the next four need
    /// feature level 8 on both sides.
    SignedIdentityPull {
        /// The sender's position.
        position: Position,
        /// A whole copy that the sender takes, by its position, and the next part that it needs.
        copy: Option<(Position, u32)>,
        /// Whether the sender confirms its position (rule 20).
        confirms: bool,
    },
    /// [`Message::IdentityChanges`] with a proof.
    SignedIdentityChanges {
        /// The changes, in order.
        entries: Vec<IdentityEntry>,
        /// Of the sender's newest position.
        proof: Box<IdentityProof>,
    },
    /// [`Message::IdentityPart`] with a proof.
    SignedIdentityPart {
        /// The part.
        copy: Box<IdentityCopy>,
        /// Of the whole copy.
        proof: Box<IdentityProof>,
    },
    /// A [`Message::IdentityHint`] from a home that lacks the receiver's confirmation.
    ConfirmIdentities {
        /// The sender's newest position.
        position: Position,
    },
    /// A data Region's [`Message::Promise`] for the identity key. It is one message, so that the
    /// promise never counts without the claim.
    IdentityPromise {
        /// The promise or refusal.
        answer: Box<PromiseAnswer>,
        /// The sender's identity records after that answer.
        claim: IdentityClaim,
    },
    /// The identity home asks a former one for its lost changes (rule 22). This and the reply need
    /// feature level 9 on both sides.
    AskLostChanges {
        /// The last part that the home has considered.
        after: Option<IdentityPart>,
    },
    /// The reply to [`Message::AskLostChanges`].
    LostChanges {
        /// The epoch of the home whose records the sender has compared its own with.
        epoch: Epoch,
        /// As asked.
        after: Option<IdentityPart>,
        /// The next changes. None if there are no more.
        changes: Vec<LostChange>,
    },
}

/// What a Region says about its own identity records. Only a signed copy proves it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct IdentityClaim {
    /// Their position.
    pub position: Position,
    /// Whether it can send them with the home's signature.
    pub has_proof: bool,
}

/// What a member has durably installed for one key, under one committed record. It counts for that
/// version only: a Region that was evicted and returned may hold less than it said before.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ack {
    /// The key.
    pub key: KeyId,
    /// The committed version that the member goes by.
    pub version: RecordVersion,
    /// The required materials that it holds.
    pub materials: Vec<MaterialId>,
    /// Materials that were active in a record which an unsafe promotion displaced (rule 9).
    pub displaced: Vec<MaterialInfo>,
}

/// One material that a member asks for.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Want {
    /// The key.
    pub key: KeyId,
    /// The material.
    pub material: MaterialId,
    /// The commitment in the asker's committed record.
    pub commitment: Commitment,
    /// The version of that record.
    pub version: RecordVersion,
}

/// A fresh receiver key and what is wanted under it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Offer {
    /// The public half.
    pub receiver: ReceiverPublic,
    /// When the asker forgets the private half.
    pub expires_at: Timestamp,
    /// The materials.
    pub wants: Vec<Want>,
}

/// Materials sealed for the receiver key of one offer.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Delivery {
    /// The receiver key of the offer.
    pub receiver: ReceiverPublic,
    /// The expiry of the offer.
    pub expires_at: Timestamp,
    /// The envelopes.
    pub materials: Vec<SealedMaterial>,
}

/// One envelope and what it was asked for as.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SealedMaterial {
    /// The question.
    pub want: Want,
    /// The sealed material.
    pub envelope: Envelope,
}

/// Bytes that are no message.
#[derive(Debug, thiserror::Error)]
pub enum MessageError {
    /// The frame does not decode.
    #[error(transparent)]
    Decode(#[from] DecodeError),
    /// More items than a message may have.
    #[error("message has {items} items, at most {MAX_ITEMS} are allowed")]
    TooManyItems {
        /// How many.
        items: usize,
    },
}

/// What registers say was accepted or committed.
pub(crate) fn records_of(registers: &[(KeyId, Register)]) -> impl Iterator<Item = &ControlRecord> {
    let named = registers
        .iter()
        .flat_map(|(_, register)| [&register.accepted, &register.committed]);
    named.flatten().map(Arc::as_ref)
}

impl Message {
    /// The control records that the message says something about.
    pub fn records(&self) -> Vec<&ControlRecord> {
        match self {
            Self::Accept { records } | Self::Learn { records } | Self::Records { records, .. } => {
                records.iter().collect()
            }
            Self::Promise { answers } => {
                let named = answers
                    .iter()
                    .flat_map(|answer| [&answer.accepted, &answer.committed]);
                named.flatten().map(Arc::as_ref).collect()
            }
            Self::IdentityPromise { answer, .. } => {
                let named = answer.accepted.iter().chain(&answer.committed);
                named.map(Arc::as_ref).collect()
            }
            Self::SurveyPage { registers, .. } => records_of(registers).collect(),
            _ => Vec::new(),
        }
    }

    /// Signs the identity home's proof. A relayed one keeps its signature.
    pub fn sign_identities(&mut self, state: &State, signing: &SigningKey) {
        if let Self::SignedIdentityChanges { proof, .. } | Self::SignedIdentityPart { proof, .. } =
            self
        {
            proof.sign(state, signing);
        }
    }

    /// Removes the digest unless the peer has the feature level for it (rule 10). `peer` is `None`
    /// until that Region has been heard.
    pub fn for_level(self, peer: Option<Level>) -> Self {
        match self {
            _ if peer >= Some(Level::RECORD_DIGESTS) => self,
            Self::DigestHint { sequence, .. } => Self::Hint { sequence },
            // The response has no records, and shows the peer's level.
            Self::DigestPull { acks, .. } if peer.is_none() => Self::Pull {
                cursor: END_OF_LOG,
                acks,
            },
            Self::DigestPull { cursor, acks, .. } => Self::Pull { cursor, acks },
            _ => self,
        }
    }

    /// The bytes that travel inside the signed envelope.
    pub fn encode(&self) -> Vec<u8> {
        encode(self)
    }

    /// Reads the bytes of any known version.
    pub fn decode(bytes: &[u8]) -> Result<Self, MessageError> {
        let message: Self = decode(bytes)?;
        // H1: what a peer sends costs no more work than what this Region would send.
        match message.items() {
            items if items > MAX_ITEMS => Err(MessageError::TooManyItems { items }),
            _ => Ok(message),
        }
    }

    /// The name, for logs.
    pub fn name(&self) -> &'static str {
        match self {
            Self::Prepare { .. } => "prepare",
            Self::Promise { .. } | Self::IdentityPromise { .. } => "promise",
            Self::Accept { .. } => "accept",
            Self::Accepted { .. } => "accepted",
            Self::Pull { .. } | Self::DigestPull { .. } => "pull",
            Self::Records { .. } => "records",
            Self::Learn { .. } => "learn",
            Self::Hint { .. } | Self::DigestHint { .. } => "hint",
            Self::Offer(_) => "offer",
            Self::Material(_) => "material",
            Self::Leave { .. } => "leave",
            Self::IdentityHint { .. } | Self::ConfirmIdentities { .. } => "identity-hint",
            Self::IdentityPull { .. } | Self::SignedIdentityPull { .. } => "identity-pull",
            Self::IdentityChanges { .. } | Self::SignedIdentityChanges { .. } => "identity-changes",
            Self::IdentityPart { .. } | Self::SignedIdentityPart { .. } => "identity-part",
            Self::DirectoryPrepare { .. } => "directory-prepare",
            Self::DirectoryPromise { .. } => "directory-promise",
            Self::DirectoryAccept { .. } => "directory-accept",
            Self::DirectoryAccepted { .. } => "directory-accepted",
            Self::DirectoryAsk => "directory-ask",
            Self::DirectoryLearn { .. } => "directory-learn",
            Self::Survey { .. } => "survey",
            Self::SurveyPage { .. } => "survey-page",
            Self::AskLostChanges { .. } => "ask-lost-changes",
            Self::LostChanges { .. } => "lost-changes",
            Self::Greeting => "greeting",
            Self::Unfinished { .. } => "unfinished",
            Self::AskHoldings => "ask-holdings",
            Self::Holdings(_) => "holdings",
            Self::AskKeyState { .. } => "ask-key-state",
            Self::KeyStateIs { .. } => "key-state-is",
            Self::StopPoll(_) => "stop-poll",
            Self::StopReply(_) => "stop-reply",
            Self::AskSuccessor { .. } => "ask-successor",
            Self::SuccessorReply { .. } => "successor-reply",
        }
    }

    /// True for what Regions say to each other whatever directory they go by: it is about
    /// directories.
    pub fn is_of_any_generation(&self) -> bool {
        matches!(
            self,
            Self::DirectoryPrepare { .. }
                | Self::DirectoryPromise { .. }
                | Self::DirectoryAccept { .. }
                | Self::DirectoryAccepted { .. }
                | Self::DirectoryAsk
                | Self::DirectoryLearn { .. }
                | Self::Greeting
        )
    }

    fn items(&self) -> usize {
        match self {
            Self::Prepare { epochs } | Self::Unfinished { epochs } => epochs.len(),
            Self::Promise { answers } => answers.len(),
            Self::Accept { records } | Self::Records { records, .. } | Self::Learn { records } => {
                records.len()
            }
            Self::Accepted { answers } => answers.len(),
            Self::Pull { acks, .. } | Self::DigestPull { acks, .. } => acks.len(),
            Self::Hint { .. } | Self::DigestHint { .. } => 0,
            Self::Offer(offer) => offer.wants.len(),
            Self::Material(delivery) => delivery.materials.len(),
            Self::Leave { keys } => keys.len(),
            Self::IdentityHint { .. } | Self::IdentityPull { .. } => 0,
            Self::SignedIdentityPull { .. } | Self::ConfirmIdentities { .. } => 0,
            Self::IdentityPromise { .. } => 1,
            Self::AskLostChanges { .. } => 0,
            Self::LostChanges { changes, .. } => changes.len(),
            Self::IdentityChanges { entries, .. } | Self::SignedIdentityChanges { entries, .. } => {
                entries.len()
            }
            Self::SignedIdentityPart { copy, .. } => copy.records.len(),
            Self::IdentityPart { copy } => copy.records.len(),
            Self::SurveyPage { registers, .. } => registers.len(),
            Self::DirectoryPrepare { .. }
            | Self::DirectoryPromise { .. }
            | Self::DirectoryAccept { .. }
            | Self::DirectoryAccepted { .. }
            | Self::DirectoryAsk
            | Self::DirectoryLearn { .. }
            | Self::Survey { .. }
            | Self::Greeting
            | Self::AskHoldings
            | Self::AskKeyState { .. }
            | Self::KeyStateIs { .. }
            | Self::AskSuccessor { .. }
            | Self::SuccessorReply { .. }
            | Self::StopPoll(_) => 0,
            Self::StopReply(reply) => reply.orders.len(),
            Self::Holdings(holdings) => holdings.examples.len(),
        }
    }
}

/// Cuts items into batches that a message or a log entry may hold.
pub(crate) fn batches<T: Serialize>(items: impl IntoIterator<Item = T>) -> Vec<Vec<T>> {
    batches_by(items, |item| encode(item).len())
}

/// Like [`batches`], for a message that carries the committed record of each item's key as proof.
pub(crate) fn batches_with_bases<T: Serialize>(
    state: &State,
    items: impl IntoIterator<Item = T>,
    key: fn(&T) -> KeyId,
) -> Vec<Vec<T>> {
    batches_by(items, |item| {
        encode(&(item, state.committed(&key(item)))).len()
    })
}

fn batches_by<T>(items: impl IntoIterator<Item = T>, size: impl Fn(&T) -> usize) -> Vec<Vec<T>> {
    let mut batches: Vec<Vec<T>> = Vec::new();
    let mut bytes = BATCH_BYTES;
    for item in items {
        let size = size(&item);
        bytes += size;
        match batches.last_mut() {
            Some(batch) if bytes < BATCH_BYTES && batch.len() < MAX_ITEMS => batch.push(item),
            // An item that is too large for any batch gets its own.
            _ => {
                bytes = size;
                batches.push(vec![item]);
            }
        }
    }
    batches
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn batches_hold_at_most_256_items_and_about_a_mebibyte() {
        assert!(batches(Vec::<u8>::new()).is_empty());
        assert_eq!(
            batches(vec![0_u8; 600])
                .iter()
                .map(Vec::len)
                .collect::<Vec<_>>(),
            [256, 256, 88]
        );
        let large = vec![vec![0_u8; 400_000]; 5];
        assert_eq!(
            batches(large).iter().map(Vec::len).collect::<Vec<_>>(),
            [2, 2, 1]
        );
        assert_eq!(
            batches(vec![vec![0_u8; 2 << 20]]).len(),
            1,
            "one item always fits"
        );
    }

    #[test]
    fn messages_round_trip_and_oversized_ones_are_refused() {
        let message = Message::Pull {
            cursor: 7,
            acks: Vec::new(),
        };
        assert_eq!(Message::decode(&message.encode()).unwrap(), message);
        let key = KeyId::from_parts(kms_types::KeyIdKind::MultiRegion, [1; 16]);
        let epoch = Epoch {
            counter: 1,
            region: "test-a-1".parse().unwrap(),
        };
        let many = Message::Prepare {
            epochs: vec![(key, epoch); MAX_ITEMS + 1],
        };
        assert!(matches!(
            Message::decode(&many.encode()),
            Err(MessageError::TooManyItems { items: 257 })
        ));
        assert!(Message::decode(&[0xff; 40]).is_err());
    }
}
