//! Rule 13: who is believed. Every message travels signed with its Region's key, together with the
//! deployment, the directory, sender, incarnation, receiver, protocol version and a number.
//!
//! It also tells what the clocks of its sender show (docs/adr/0037), how far its history has come,
//! which position of the receiver the sender remembers, and which such position of its own, as the
//! receiver remembers it, it has found in its history. Messages of a new leader that does not show
//! the last of them are refused; one that cannot was set back to an earlier state (invariant A5,
//! docs/adr/0019).

use kms_crypto::{Signature, SigningKey, VerifyingKey};
use kms_region::{
    Attachments, Message, MessageError, Sender, SenderRefused, Unproven, check_sender,
};
use kms_state::{
    LeadershipId, Level, PeerPosition, RegionPosition, SignedPosition, State, decode, encode,
};
use kms_types::{DeploymentId, Incarnation, Region, Timestamp};
use serde::{Deserialize, Serialize};
use std::{
    collections::BTreeMap,
    sync::atomic::{AtomicU64, Ordering},
};

use super::replay::{Leadership, MessageNumber, ReplayWindow};

/// The protocol that this node speaks. Two adjacent releases must understand each other (invariant
/// H3).
pub(super) const PROTOCOL_VERSION: u16 = 2;
const POSITION_CONTEXT: &str = "meridian/v2/region-position";
const CONTEXT: &str = "meridian/v2/region-link";

/// What travels.
#[derive(Serialize, Deserialize)]
struct SignedMessage {
    #[serde(with = "serde_bytes")]
    body: Vec<u8>,
    signature: Signature,
}

/// What is signed.
#[derive(Serialize, Deserialize)]
struct Body {
    deployment: DeploymentId,
    generation: u64,
    from: Region,
    incarnation: Incarnation,
    to: Region,
    protocol_version: u16,
    number: MessageNumber,
    /// What the clocks of the sender's Region show.
    clocks: Timestamp,
    /// The feature level that the sender's Region goes by: what it can read, whichever of its nodes
    /// leads (docs/adr/0040).
    level: Level,
    /// How far the sender's history has come.
    position: RegionPosition,
    /// The sender's signature under its position, by which the receiver can prove it later.
    position_signature: Signature,
    /// The position of the receiver that the sender remembers.
    memory: Option<PeerPosition>,
    /// The receiver's own signature under it.
    memory_signature: Option<Signature>,
    /// The position of the sender that the receiver remembers, once found in the sender's history.
    confirms: Option<RegionPosition>,
    #[serde(with = "serde_bytes")]
    message: Vec<u8>,
    /// What proves the message (invariant K1).
    #[serde(with = "serde_bytes")]
    attached: Vec<u8>,
}

/// Why a signed message is refused.
#[derive(Debug, thiserror::Error)]
pub(super) enum ReadError {
    /// The bytes are no signed message.
    #[error("not a signed message: {0}")]
    Malformed(String),
    /// This Region does not know itself yet.
    #[error("this Region is not bootstrapped")]
    NotBootstrapped,
    /// The sender is no voter.
    #[error("`{0}` is not a Region of this deployment")]
    UnknownSender(Region),
    /// The signature is not the sender's.
    #[error("the signature does not match the signing key of `{0}`")]
    Forged(Region),
    /// It is for another deployment.
    #[error("the message belongs to another deployment, `{0}`")]
    WrongDeployment(DeploymentId),
    /// It is for another Region.
    #[error("the message is addressed to another Region, `{0}`")]
    WrongReceiver(Region),
    /// The sender is not accepted here.
    #[error(transparent)]
    SenderRefused(#[from] SenderRefused),
    /// The sender's leader is new and has not shown yet that its history holds the position that is
    /// remembered of it.
    #[error("the new leader of `{0}` has not yet proved that its Region was not rolled back")]
    Unconfirmed(Region),
    /// The sender remembers a point of this Region's history that is not in it (invariant A5).
    #[error("`{peer}` has seen a state of this Region that is missing from its history")]
    RolledBack {
        /// The sender.
        peer: Region,
        /// What it remembers.
        memory: RegionPosition,
    },
    /// The sender says that it remembers a position which this Region has never signed.
    #[error("`{0}` reports a position that this Region never had")]
    Invented(Region),
    /// The sender speaks another protocol.
    #[error("`{from}` uses unsupported protocol version {version}")]
    UnknownVersion {
        /// The sender.
        from: Region,
        /// Its version.
        version: u16,
    },
    /// The number was seen before, or is too old to tell.
    #[error("a message from `{0}` is a duplicate or too old")]
    Replayed(Region),
    /// A part of the message is not proven.
    #[error("`{from}` sent a claim without valid proof: {what}")]
    Unproven {
        /// The sender.
        from: Region,
        /// What.
        what: Unproven,
    },
    /// The signed message is not one.
    #[error("cannot decode a message from `{from}`")]
    Message {
        /// The sender.
        from: Region,
        /// Why.
        #[source]
        source: MessageError,
    },
}

/// How many messages were taken and refused; kept over leaderships.
#[derive(Debug, Default)]
pub(super) struct Counters {
    pub(super) sent: AtomicU64,
    pub(super) taken: AtomicU64,
    pub(super) refused: AtomicU64,
}

impl Counters {
    /// Numbers begin at the time, with room for 65,536 messages per millisecond: a second defence
    /// against a process that begins anew in a leadership which its peers remember.
    pub(super) fn starting_at(now: Timestamp) -> Self {
        Self {
            sent: AtomicU64::new(now.as_millis() << 16),
            ..Self::default()
        }
    }
}

/// Signs messages in one leadership.
pub(super) struct Writer<'a> {
    pub(super) signing: &'a SigningKey,
    pub(super) leadership: Leadership,
    pub(super) id: LeadershipId,
    pub(super) counters: &'a Counters,
}

impl Writer<'_> {
    /// The signed bytes; `None` when another leader has begun to speak for this Region, or none has
    /// yet.
    pub(super) fn write(
        &self,
        view: &View,
        to: &Region,
        message: &Message,
        attached: &Attachments,
        confirms: Option<RegionPosition>,
    ) -> Option<Vec<u8>> {
        let View { state, index } = view;
        if state.leadership() != Some(self.id) {
            return None;
        }
        let counter = self.counters.sent.fetch_add(1, Ordering::Relaxed);
        let position = RegionPosition {
            leadership: self.id,
            index: *index,
        };
        let known = state.signed_position(to);
        let deployment = state.deployment()?;
        let incarnation = state.incarnation()?;
        let statement = position_statement(deployment, incarnation, &position);
        let body = encode(&Body {
            deployment,
            generation: state.directory()?.generation,
            from: state.region()?.clone(),
            incarnation,
            to: to.clone(),
            protocol_version: PROTOCOL_VERSION,
            number: MessageNumber {
                leadership: self.leadership,
                counter,
            },
            clocks: state.outside_time(),
            level: state.level(),
            position,
            position_signature: self.signing.sign(POSITION_CONTEXT, &statement),
            memory: state.peer_memory(to).copied(),
            memory_signature: known.map(|known| known.signature.clone()),
            confirms,
            message: message.encode(),
            attached: attached.encode(),
        });
        let signature = self.signing.sign(CONTEXT, &body);
        Some(encode(&SignedMessage { body, signature }))
    }
}

/// An applied state and its log index.
#[derive(Clone)]
pub(super) struct View {
    pub(super) state: State,
    pub(super) index: u64,
}

/// An accepted message.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Read {
    pub(super) from: Region,
    pub(super) message: Message,
    /// What proves it.
    pub(super) attached: Attachments,
    /// What the clocks of the sender's Region showed.
    pub(super) clocks: Timestamp,
    /// The feature level that it goes by.
    pub(super) level: Level,
    /// How far the sender's history had come, with its signature.
    pub(super) position: SignedPosition,
}

/// Reads signed messages and remembers their numbers.
#[derive(Default)]
pub(super) struct Reader {
    windows: BTreeMap<(Region, Incarnation), ReplayWindow>,
    /// Leaders that have shown that their history holds the position that is remembered of it.
    confirmed: BTreeMap<Region, LeadershipId>,
    /// What peers remember of this Region's history, found in it.
    remembered: BTreeMap<Region, RegionPosition>,
}

impl Reader {
    /// The proven sender and its message.
    pub(super) fn read(&mut self, view: &View, bytes: &[u8]) -> Result<Read, ReadError> {
        let malformed = |error: kms_state::DecodeError| ReadError::Malformed(error.to_string());
        let signed: SignedMessage = decode(bytes).map_err(malformed)?;
        let body: Body = decode(&signed.body).map_err(malformed)?;
        // First of all: until then the body is anybody's, the name of its sender included.
        let signed_with = check_signature(&view.state, &signed, &body)?;
        check_names(&view.state, &body)?;
        if signed_with == SignedWith::ReplacedKey {
            // It has missed the change, or has stolen the key. It is told of the change, and
            // nothing that it says counts.
            return Err(ReadError::SenderRefused(SenderRefused::WrongGeneration {
                region: body.from,
                theirs: body.generation,
                ours: view.state.directory().map_or(0, |own| own.generation),
            }));
        }
        let message = Message::decode(&body.message).map_err(|source| ReadError::Message {
            from: body.from.clone(),
            source,
        })?;
        let attached = Attachments::decode(&body.attached).map_err(malformed)?;
        let Body {
            incarnation,
            generation,
            ..
        } = body;
        check_sender(
            &view.state,
            Sender {
                region: &body.from,
                incarnation,
                generation,
            },
            &message,
        )?;
        // Only an accepted leader moves its own window. A copy of the Region that has elected
        // itself in a higher term would otherwise shut out the original.
        let sender = (body.from.clone(), incarnation);
        let mut window = self.windows.get(&sender).cloned().unwrap_or_default();
        if !window.take(body.number) {
            return Err(ReadError::Replayed(body.from));
        }
        self.check_histories(view, &body)?;
        self.windows.insert(sender, window);
        Ok(Read {
            from: body.from,
            message,
            attached,
            clocks: body.clocks,
            level: body.level,
            position: SignedPosition {
                position: PeerPosition {
                    incarnation,
                    position: body.position,
                },
                signature: body.position_signature,
            },
        })
    }

    /// What the peer remembers of this Region, once it was found in its history.
    pub(super) fn remembered(&self, peer: &Region) -> Option<RegionPosition> {
        self.remembered.get(peer).copied()
    }

    fn check_histories(&mut self, view: &View, body: &Body) -> Result<(), ReadError> {
        // A sender that does not know this incarnation yet remembers the one before; messages
        // about directories come from it.
        let own = |memory: &PeerPosition| Some(memory.incarnation) == view.state.incarnation();
        if let Some(memory) = body.memory.filter(own).map(|memory| memory.position) {
            // A leader here had applied what a peer remembers of it, so the present one must have
            // it, too. The log judges whether it does (`Session::note_rollback`).
            if memory.index > view.index || !view.state.has_been_at(&memory) {
                // A hostile Region could make this one give up by inventing a position.
                if !is_own_position(&view.state, &memory, body.memory_signature.as_ref()) {
                    return Err(ReadError::Invented(body.from.clone()));
                }
                return Err(ReadError::RolledBack {
                    peer: body.from.clone(),
                    memory,
                });
            }
            self.remembered.insert(body.from.clone(), memory);
        }
        let leadership = body.position.leadership;
        let remembered = view.state.peer_position(&body.from);
        // The leadership that is remembered goes on, or the new leader has found the remembered
        // position in its history.
        let shown = remembered.is_none_or(|position| {
            position.leadership == leadership || body.confirms.as_ref() == Some(position)
        });
        if !shown && self.confirmed.get(&body.from) != Some(&leadership) {
            return Err(ReadError::Unconfirmed(body.from.clone()));
        }
        self.confirmed.insert(body.from.clone(), leadership);
        Ok(())
    }
}

/// With which of its keys a Region has signed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum SignedWith {
    /// The one that it is known by, or will be in the next directory.
    PresentKey,
    /// One from before a change that it says not to know.
    ReplacedKey,
}

/// The keys that the sender's messages may be signed with: of a voter, of a Region that is coming
/// in or gets another key, or of one that was removed, which is told so.
fn sender_keys(state: &State, body: &Body) -> Result<Vec<VerifyingKey>, ReadError> {
    let directory = state.directory().ok_or(ReadError::NotBootstrapped)?;
    // By incarnation and before the voters: a Region that came back under its old name has another
    // key.
    let removed = directory
        .removed
        .get(&body.incarnation)
        .filter(|removed| removed.region == body.from);
    let voter = directory
        .voters
        .get(&body.from)
        .filter(|_| Some(&body.from) != state.region());
    let coming = state
        .next_directory()
        .and_then(|next| next.directory.voters.get(&body.from));
    let voters = voter
        .into_iter()
        .chain(coming)
        .map(|voter| voter.verifying_key);
    let keys: Vec<_> = match removed {
        Some(removed) => vec![removed.verifying_key],
        None => voters.collect(),
    };
    match keys.is_empty() {
        true => Err(ReadError::UnknownSender(body.from.clone())),
        false => Ok(keys),
    }
}

fn replaced_key(state: &State, body: &Body) -> Option<VerifyingKey> {
    let directory = state.directory()?;
    let missed_it = body.generation < directory.generation;
    let is_present = directory.is_present(&body.from, body.incarnation);
    let key = directory.replaced_keys.get(&body.from);
    key.copied().filter(|_| missed_it && is_present)
}

/// Of fixed length, so that nothing in it can be shifted.
fn position_statement(
    deployment: DeploymentId,
    incarnation: Incarnation,
    position: &RegionPosition,
) -> Vec<u8> {
    let index = position.index.to_be_bytes();
    [
        &deployment.bytes()[..],
        &incarnation.bytes()[..],
        &position.leadership.0[..],
        &index[..],
    ]
    .concat()
}

/// True when this Region has signed that it was at the position.
pub fn is_own_position(
    state: &State,
    position: &RegionPosition,
    signature: Option<&Signature>,
) -> bool {
    let own = || {
        let region = state.region()?;
        let incarnation = state.incarnation()?;
        let key = state.directory()?.verifying_key(region, incarnation)?;
        let statement = position_statement(state.deployment()?, incarnation, position);
        key.verify(POSITION_CONTEXT, &statement, signature?).ok()
    };
    own().is_some()
}

fn check_signature(
    state: &State,
    signed: &SignedMessage,
    body: &Body,
) -> Result<SignedWith, ReadError> {
    let has_signed = |key: &VerifyingKey| {
        let verified = key.verify(CONTEXT, &signed.body, &signed.signature);
        verified.is_ok()
    };
    if sender_keys(state, body)?.iter().any(has_signed) {
        return Ok(SignedWith::PresentKey);
    }
    match replaced_key(state, body).filter(has_signed) {
        Some(_) => Ok(SignedWith::ReplacedKey),
        None => Err(ReadError::Forged(body.from.clone())),
    }
}

fn check_names(state: &State, body: &Body) -> Result<(), ReadError> {
    let from = body.from.clone();
    if state.deployment() != Some(body.deployment) {
        return Err(ReadError::WrongDeployment(body.deployment));
    }
    if state.region() != Some(&body.to) {
        return Err(ReadError::WrongReceiver(body.to.clone()));
    }
    if body.protocol_version != PROTOCOL_VERSION {
        return Err(ReadError::UnknownVersion {
            from,
            version: body.protocol_version,
        });
    }
    Ok(())
}
