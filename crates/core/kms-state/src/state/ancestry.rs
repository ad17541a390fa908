//! What recoveries leave for later ones: the states that they saw, and the nodes that may no longer
//! sign backups (docs/adr/0035-backups.md).

use kms_crypto::KeyPin;
use kms_types::Incarnation;
use serde::{Deserialize, Serialize};
use std::{collections::BTreeSet, sync::Arc};

use super::{State, table::Table};
use crate::{LeadershipId, Level};

/// Keeps a row far below the size limit of a record.
const DIGESTS_PER_ROW: usize = 32_768;

/// A state with many digests takes several rows.
pub(super) type SeenStates = Table<b'w', u64, Arc<(SeenState, Vec<u64>)>>;

pub(super) type FormerNodes = Table<b'x', (), BTreeSet<KeyPin>>;

/// A state of this Region that a recovery read.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SeenState {
    /// Its incarnation.
    pub incarnation: Incarnation,
    /// Its last log entry.
    pub log_index: u64,
    /// Its leaderships, each with its first log entry.
    pub leaderships: Vec<(u64, LeadershipId)>,
    /// The keys of its nodes.
    pub nodes: BTreeSet<KeyPin>,
    /// What the recovery did with it.
    pub role: SeenRole,
}

/// What a recovery did with an earlier incarnation's state.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum SeenRole {
    /// It was read, and not chosen.
    LeftBehind,
    /// It was continued.
    Origin,
    /// None was found, and the Region was rebuilt without it.
    NotFound,
}

impl SeenState {
    /// Returns `true` if the recovery continued this state.
    pub fn is_origin(&self) -> bool {
        self.role == SeenRole::Origin
    }

    /// Returns `true` if this state's log went through `other`.
    pub fn continues(&self, other: &Self) -> bool {
        let mut newest_first = self.leaderships.iter().rev();
        let leadership_then = newest_first.find(|(start, _)| *start <= other.log_index);
        self.incarnation == other.incarnation
            && other.log_index <= self.log_index
            && leadership_then == other.leaderships.last()
    }
}

impl State {
    /// Returns the leaderships of this incarnation, each with its first log entry.
    pub fn leaderships(&self) -> Vec<(u64, LeadershipId)> {
        let rows = self.tables.leaderships.iter();
        rows.map(|(start, id)| (*start, *id)).collect()
    }

    /// Returns the states that recoveries have recorded, oldest record first.
    pub fn seen_states(&self) -> impl DoubleEndedIterator<Item = &SeenState> {
        self.tables.seen_states.values().map(|row| &row.0)
    }

    /// Returns the recorded states of one incarnation.
    pub fn seen_states_of(&self, incarnation: Incarnation) -> impl Iterator<Item = &SeenState> {
        self.seen_states()
            .filter(move |it| it.incarnation == incarnation)
    }

    /// Returns `true` if this state's directory has removed or replaced an incarnation.
    pub fn replaces(&self, incarnation: Incarnation) -> bool {
        self.directory()
            .is_some_and(|it| it.removed.contains_key(&incarnation))
    }

    /// Returns `true` if this state replaces an incarnation, or a recovery has left that behind.
    pub fn supersedes(&self, incarnation: Incarnation) -> bool {
        self.replaces(incarnation) || self.seen_states_of(incarnation).next().is_some()
    }

    /// Returns the digests of a recorded state's content. Only recoveries interpret them.
    pub fn seen_digests(&self, seen: &SeenState) -> BTreeSet<u64> {
        let rows = self.tables.seen_states.values();
        let own = rows.filter(|row| row.0 == *seen);
        own.flat_map(|row| row.1.iter().copied()).collect()
    }

    /// Records a state, from [`Level::ANCESTRY`] on.
    pub fn record_seen_state(&mut self, seen: &SeenState, digests: &[u64]) {
        if self.level() < Level::ANCESTRY {
            return;
        }
        let rows = &mut self.tables.seen_states;
        let parts = digests.chunks(DIGESTS_PER_ROW);
        for part in parts.chain(digests.is_empty().then_some(digests)) {
            rows.put(rows.len() as u64, Arc::new((seen.clone(), part.to_vec())));
        }
    }

    /// Returns `true` for the key of a node that was removed, or that a recovery has replaced.
    pub fn is_former_node(&self, key: &KeyPin) -> bool {
        let mut rows = self.tables.former_nodes.values();
        rows.any(|keys| keys.contains(key))
    }

    /// Records a change of the members' keys, from [`Level::SIGNED_BACKUPS`] on.
    pub fn replace_nodes(&mut self, before: &BTreeSet<KeyPin>, after: &BTreeSet<KeyPin>) {
        let known = self.tables.former_nodes.get(&()).cloned();
        let known = known.unwrap_or_default();
        let former = &(&known | before) - after;
        if self.level() >= Level::SIGNED_BACKUPS && former != known {
            self.tables.former_nodes.put((), former);
        }
        for key in before.difference(after) {
            self.record_removal(key);
        }
    }
}
