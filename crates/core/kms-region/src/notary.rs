//! What other Regions say is believed only with proof (invariants K1 and K2). The notary stands
//! between the machine and the network:
//!
//! ```text
//!   machine ── message ──► attach ── message, signatures ──► signed and sent
//!   machine ◄── message ── admit  ◄── message, signatures ── received, its sender proven
//!      └────── command ──► proofs ── command, signatures ──► own log
//! ```
//!
//! The machine follows the rules among Regions that keep them. Here one of them may be hostile, or
//! a thief may have its keys. What it cannot prove never reaches the machine; for the machine such
//! a message was lost, which it is made for.
//!
//! | What is said | counts with |
//! |---|---|
//! | a record or a tombstone is committed | signatures of a majority of the present voters (proven.rs) |
//! | a record was accepted | the signature of the Region that proposed it |
//! | somebody wants to lead a key | a record that names it, or an operator's command (changes.rs) |
//! | somebody proposes the next record | its signature; members leave only as rule 6 allows |
//! | another directory is in force | both majorities, and an operator's command (directories.rs) |
//!
//! A majority has at least one Region that keeps the rules and has judged the change. So what a
//! hostile one can do ends at the keys that it leads (docs/adr/0028).

mod admit;
mod attach;
mod changes;
mod directories;
mod endorse;
mod proven;

use kms_crypto::{SigningKey, VerifyingKey};
use kms_state::{
    Command, ControlRecord, Endorsements, Evidence, Proof, ProvenDirectory, SignedOrder, State,
    decode, encode,
};
use kms_types::{Epoch, KeyId, RecordVersion, Region};
use serde::{Deserialize, Serialize};
use std::{collections::BTreeMap, fmt, sync::Arc};

use crate::{Force, Order, OrderAuthority, OrderedAction, message::records_of};
use endorse::{Digest, digest};

/// Records that wait for more signatures, for each Region that sent them. Messages with more are
/// taken for lost, so that they come again.
const MOST_WAITING: usize = 1_024;
/// Operators' commands that are remembered.
const MOST_ORDERS: usize = 64;

/// What travels beside a message and proves it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Attachments {
    /// Who stands for the records of the message and for `bases`, by digest.
    pub evidence: Vec<Evidence>,
    /// Committed records from which the changes in the message start, at most one for each key.
    pub bases: Vec<ControlRecord>,
    /// Operators' commands that the message follows from.
    pub orders: Vec<SignedOrder>,
    /// The directories up to the one in the message.
    pub directories: Vec<ProvenDirectory>,
}

/// What was left out of a message, because nothing proves it.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Unproven {
    /// Not enough Regions stand for a committed record.
    #[error("there is no proof that record {version} of key `{key}` is committed")]
    Record {
        /// The key.
        key: KeyId,
        /// The version.
        version: RecordVersion,
    },
    /// The Region that proposed an accepted record does not stand for it.
    #[error("record {version} of key `{key}` was never proposed")]
    Accepted {
        /// The key.
        key: KeyId,
        /// The version.
        version: RecordVersion,
    },
    /// A Region wants to lead a key without a reason.
    #[error("it is not authorized to be the primary of key `{key}` in epoch {epoch}")]
    Leader {
        /// The key.
        key: KeyId,
        /// The epoch.
        epoch: Epoch,
    },
    /// The next record does more than its primary may.
    #[error("record {version} of key `{key}` exceeds a primary's authority: {why}")]
    Change {
        /// The key.
        key: KeyId,
        /// The version.
        version: RecordVersion,
        /// What.
        why: String,
    },
    /// A voter's answer without its signature.
    #[error("an acceptance for key `{0}` without the voter's signature")]
    Acceptance(KeyId),
    /// A directory that nobody has agreed on, or that no operator wanted.
    #[error("directory {generation} has no valid proof from the Regions or an operator")]
    Directory {
        /// Its generation.
        generation: u64,
    },
    /// An invalid order about a stop or bound.
    #[error("an order about a key stop or the deployment: {0}")]
    StopOrder(OrderError),
}

/// Why a command is not carried out.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum OrderError {
    /// The signature is not an operator's.
    #[error("the command does not carry the signature of an operator of this deployment")]
    Unsigned,
    /// The signature is not that of an offline key.
    #[error("the command is signed by neither the registered recovery kit nor a current authority")]
    NotOffline,
    /// Something else was signed.
    #[error("the operator's signature is for a different command")]
    Other,
    /// The date is too far away.
    #[error(
        "the command is dated more than a day ago, or in the future: check the operator's clock"
    )]
    Untimely,
    /// The order is too large to store and pass on.
    #[error("the command and the operator's certificate exceed {0} bytes")]
    TooLarge(usize),
}

/// What a message leaves, and what was taken out of it.
#[derive(Debug)]
pub struct Admitted {
    /// The message with what is proven; none when nothing is left of it.
    pub message: Option<crate::Message>,
    /// What is not.
    pub refused: Vec<Unproven>,
}

/// Where the ids of new multi-Region keys come from.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum KeyIds {
    /// Each names the Region that made it, and no other is believed to have (K1).
    Drawn,
    /// From a test or an account at AWS, and so they need name no Region: only in a local cluster.
    Given,
}

/// Judges what other Regions say, and adds to this Region's words what proves them. One for each
/// leadership: what it has verified and is not in the log yet comes again.
#[derive(Debug, Clone)]
pub struct Notary {
    authority: Arc<dyn OrderAuthority>,
    key_ids: KeyIds,
    /// Verified signatures on their way into the log.
    verified: BTreeMap<Digest, Verified>,
    /// Above this size it is looked through for what the log has.
    most_verified: usize,
    /// Committed records for which not enough Regions stand yet.
    waiting: BTreeMap<Digest, Waiting>,
    /// Verified commands of operators, newest last.
    orders: Vec<(SignedOrder, Order)>,
    directories: BTreeMap<u64, ProvenDirectory>,
    /// Signatures of this Region, so that several peers cost one.
    signed: BTreeMap<Digest, kms_state::Endorsement>,
    /// With this key.
    signed_with: Option<VerifyingKey>,
}

#[derive(Debug, Clone)]
struct Verified {
    key: KeyId,
    version: RecordVersion,
    evidence: Evidence,
}

#[derive(Debug, Clone)]
struct Waiting {
    record: ControlRecord,
    from: Region,
}

impl Attachments {
    /// The bytes that travel inside the signed envelope.
    pub fn encode(&self) -> Vec<u8> {
        encode(self)
    }

    /// Reads the bytes of any known version.
    pub fn decode(bytes: &[u8]) -> Result<Self, kms_state::DecodeError> {
        decode(bytes)
    }
}

/// A Region's word for a record, whatever the record says. The notary gives it only after it has
/// judged the record.
pub fn endorsed(state: &State, signing: &SigningKey, record: &ControlRecord) -> Option<Evidence> {
    let digest = digest(record);
    let own = endorse::endorse(state, signing, &digest)?;
    Some(Evidence {
        digest,
        endorsements: Endorsements::from_iter([(state.region()?.clone(), own)]),
        order: None,
    })
}

/// The command behind a safe promotion shows a voter that the candidate may lead. It says nothing
/// to the candidate, and nothing about a record that is committed; and it is most of its evidence.
fn drop_safe_promotion(evidence: &mut Evidence) {
    evidence.order.take_if(|signed| {
        let action = Order::decode(&signed.order).map(|order| order.action);
        matches!(
            action,
            Some(OrderedAction::Promote {
                force: Force::Safe,
                ..
            })
        )
    });
}

impl Notary {
    /// A notary that tells operators' signatures by `authority`.
    pub fn new(authority: Arc<dyn OrderAuthority>) -> Self {
        Self {
            authority,
            key_ids: KeyIds::Drawn,
            verified: BTreeMap::new(),
            most_verified: MOST_WAITING,
            waiting: BTreeMap::new(),
            orders: Vec::new(),
            directories: BTreeMap::new(),
            signed: BTreeMap::new(),
            signed_with: None,
        }
    }

    /// The same for a deployment with these ids.
    pub fn with_key_ids(self, key_ids: KeyIds) -> Self {
        Self { key_ids, ..self }
    }

    /// Writes everything that later judgements depend on besides the state. Not a stable format.
    pub fn write_memory(&self, out: &mut dyn fmt::Write) -> fmt::Result {
        write!(out, "{:?}{:?}", self.verified, self.waiting)?;
        write!(out, "{:?}{:?}", self.orders, self.directories)
    }

    /// Takes an operator's command, to show it to the others. It must be the one that is carried
    /// out.
    pub fn take_order(
        &mut self,
        state: &State,
        signed: &SignedOrder,
        action: &OrderedAction,
    ) -> Result<(), OrderError> {
        let order = self.read_order(state, signed);
        let order = order.ok_or(OrderError::Unsigned)?;
        match () {
            () if order.action != *action || Some(&order.region) != state.region() => {
                Err(OrderError::Other)
            }
            () if !order.is_current(state) => Err(OrderError::Untimely),
            () => Ok(()),
        }
    }

    /// What an operator of this deployment has signed. Each signature is verified once.
    fn read_order(&mut self, state: &State, signed: &SignedOrder) -> Option<Order> {
        let order = self.verify_order(state, signed)?;
        let signer = self.authority.signer(signed);
        (!order.is_revoked(state, signer)).then_some(order)
    }

    fn verify_order(&mut self, state: &State, signed: &SignedOrder) -> Option<Order> {
        if let Some((_, order)) = self.orders.iter().find(|(known, _)| known == signed) {
            return Some(order.clone());
        }
        let order = self.authority.read(signed, state.trust_root())?;
        // One authority may have signed the certificates of several deployments.
        if Some(order.deployment) != state.deployment() {
            return None;
        }
        if self.orders.len() >= MOST_ORDERS {
            self.orders.remove(0);
        }
        self.orders.push((signed.clone(), order.clone()));
        Some(order)
    }

    /// What has to go into the log with a command of the machine.
    pub fn proofs(&mut self, state: &State, command: &Command) -> Vec<Proof> {
        let mut proofs = Vec::new();
        match command {
            Command::AcceptRecords { records } => {
                proofs.extend(
                    records
                        .iter()
                        .filter_map(|record| self.proof(state, record)),
                );
            }
            Command::CommitRecords { records } => {
                for mut proof in records.iter().filter_map(|r| self.proof(state, r)) {
                    if let Proof::Record { evidence, .. } = &mut proof {
                        drop_safe_promotion(evidence);
                    }
                    proofs.push(proof);
                }
            }
            Command::MergeRegisters { registers } => {
                let records = records_of(registers);
                proofs.extend(records.filter_map(|record| self.proof(state, record)));
            }
            // The next leader of this Region asks for the same record, and has to show the same.
            Command::ProposeRecord { record, .. } | Command::ProposePromotion { record } => {
                proofs.extend(self.own_proof(state, record));
            }
            Command::ProposePromotions { records } | Command::ProposeTakeovers { records } => {
                proofs.extend(
                    records
                        .iter()
                        .filter_map(|record| self.own_proof(state, record)),
                );
            }
            Command::AcceptDirectory(proposed) => {
                proofs.extend(self.directory_proofs(state, &proposed.directory));
            }
            Command::CommitDirectory(directory) => {
                proofs.extend(self.directory_proofs(state, directory));
            }
            Command::ConcludeDirectory(proposed) => {
                proofs.extend(self.directory_proofs(state, &proposed.directory));
            }
            _ => {}
        }
        proofs
    }

    /// Without this Region's own signature, which it can make at any time.
    fn proof(&self, state: &State, record: &ControlRecord) -> Option<Proof> {
        let known = self.verified.get(&digest(record))?;
        let mut evidence = known.evidence.clone();
        evidence
            .endorsements
            .retain(|region, _| Some(region) != state.region());
        Some(Proof::Record {
            key: record.key,
            version: record.version.clone(),
            evidence,
        })
    }

    /// The operator's command that a record of this Region follows from, if it needs one.
    fn own_proof(&self, state: &State, record: &ControlRecord) -> Option<Proof> {
        let order = self.order_behind(state, record)?;
        Some(Proof::Record {
            key: record.key,
            version: record.version.clone(),
            evidence: Evidence {
                digest: digest(record),
                order: Some(Arc::new(order)),
                ..Evidence::default()
            },
        })
    }

    /// Keeps verified signatures until the log has them.
    fn keep(&mut self, state: &State, record: &ControlRecord, evidence: Evidence) {
        let of_record = self.verified.entry(evidence.digest);
        let known = of_record.or_insert_with(|| Verified {
            key: record.key,
            version: record.version.clone(),
            evidence: Evidence {
                digest: evidence.digest,
                ..Evidence::default()
            },
        });
        known.evidence.merge(evidence);
        if self.verified.len() > self.most_verified {
            self.verified.retain(|_, verified| {
                let committed = state.committed(&verified.key);
                committed.is_none_or(|committed| committed.version < verified.version)
            });
            // Looked through again when it has doubled: a cost in proportion to what comes in.
            self.most_verified = MOST_WAITING.max(self.verified.len() * 2);
        }
    }
}

#[cfg(test)]
mod tests;
