//! Round robin over more keys than are dealt with at a time.

use kms_types::KeyId;
use std::{
    collections::BTreeMap,
    ops::Bound::{Excluded, Unbounded},
};

/// Where the last lot has ended; nowhere if that was the end.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Cursor(Option<KeyId>);

impl Cursor {
    /// The next keys in their order. After fewer than `most`, the next lot begins anew.
    pub(crate) fn next_lot<T>(&mut self, all: &BTreeMap<KeyId, T>, most: usize) -> Vec<KeyId> {
        let rest = all.range((self.0.map_or(Unbounded, Excluded), Unbounded));
        let lot: Vec<KeyId> = rest.map(|(key, _)| *key).take(most).collect();
        self.0 = lot.last().copied().filter(|_| lot.len() == most);
        lot
    }
}
