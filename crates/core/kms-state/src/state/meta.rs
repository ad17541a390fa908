//! What the Region is: its name, time and clock, and its place among the voters (rule 12).

use kms_types::{DeploymentId, Epoch, Incarnation, Region, Timestamp};
use serde::{Deserialize, Serialize};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use super::{
    State,
    table::{Record, StoredTable},
};
use crate::{
    Change, DecodeError, Directory, Level, OperatorKey, ProposedDirectory, RegionClock, decode,
    encode,
};

/// One record, written as a whole.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Meta {
    pub(crate) deployment: DeploymentId,
    pub(crate) region: Region,
    pub(crate) incarnation: Incarnation,
    pub(crate) directory: Directory,
    pub(crate) region_time: Timestamp,
    /// What the voters' clocks showed last, with the offset of a virtual clock. May go back.
    pub(crate) calendar: Timestamp,
    pub(crate) clock: RegionClock,
    /// The agreement on the generation after `directory`.
    pub(crate) next: DirectoryRegister,
    /// What the voters of the generation before may have agreed on is being read from them.
    pub(crate) survey_open: bool,
    /// False in a Region that came in and has not read the others' registers yet.
    pub(crate) votes: bool,
    /// Regions that no messages are exchanged with; this one for all.
    pub(crate) isolated: BTreeSet<Region>,
    /// The peer that remembers more of this Region's history than there is.
    pub(crate) rolled_back: Option<Region>,
    /// The rules and formats that the Region goes by.
    pub(crate) level: Level,
    /// Keys of operators who are none any more, and since when.
    pub(crate) revoked: BTreeMap<OperatorKey, Timestamp>,
}

/// One voter's acceptor state for the next directory.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct DirectoryRegister {
    pub(crate) promised: Option<Epoch>,
    pub(crate) accepted: Option<Box<ProposedDirectory>>,
    /// The Regions that have put a change to the vote here. Each may know it to be agreed on.
    pub(crate) proposers: BTreeSet<Region>,
}

/// Empty until the Region is bootstrapped.
#[derive(Debug, Clone, Default)]
pub(super) struct MetaTable(Option<Arc<Meta>>);

impl StoredTable for MetaTable {
    const BYTE: u8 = b'M';

    fn record_count(&self) -> usize {
        self.0.iter().count()
    }

    fn records(&self) -> impl Iterator<Item = Record> {
        let meta = self.0.iter();
        meta.map(|meta| (vec![Self::BYTE], encode(&**meta)))
    }

    fn changes_since(&self, earlier: &Self) -> impl Iterator<Item = Change> {
        // It is never taken away.
        let changed = self.0.iter().filter(|_| self.0 != earlier.0);
        changed.map(|meta| Change {
            key: vec![Self::BYTE],
            value: Some(encode(&**meta)),
        })
    }

    fn restore(&mut self, _: &[u8], value: &[u8]) -> Result<(), DecodeError> {
        self.0 = Some(Arc::new(decode(value)?));
        Ok(())
    }
}

impl MetaTable {
    pub(super) fn region(&self) -> Option<&Region> {
        self.0.as_ref().map(|meta| &meta.region)
    }

    fn put(&mut self, meta: Meta) {
        self.0 = Some(Arc::new(meta));
    }
}

impl State {
    pub(crate) fn meta(&self) -> Option<&Meta> {
        self.tables.meta.0.as_deref()
    }

    pub(crate) fn put_meta(&mut self, meta: Meta) {
        self.tables.meta.put(meta);
    }

    /// True once Bootstrap was applied.
    pub fn is_bootstrapped(&self) -> bool {
        self.meta().is_some()
    }

    /// The deployment, once bootstrapped.
    pub fn deployment(&self) -> Option<DeploymentId> {
        self.meta().map(|m| m.deployment)
    }

    /// This Region, once bootstrapped.
    pub fn region(&self) -> Option<&Region> {
        self.meta().map(|m| &m.region)
    }

    /// The identity of this Region's history, once bootstrapped.
    pub fn incarnation(&self) -> Option<Incarnation> {
        self.meta().map(|m| m.incarnation)
    }

    /// The voting Regions, once bootstrapped.
    pub fn directory(&self) -> Option<&Directory> {
        self.meta().map(|m| &m.directory)
    }

    /// Returns the key by which other Regions verify this one's messages.
    pub fn own_verifying_key(&self) -> Option<kms_crypto::VerifyingKey> {
        Some(self.directory()?.voters.get(self.region()?)?.verifying_key)
    }

    /// The next directory that this Region has accepted, while it is not known to be agreed on.
    pub fn next_directory(&self) -> Option<&ProposedDirectory> {
        self.meta()?.next.accepted.as_deref()
    }

    /// The highest ballot promised for the next directory.
    pub fn next_directory_promise(&self) -> Option<&Epoch> {
        self.meta()?.next.promised.as_ref()
    }

    /// True while what the voters of the generation before may have agreed on is being read from
    /// them (rule 12).
    pub fn is_survey_open(&self) -> bool {
        self.meta().is_some_and(|m| m.survey_open)
    }

    /// False in a Region that came in and has not read the others' registers yet: it has no vote
    /// (rule 12).
    pub fn has_vote(&self) -> bool {
        self.meta().is_some_and(|m| m.votes)
    }

    /// False for a Region whose incarnation is not in its own directory: it was removed.
    pub fn is_in_directory(&self) -> bool {
        self.meta().is_some_and(|m| {
            let voter = m.directory.voters.get(&m.region);
            voter.is_some_and(|voter| voter.incarnation == m.incarnation)
        })
    }

    /// The peer that found out that this Region went back to an earlier state (invariant A5).
    pub fn rolled_back(&self) -> Option<&Region> {
        self.meta()?.rolled_back.as_ref()
    }

    /// True for a Region that was removed, or that went back to an earlier state. It neither votes
    /// nor serves (invariant A5).
    pub fn is_excluded(&self) -> bool {
        let is_removed = self.is_bootstrapped() && !self.is_in_directory();
        is_removed || self.rolled_back().is_some()
    }

    /// Regions that an operator has this one exchange no messages with; this one itself stands for
    /// all.
    pub fn isolated(&self) -> impl Iterator<Item = &Region> {
        self.meta().into_iter().flat_map(|m| &m.isolated)
    }

    /// True when messages to and from `peer` are stopped.
    pub fn is_isolated_from(&self, peer: &Region) -> bool {
        self.meta()
            .is_some_and(|m| m.isolated.contains(peer) || m.isolated.contains(&m.region))
    }

    /// The replicated clock that every deadline is judged by; zero before the first tick. It never
    /// goes back, and follows a jump of the voters' clocks only once others have confirmed it
    /// (docs/adr/0037).
    pub fn region_time(&self) -> Timestamp {
        self.meta().map(|m| m.region_time).unwrap_or_default()
    }

    /// What the voters' clocks show, with the offset of a virtual clock: what calls and records are
    /// dated by. Clocks that were wrong are set right, so that it may go back.
    pub fn calendar_time(&self) -> Timestamp {
        self.meta().map(|m| m.calendar).unwrap_or_default()
    }

    /// The later of both: where a waiting period begins that nothing may shorten.
    pub fn latest_time(&self) -> Timestamp {
        self.region_time().max(self.calendar_time())
    }

    /// How far the voters' clocks are ahead of Region time, in milliseconds. More than moments when
    /// they have jumped and nobody has confirmed it.
    pub fn held_back_ms(&self) -> u64 {
        self.calendar_time().millis_since(self.region_time())
    }

    /// The rules and formats that this Region goes by (docs/adr/0040).
    pub fn level(&self) -> Level {
        self.meta().map_or(Level::FIRST, |m| m.level)
    }

    /// Since when an operator's certificate is revoked, by clocks outside; none if it is not.
    pub fn revoked_since(&self, key: &OperatorKey) -> Option<Timestamp> {
        self.meta()?.revoked.get(key).copied()
    }

    /// Which clock Region time follows.
    pub fn clock(&self) -> RegionClock {
        self.meta().map(|m| m.clock).unwrap_or_default()
    }

    /// What the voters' clocks show, and right clocks outside the cluster: without the offset of a
    /// virtual clock. Requests are dated by those (invariant B5).
    pub fn outside_time(&self) -> Timestamp {
        self.clock().clocks(self.calendar_time())
    }
}
