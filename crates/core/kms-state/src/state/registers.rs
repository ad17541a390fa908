//! What this Region keeps as a voter, one register for each multi-Region key (rule 3); by the log
//! index of its last committed change, for the Regions that pull (rule 10), and those in which
//! something is unfinished.

use imbl::{OrdMap, OrdSet};
use kms_types::{KeyId, KeyIdKind, Region};
use std::{
    ops::Bound::{Excluded, Included, Unbounded},
    sync::Arc,
};

use super::{
    State,
    table::{Record, StoredTable, Table},
};
use crate::{Change, ControlRecord, DecodeError, Register};

#[derive(Debug, Clone, Default)]
pub(super) struct Registers {
    rows: Table<b'R', KeyId, Arc<Register>>,
    by_sequence: OrdSet<(u64, KeyId)>,
    unsettled: OrdSet<KeyId>,
    /// How many keys have a staged material, by [`regions_of`] their newest records.
    rotations: OrdMap<Vec<Region>, usize>,
}

impl StoredTable for Registers {
    const BYTE: u8 = b'R';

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
        let (key, register) = self.rows.restore_row(key, value)?;
        self.index(key, &register);
        Ok(())
    }
}

impl Registers {
    fn put(&mut self, key: KeyId, register: Register) {
        let register = Arc::new(register);
        let old = self.rows.put(key, register.clone());
        if let Some(old) = old {
            self.by_sequence.remove(&(old.sequence, key));
            self.count_rotation(&old, |count| count.saturating_sub(1));
        }
        self.index(key, &register);
    }

    fn index(&mut self, key: KeyId, register: &Register) {
        // Peers pull committed records only: what was merely accepted has no effect (rule 1).
        if register.committed.is_some() {
            self.by_sequence.insert((register.sequence, key));
        }
        if register.is_unsettled() {
            self.unsettled.insert(key);
        } else {
            self.unsettled.remove(&key);
        }
        self.count_rotation(register, |count| count + 1);
    }

    fn count_rotation(&mut self, register: &Register, change: fn(usize) -> usize) {
        let newest = match register.has_outstanding() {
            true => &register.accepted,
            false => &register.committed,
        };
        if let Some(record) = newest.as_ref().filter(|record| record.staged().is_some()) {
            let count = self.rotations.entry(regions_of(record)).or_insert(0);
            *count = change(*count);
        }
    }
}

/// Who has to act for a rotation: the primary, then the active members.
fn regions_of(record: &ControlRecord) -> Vec<Region> {
    let primary = std::iter::once(&record.primary);
    primary.chain(record.active_members()).cloned().collect()
}

impl State {
    /// The acceptor state of a multi-Region key.
    pub fn register(&self, key: &KeyId) -> Option<&Arc<Register>> {
        self.tables.registers.rows.get(key)
    }

    /// The newest control record of a key that is known here to be agreed on.
    pub fn committed(&self, key: &KeyId) -> Option<&Arc<ControlRecord>> {
        self.register(key)?.committed.as_ref()
    }

    /// Every register, in key order.
    pub fn registers(&self) -> impl Iterator<Item = (&KeyId, &Arc<Register>)> {
        self.tables.registers.rows.iter()
    }

    /// Every register after `after` in key order.
    pub fn registers_after(
        &self,
        after: Option<KeyId>,
    ) -> impl Iterator<Item = (&KeyId, &Arc<Register>)> {
        let from = after.map_or(Unbounded, Excluded);
        self.tables.registers.rows.range((from, Unbounded))
    }

    /// Registers whose committed record changed after log index `sequence`, oldest first.
    pub fn registers_since(&self, sequence: u64) -> impl Iterator<Item = (u64, KeyId)> + '_ {
        let lowest = KeyId::from_parts(KeyIdKind::SingleRegion, [0; 16]);
        let first = Included((sequence.saturating_add(1), lowest));
        let by_sequence = &self.tables.registers.by_sequence;
        by_sequence.range((first, Unbounded)).copied()
    }

    /// The log index of the newest change of any committed record.
    pub fn register_sequence(&self) -> u64 {
        let newest = self.tables.registers.by_sequence.get_max();
        newest.map_or(0, |(sequence, _)| *sequence)
    }

    /// Keys whose register waits for the Region protocol to finish something
    /// ([`Register::is_unsettled`]).
    pub fn unsettled(&self) -> impl ExactSizeIterator<Item = &KeyId> {
        self.tables.registers.unsettled.iter()
    }

    /// How many keys with the primary and the active members of this record are being rotated.
    /// Takes no time.
    pub fn rotations_like(&self, record: &ControlRecord) -> usize {
        let counts = &self.tables.registers.rotations;
        counts.get(&regions_of(record)).copied().unwrap_or(0)
    }

    pub(crate) fn put_register(&mut self, key: KeyId, register: Register) {
        self.tables.registers.put(key, register);
    }
}
