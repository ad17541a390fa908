//! Alarms about past events, which stay until an operator acknowledges them.

use kms_types::Timestamp;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

use super::{State, table::Table};
use crate::Level;

/// A hostile Region can cause events at will, so repeats within this time are not logged.
const REPEAT_MS: u64 = 60_000;

pub(super) type Alarms = Table<b'a', (), BTreeMap<AlarmKind, StoredAlarm>>;

/// An event that needs an operator's decision, and that no later look at the state would reveal.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum AlarmKind {
    /// A key was promoted without a majority.
    UnsafePromotion,
    /// A Region changed the directory without a majority.
    ForcedDirectory,
    /// The last Region that held a key has left.
    KeyLost,
    /// The identity home moved without the response of a running Region.
    IdentitiesUnchecked,
    /// A key's new material was lost with the old primary.
    RotationAbandoned,
    /// A key's imported material was given up before its rotation.
    ImportAbandoned,
    /// A Region sent a message in the name of another.
    Impersonation,
}

/// All unacknowledged events of one kind. One promotion may concern every key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredAlarm {
    /// The kind.
    pub kind: AlarmKind,
    /// The time of the first event.
    pub since: Timestamp,
    /// The time of the last one, to the minute.
    pub last_at: Timestamp,
    /// The first keys or Regions concerned.
    pub subjects: BTreeSet<String>,
    /// Whether there are further ones.
    pub has_more: bool,
}

impl StoredAlarm {
    /// The most subjects that an alarm names.
    pub const MAX_SUBJECTS: usize = 8;
}

impl State {
    /// Returns the alarms that no operator has acknowledged.
    pub fn stored_alarms(&self) -> impl Iterator<Item = &StoredAlarm> {
        self.tables.alarms.values().flat_map(BTreeMap::values)
    }

    /// Returns `true` if raising this alarm would change nothing.
    pub fn has_alarm(&self, kind: AlarmKind, subject: &str) -> bool {
        self.stored_alarms().any(|it| {
            it.kind == kind
                && (it.has_more || it.subjects.contains(subject))
                && self.calendar_time().millis_since(it.last_at) < REPEAT_MS
        })
    }

    pub(crate) fn raise_alarm(&mut self, kind: AlarmKind, subject: &str) {
        if self.level() < Level::STORED_ALARMS || self.has_alarm(kind, subject) {
            return;
        }
        let mut alarms = self.tables.alarms.get(&()).cloned().unwrap_or_default();
        let alarm = alarms.entry(kind).or_insert(StoredAlarm {
            kind,
            since: self.calendar_time(),
            last_at: self.calendar_time(),
            subjects: BTreeSet::new(),
            has_more: false,
        });
        alarm.last_at = self.calendar_time();
        if alarm.subjects.len() < StoredAlarm::MAX_SUBJECTS {
            alarm.subjects.insert(subject.to_owned());
        }
        alarm.has_more |= !alarm.subjects.contains(subject);
        self.tables.alarms.put((), alarms);
    }

    pub(crate) fn acknowledge_alarms(&mut self, seen: &[StoredAlarm]) {
        if let Some(mut alarms) = self.tables.alarms.get(&()).cloned() {
            alarms.retain(|_, alarm| !seen.contains(alarm));
            self.tables.alarms.put((), alarms);
        }
    }
}
