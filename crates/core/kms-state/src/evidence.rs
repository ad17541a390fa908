//! What proves that a control record or a directory was agreed on (invariant K1): the signatures of
//! those who accepted it. It lies beside what it proves and travels with it, so that it does not
//! matter who brings a record. How it is made and judged is in kms-region's `notary`.

use kms_crypto::Signature;
use kms_types::{Incarnation, KeyId, RecordVersion, Region};
use serde::{Deserialize, Serialize};
use std::sync::Arc;

use crate::{Directory, PeerPosition, SmallMap};

/// One Region's signature: it has accepted exactly this value by the rules, or knows it to be
/// agreed on.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Endorsement {
    /// The history that stands for it.
    pub incarnation: Incarnation,
    /// Over deployment, incarnation and the digest of the value.
    pub signature: Signature,
}

/// Endorsements by Region.
pub type Endorsements = SmallMap<Region, Endorsement>;

/// Who stands for one value.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Evidence {
    /// SHA-256 of the encoded value.
    pub digest: [u8; 32],
    /// The signatures. The Region that keeps them leaves out its own, which it can make at any
    /// time.
    #[serde(with = "crate::small_map")]
    pub endorsements: Endorsements,
    /// The operator's command that led to it, where no majority or no record speaks for it.
    pub order: Option<Arc<SignedOrder>>,
}

/// An operator's command as it was signed on the operator's machine. Regions show it to each other;
/// what it says is read in kms-region's `order`.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SignedOrder {
    /// The encoded order.
    #[serde(with = "serde_bytes")]
    pub order: Vec<u8>,
    /// The operator's certificate, in DER.
    #[serde(with = "serde_bytes")]
    pub certificate: Vec<u8>,
    /// The signature over `order` by the certificate's key.
    #[serde(with = "serde_bytes")]
    pub signature: Vec<u8>,
}

/// A directory with what proves it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProvenDirectory {
    /// The directory.
    pub directory: Directory,
    /// Who stands for it.
    pub evidence: Evidence,
}

/// Evidence on its way into the state, with the command that it belongs to.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Proof {
    /// Of a control record.
    Record {
        /// The key.
        key: KeyId,
        /// The version of the record.
        version: RecordVersion,
        /// Who stands for it.
        evidence: Evidence,
    },
    /// Of a directory.
    Directory(Box<ProvenDirectory>),
    /// That a peer's history had come so far: it must not be told of what it never was.
    Position {
        /// The peer.
        region: Region,
        /// How far.
        signed: SignedPosition,
    },
}

/// A position as its own Region has signed it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SignedPosition {
    /// The position.
    pub position: PeerPosition,
    /// Over deployment, incarnation and position.
    pub signature: Signature,
}

/// Bytes that say nothing to a reader are not printed.
impl std::fmt::Debug for SignedOrder {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("SignedOrder(..)")
    }
}

impl Evidence {
    /// Adds what `other` knows about the same value; about another one it says nothing.
    pub fn merge(&mut self, other: Self) {
        if self.digest == other.digest {
            self.endorsements.extend(other.endorsements);
            self.order = other.order.or(self.order.take());
        }
    }
}
