//! The outcomes of recent proposals, so that a repeated one has one effect (invariant B4).

use imbl::OrdMap;
use kms_types::{ProposalId, Timestamp, limits};
use serde::{Deserialize, Serialize};
use std::sync::Arc;

use super::{
    State,
    table::{Record, StoredKey, StoredTable, Table},
};
use crate::{Change, DecodeError, Outcome};

/// What became of a proposal.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Remembered {
    pub(crate) index: u64,
    pub(crate) at: Timestamp,
    pub(crate) outcome: Outcome,
}

#[derive(Debug, Clone, Default)]
pub(super) struct Proposals {
    rows: Table<b'P', ProposalId, Arc<Remembered>>,
    by_index: OrdMap<u64, ProposalId>,
}

impl StoredKey for ProposalId {
    fn write(&self, bytes: &mut Vec<u8>) {
        bytes.extend_from_slice(self.bytes());
    }

    fn read(bytes: &[u8]) -> Option<Self> {
        bytes.try_into().ok().map(Self::from_random)
    }
}

impl StoredTable for Proposals {
    const BYTE: u8 = b'P';

    fn record_count(&self) -> usize {
        self.rows.record_count()
    }

    fn records(&self) -> impl Iterator<Item = Record> {
        self.rows.records()
    }

    fn changes_since(&self, earlier: &Self) -> impl Iterator<Item = Change> {
        self.rows.changes_since(&earlier.rows)
    }

    fn restore(&mut self, key: &[u8], value: &[u8]) -> Result<(), DecodeError> {
        let (id, remembered) = self.rows.restore_row(key, value)?;
        self.by_index.insert(remembered.index, id);
        Ok(())
    }
}

impl Proposals {
    fn put(&mut self, id: ProposalId, remembered: Remembered) {
        self.by_index.insert(remembered.index, id);
        self.rows.put(id, Arc::new(remembered));
    }

    /// Drops outcomes that nobody can ask for any more, oldest first.
    fn forget_old(&mut self, now: Timestamp) {
        while let Some((index, id)) = self.oldest_forgettable(now) {
            self.by_index.remove(&index);
            self.rows.remove(&id);
        }
    }

    /// A number of outcomes is always kept, and more of them while they are young, but never more
    /// than the limit.
    fn oldest_forgettable(&self, now: Timestamp) -> Option<(u64, ProposalId)> {
        let (always, at_most) = limits::REMEMBERED_PROPOSALS;
        let kept = self.by_index.len();
        let (index, id) = self.by_index.get_min()?;
        let age_ms = now.millis_since(self.rows.get(id)?.at);
        let is_old = age_ms > limits::REMEMBERED_MS;
        (kept > at_most || kept > always && is_old).then_some((*index, *id))
    }
}

impl State {
    pub(crate) fn remembered(&self, id: &ProposalId) -> Option<&Outcome> {
        let proposals = &self.tables.proposals.rows;
        proposals.get(id).map(|remembered| &remembered.outcome)
    }

    pub(crate) fn remember(&mut self, id: ProposalId, remembered: Remembered) {
        self.tables.proposals.put(id, remembered);
    }

    pub(crate) fn forget_proposals(&mut self) {
        let now = self.region_time();
        self.tables.proposals.forget_old(now);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn remember(proposals: &mut Proposals, index: u64, at_ms: u64) {
        let id = ProposalId::from_random(u128::from(index).to_be_bytes());
        let remembered = Remembered {
            index,
            at: Timestamp::from_millis(at_ms),
            outcome: Outcome::Applied,
        };
        proposals.put(id, remembered);
    }

    fn kept_at(proposals: &mut Proposals, now_ms: u64) -> usize {
        let now = Timestamp::from_millis(now_ms);
        proposals.forget_old(now);
        proposals.rows.len()
    }

    #[test]
    fn b4_young_and_newest_outcomes_are_remembered() {
        let mut proposals = Proposals::default();
        (1..=2_000).for_each(|index| remember(&mut proposals, index, 20_000));
        (2_001..=5_000).for_each(|index| remember(&mut proposals, index, 60_000));
        assert_eq!(
            kept_at(&mut proposals, 100_000),
            3_000,
            "the old ones beyond the newest are gone, the young ones stay"
        );
        let mut proposals = Proposals::default();
        (1..=2_000).for_each(|index| remember(&mut proposals, index, 20_000));
        assert_eq!(
            kept_at(&mut proposals, 100_000),
            limits::REMEMBERED_PROPOSALS.0
        );
    }
}
