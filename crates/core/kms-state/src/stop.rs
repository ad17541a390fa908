//! Stops and bounds: restrictions that operators put on a key in every Region (rules 15 and 16).

use kms_types::KeyId;
use serde::{Deserialize, Serialize};

use crate::SignedOrder;

/// One stop or bound of a key. The whole value is its identity.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Restriction {
    /// The key.
    pub key: KeyId,
    /// Counts the key's restrictions from 1.
    pub number: u64,
    /// Random. Operators on two sides of a partition may choose the same number.
    pub nonce: u64,
    /// Stop or bound.
    pub kind: RestrictionKind,
}

/// How a key is restricted.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum RestrictionKind {
    /// Cryptographic operations are refused.
    Stop,
    /// Cryptographic operations need a lease from a majority of Regions.
    Bound {
        /// The longest time that a Region may serve the key after a majority has stopped it.
        bound_ms: u64,
    },
}

/// The stage of a restriction. It only moves forward, so orders may arrive in any sequence.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum RestrictionStage {
    /// An operator has ordered it.
    Imposed,
    /// An operator has seen it in force in every Region. Used for bounds only.
    Confirmed,
    /// An operator has ended it.
    Lifted,
}

/// An order about a restriction, whose signature has been verified.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StopOrder {
    /// The restriction.
    pub restriction: Restriction,
    /// The stage that the order moves it to.
    pub stage: RestrictionStage,
    /// The signed form, which is passed on to other Regions.
    pub signed: SignedOrder,
}

/// Whether restrictions allow cryptographic operations with a key.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum KeyAccess {
    /// No restriction prevents them.
    Allowed,
    /// The key is stopped.
    Stopped,
    /// The key has a bound, and the node has no lease that is recent enough.
    LeaseExpired,
}

impl Restriction {
    /// Returns the length of a bound, or `None` for a stop.
    pub fn bound_ms(&self) -> Option<u64> {
        match self.kind {
            RestrictionKind::Stop => None,
            RestrictionKind::Bound { bound_ms } => Some(bound_ms),
        }
    }

    /// Returns `true` for a stop.
    pub fn is_stop(&self) -> bool {
        self.kind == RestrictionKind::Stop
    }
}
