//! How far this Region's history has come, and how far each peer's had when it last spoke
//! (invariant A5).

use kms_types::Region;

use super::{
    State,
    table::{StoredKey, Table},
};
use crate::{LeadershipId, MAX_LEADERSHIPS, PeerPosition, RegionPosition, SignedPosition};

/// By the log index at which each began.
pub(super) type Leaderships = Table<b'O', u64, LeadershipId>;

/// The last position that each peer sent.
pub(super) type PositionsOfPeers = Table<b'H', Region, PeerPosition>;

/// The same as it was signed, so that no peer can invent it.
pub(super) type SignedPositions = Table<b'N', Region, SignedPosition>;

impl StoredKey for Region {
    fn write(&self, bytes: &mut Vec<u8>) {
        bytes.extend_from_slice(self.as_str().as_bytes());
    }

    fn read(bytes: &[u8]) -> Option<Self> {
        std::str::from_utf8(bytes).ok()?.parse().ok()
    }
}

impl State {
    /// The leadership of the leader that last began to speak to other Regions.
    pub fn leadership(&self) -> Option<LeadershipId> {
        let last = self.tables.leaderships.get_max();
        last.map(|(_, leadership)| *leadership)
    }

    /// True when this Region's history goes through the position: its leader had this leadership
    /// and had applied this index.
    pub fn has_been_at(&self, position: &RegionPosition) -> bool {
        let leaderships = &self.tables.leaderships;
        let mut newest_first = leaderships.iter().rev();
        let began = newest_first.find(|(_, leadership)| **leadership == position.leadership);
        // Never held here, or longer ago than MAX_LEADERSHIPS: nothing proves the position.
        let Some((start, _)) = began else {
            return false;
        };
        // From the next leadership on, entries have other names: a position in this one beyond that
        // belongs to a history that was lost (docs/adr/0019).
        let next = leaderships.range(start + 1..).next();
        *start <= position.index && next.is_none_or(|(next, _)| position.index < *next)
    }

    /// Returns the log index at which a leadership began.
    pub fn leadership_start(&self, id: LeadershipId) -> Option<u64> {
        let mut newest_first = self.tables.leaderships.iter().rev();
        newest_first.find_map(|(index, known)| (*known == id).then_some(*index))
    }

    /// The last position that a peer sent, if the peer still has the incarnation that sent it.
    pub fn peer_position(&self, peer: &Region) -> Option<&RegionPosition> {
        self.peer_memory(peer).map(|known| &known.position)
    }

    /// The same with the incarnation, which the directory here calls the present one.
    pub fn peer_memory(&self, peer: &Region) -> Option<&PeerPosition> {
        let voter = self.directory()?.voters.get(peer)?;
        let known = self.tables.peer_positions.get(peer);
        known.filter(|known| known.incarnation == voter.incarnation)
    }

    /// The peer's signature under the position that is remembered of it.
    pub fn signed_position(&self, peer: &Region) -> Option<&SignedPosition> {
        let known = self.peer_memory(peer)?;
        let signed = self.tables.signed_positions.get(peer);
        signed.filter(|signed| signed.position == *known)
    }

    /// Only with the position itself, which may be a newer one.
    pub(crate) fn keep_signed_position(&mut self, peer: &Region, signed: &SignedPosition) {
        if self.peer_memory(peer) == Some(&signed.position) {
            let table = &mut self.tables.signed_positions;
            table.put(peer.clone(), signed.clone());
        }
    }

    pub(crate) fn put_leadership(&mut self, index: u64, leadership: LeadershipId) {
        let leaderships = &mut self.tables.leaderships;
        leaderships.put(index, leadership);
        while leaderships.len() > MAX_LEADERSHIPS {
            let Some(oldest) = leaderships.get_min().map(|(index, _)| *index) else {
                return;
            };
            leaderships.remove(&oldest);
        }
    }

    pub(crate) fn put_peer_position(&mut self, peer: Region, position: PeerPosition) {
        let positions = &mut self.tables.peer_positions;
        positions.put(peer, position);
    }

    /// Drops the positions of incarnations that are not in the directory any more.
    pub(crate) fn forget_peer_positions(&mut self) {
        let peers = self.tables.peer_positions.keys();
        let gone: Vec<Region> = peers
            .filter(|peer| self.peer_position(peer).is_none())
            .cloned()
            .collect();
        for peer in gone {
            let positions = &mut self.tables.peer_positions;
            positions.remove(&peer);
            let signed = &mut self.tables.signed_positions;
            signed.remove(&peer);
        }
    }
}
