//! How far a Region's history has come, so that one that was rolled back is found out (invariant
//! A5).
//!
//! Every leader that begins to speak to other Regions writes an entry with a random name for its
//! leadership. A leadership and a log index are a position: a Region that lost the end of its log
//! goes on under other names, so that its history never goes through the lost positions again.
//! Peers remember the last position that they received from each other, in the same entry as what
//! came with it.

use kms_types::{Incarnation, Region};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// Leaderships that a Region remembers. A position in an older one counts as one that its history
/// does not go through, so that a Region whose peer was away for longer has to be rebuilt
/// (docs/adr/0019).
pub const MAX_LEADERSHIPS: usize = 4096;

/// The random name of one leader's leadership.
#[derive(
    Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub struct LeadershipId(pub [u8; 16]);

/// One moment of a Region's history.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct RegionPosition {
    /// The leadership that the Region's leader held.
    pub leadership: LeadershipId,
    /// A log index that it had applied in it.
    pub index: u64,
}

/// The last position that a peer sent.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct PeerPosition {
    /// The peer's incarnation; a new one has a new history.
    pub incarnation: Incarnation,
    /// The position.
    pub position: RegionPosition,
}

/// The positions that came with the messages from which a command follows.
pub type PeerPositions = BTreeMap<Region, PeerPosition>;
