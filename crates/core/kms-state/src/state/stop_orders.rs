//! The newest order for each stop and bound (rules 15 and 16).
//!
//! Rows are never deleted: the order that lifts a restriction keeps a replay from imposing it
//! again.

use imbl::{OrdMap, OrdSet};
use kms_types::KeyId;
use serde::{Deserialize, Serialize};
use std::{
    ops::{Bound, RangeInclusive},
    sync::Arc,
};

use super::{
    State,
    table::{Record, StoredTable, Table},
};
use crate::{
    Change, DecodeError, KeyAccess, Level, Restriction, RestrictionKind, RestrictionStage,
    ServiceAct, StopOrder,
};

type Rows = Table<b's', u64, Row>;

#[derive(Debug, Clone, Default)]
pub(super) struct StopOrders {
    /// By sequence number, which counts the orders as this Region applies them.
    rows: Rows,
    sequences: OrdMap<Restriction, u64>,
    in_force: OrdMap<Restriction, RestrictionStage>,
    /// The length and sequence number of each bound in force.
    bounds: OrdSet<(u64, u64)>,
    /// Bounds that are lifted but still in force, by sequence number.
    lifted_bounds: OrdMap<u64, Restriction>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct Row {
    order: Arc<StopOrder>,
    is_in_force: bool,
}

impl State {
    /// Returns whether stops and bounds allow cryptographic operations with a key.
    pub fn key_access(&self, key: KeyId) -> KeyAccess {
        if self.tables.stop_orders.rows.is_empty() {
            return KeyAccess::Allowed;
        }
        if self.rules.is_stopped(self, key) {
            return KeyAccess::Stopped;
        }
        // The last quarter is the margin for a clock that runs slow.
        let is_leased = |bound_ms: u64| self.lease_age_ms.is_some_and(|age| age < bound_ms / 4 * 3);
        let mut bounds = self.restrictions_of(key).filter_map(|(r, _)| r.bound_ms());
        match bounds.all(is_leased) {
            true => KeyAccess::Allowed,
            false => KeyAccess::LeaseExpired,
        }
    }

    /// Marks this view as containing every stop that a majority of Regions had `age_ms` ago.
    /// Without the mark, keys with a bound cannot be used.
    #[must_use]
    pub fn with_lease_age(mut self, age_ms: Option<u64>) -> Self {
        self.lease_age_ms = age_ms;
        self
    }

    /// Returns the restrictions that are in force on a key.
    pub fn restrictions_of(
        &self,
        key: KeyId,
    ) -> impl Iterator<Item = (Restriction, RestrictionStage)> {
        let in_force = self.tables.stop_orders.in_force.range(range_of(key));
        in_force.map(|(restriction, stage)| (*restriction, *stage))
    }

    /// Returns the highest number among a key's restrictions, including lifted ones, or 0.
    pub fn last_restriction_number(&self, key: KeyId) -> u64 {
        let mut all = self.tables.stop_orders.sequences.range(range_of(key));
        all.next_back().map_or(0, |(last, _)| last.number)
    }

    /// Returns the newest order for a restriction.
    pub fn stop_order(&self, restriction: &Restriction) -> Option<&StopOrder> {
        Some(&self.tables.stop_orders.find(restriction)?.1.order)
    }

    /// Returns `true` if a restriction has reached or passed a stage in this Region.
    pub fn has_stop_order(&self, restriction: &Restriction, stage: RestrictionStage) -> bool {
        let row = self.tables.stop_orders.find(restriction);
        row.is_some_and(|(_, row)| row.order.stage >= stage)
    }

    /// Returns the sequence number of the newest order, including those of rule 17, or 0.
    pub fn stop_sequence(&self) -> u64 {
        let stop = self.tables.stop_orders.rows.get_max().map(|row| row.0);
        let other = self.tables.deployment_orders.get_max().map(|row| row.0);
        stop.max(other).unwrap_or(0)
    }

    /// Returns the orders that follow a sequence number, with their own.
    pub fn stop_orders_after(&self, sequence: u64) -> impl Iterator<Item = (u64, &StopOrder)> {
        let later = (Bound::Excluded(sequence), Bound::Unbounded);
        let rows = self.tables.stop_orders.rows.range(later);
        rows.map(|(sequence, row)| (*sequence, &*row.order))
    }

    /// Returns the orders of all restrictions that are in force.
    pub fn stop_orders_in_force(&self) -> impl Iterator<Item = &StopOrder> {
        let rows = self.tables.stop_orders.rows.values();
        rows.filter(|row| row.is_in_force).map(|row| &*row.order)
    }

    /// Returns the shortest bound that is in force on any key.
    pub fn shortest_bound_ms(&self) -> Option<u64> {
        let shortest = self.tables.stop_orders.bounds.get_min();
        shortest.map(|(bound_ms, _)| *bound_ms)
    }

    /// Returns the bounds that are lifted but not yet released, with their sequence numbers.
    pub fn lifted_bounds(&self) -> impl Iterator<Item = (u64, Restriction)> {
        let lifted = self.tables.stop_orders.lifted_bounds.iter();
        lifted.map(|(sequence, bound)| (*sequence, *bound))
    }

    /// Adds orders to the state of a backup, before [`Self::restored`].
    #[must_use]
    pub fn with_stop_orders(&self, orders: &[StopOrder]) -> Self {
        let mut state = self.clone();
        for order in orders {
            state.store_stop_order(order);
        }
        state
    }

    pub(crate) fn apply_stop_order(&mut self, order: &StopOrder) {
        let StopOrder {
            restriction, stage, ..
        } = *order;
        if self.store_stop_order(order)
            && let Some(key) = self.key(&restriction.key)
        {
            let act = ServiceAct::RestrictionChanged { restriction, stage };
            self.note(key.account, restriction.key, act);
        }
    }

    pub(crate) fn release_bound(&mut self, bound: &Restriction) {
        let table = &mut self.tables.stop_orders;
        if let Some((sequence, row)) = table.find(bound)
            && row.order.stage == RestrictionStage::Lifted
        {
            let order = row.order.clone();
            table.put(
                sequence,
                Row {
                    order,
                    is_in_force: false,
                },
            );
        }
    }

    /// Returns `false` if nothing changed.
    fn store_stop_order(&mut self, order: &StopOrder) -> bool {
        if self.level() < Level::KEY_STOPS || self.has_stop_order(&order.restriction, order.stage) {
            return false;
        }
        let row = Row {
            // A lifted bound stays in force until it is released (rule 16).
            is_in_force: order.stage != RestrictionStage::Lifted || !order.restriction.is_stop(),
            order: Arc::new(order.clone()),
        };
        let sequence = self.stop_sequence() + 1;
        self.tables.stop_orders.put(sequence, row);
        true
    }
}

impl StopOrders {
    fn find(&self, restriction: &Restriction) -> Option<(u64, &Row)> {
        let sequence = self.sequences.get(restriction)?;
        Some((*sequence, self.rows.get(sequence)?))
    }

    fn put(&mut self, sequence: u64, row: Row) {
        let restriction = row.order.restriction;
        if let Some(earlier) = self.sequences.remove(&restriction) {
            self.rows.remove(&earlier);
            self.in_force.remove(&restriction);
            if let Some(bound_ms) = restriction.bound_ms() {
                self.bounds.remove(&(bound_ms, earlier));
                self.lifted_bounds.remove(&earlier);
            }
        }
        self.index(sequence, &row);
        self.rows.put(sequence, row);
    }

    fn index(&mut self, sequence: u64, row: &Row) {
        let StopOrder {
            restriction, stage, ..
        } = *row.order;
        self.sequences.insert(restriction, sequence);
        if !row.is_in_force {
            return;
        }
        self.in_force.insert(restriction, stage);
        if let Some(bound_ms) = restriction.bound_ms() {
            self.bounds.insert((bound_ms, sequence));
            if stage == RestrictionStage::Lifted {
                self.lifted_bounds.insert(sequence, restriction);
            }
        }
    }
}

impl StoredTable for StopOrders {
    const BYTE: u8 = Rows::BYTE;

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
        let (sequence, row) = self.rows.restore_row(key, value)?;
        self.index(sequence, &row);
        Ok(())
    }
}

fn range_of(key: KeyId) -> RangeInclusive<Restriction> {
    let limit = |number, kind| Restriction {
        key,
        number,
        nonce: number,
        kind,
    };
    limit(0, RestrictionKind::Stop)..=limit(u64::MAX, RestrictionKind::Bound { bound_ms: u64::MAX })
}
