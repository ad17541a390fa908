//! `meridian region status`: what operators see of the link to other Regions.

use kms_types::{KeyId, MaterialId, Region, Timestamp};
use std::collections::BTreeMap;

use super::Machine;
use crate::{IdentityStatus, UnfinishedPromotions, rotate::laggards};

/// What an operator may want to know about the link to other Regions.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Status {
    /// Every other voter.
    pub peers: BTreeMap<Region, PeerStatus>,
    /// Keys for which something is to be installed, handed over or adopted.
    pub watched_keys: usize,
    /// Keys whose control record is being agreed on.
    pub unsettled_keys: usize,
    /// Those of them that a candidate has left unfinished, by the primary that should take them
    /// back.
    pub unfinished: BTreeMap<Region, UnfinishedPromotions>,
    /// The identity records.
    pub identity: IdentityStatus,
}

/// One other voter as this Region's leader knows it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PeerStatus {
    /// When its last message came, in the driver's time.
    pub last_heard: Option<Timestamp>,
    /// When everything that it had committed was last known here, or when it was first waited for.
    pub level_at: Timestamp,
    /// Its log index up to which its committed records are known here.
    pub cursor: u64,
    /// Its newest position, as it said last.
    pub sequence: u64,
}

impl PeerStatus {
    /// How far this Region's knowledge of the peer is behind, in log entries.
    pub fn lag(&self) -> u64 {
        self.sequence.saturating_sub(self.cursor)
    }
}

/// A rotation that waits for members.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HeldUp {
    /// The key.
    pub key: KeyId,
    /// The staged material.
    pub material: MaterialId,
    /// The members that have not installed it.
    pub regions: Vec<Region>,
    /// Since when, in the driver's time.
    pub since: Timestamp,
}

impl Machine {
    /// A summary for operators.
    pub fn status(&self) -> Status {
        let cx = &self.cx;
        let peers = cx.peers.iter().filter_map(|(region, peer)| {
            let pull = self.pulls.get(region)?;
            let status = PeerStatus {
                last_heard: peer.last_heard,
                level_at: pull.level_at,
                cursor: pull.cursor,
                sequence: pull.sequence,
            };
            Some((region.clone(), status))
        });
        Status {
            peers: peers.collect(),
            watched_keys: self.watched.count(),
            unsettled_keys: cx.state.unsettled().len(),
            unfinished: self.unfinished.promotions(),
            identity: self.identity.status(cx),
        }
    }

    /// Rotations that wait for members, in the order of their keys. Looks at every watched key.
    pub fn held_up(&self) -> Vec<HeldUp> {
        let cx = &self.cx;
        let held_up = self.watched.since().filter_map(|(key, since)| {
            let record = cx.committed(key)?;
            let (material, regions) = laggards(cx, &self.primary.acks, &record)?;
            Some(HeldUp {
                key: *key,
                material,
                regions,
                since,
            })
        });
        held_up.collect()
    }
}
