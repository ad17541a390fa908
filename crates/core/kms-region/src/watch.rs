//! Rules 4, 5 and 8: the keys that need attention, because something is to be installed, handed
//! over or adopted. They are few, unless a Region is away: then a pass looks at those of which
//! something was heard, and at the others in turn (docs/adr/0005-region-protocol.md).

use kms_state::{ControlRecord, Phase};
use kms_types::{KeyId, MaterialId, RecordVersion, Timestamp};
use std::collections::{BTreeMap, BTreeSet};

use crate::{MAX_ITEMS, acks::Acks, context::Context, cursor::Cursor, install::missing};

/// So many are all looked at in every pass.
const FEW: usize = 64;
/// Of more, so many have their turn every `resend_ms`; and so many that were touched, in a pass.
const TURN: usize = 2 * MAX_ITEMS;

/// The keys that one pass looks at. Some may be watched no more.
pub(crate) type Turn = BTreeSet<KeyId>;

#[derive(Debug, Clone, Default)]
pub(crate) struct Watched {
    watches: BTreeMap<KeyId, Watch>,
    /// Something has happened to them since their last turn.
    touched: BTreeSet<KeyId>,
    /// Nothing could be done in their turn, and can be in a moment.
    deferred: BTreeSet<KeyId>,
    /// Among all, and when it moves on.
    cursor: Cursor,
    next_at: Timestamp,
}

/// One key that needs attention, and since when this machine has seen the same need.
#[derive(Debug, Clone)]
struct Watch {
    version: RecordVersion,
    awaited: Option<MaterialId>,
    /// When the need was noticed; the same awaited material is the same need under every version.
    since: Timestamp,
    /// How many members are joining, and since when it has been that many.
    joining: (usize, Timestamp),
    /// Since when its material is asked for; none before its turn, or while there is no room.
    sought_since: Option<Timestamp>,
    /// When an alarm about it was last raised.
    alarmed_at: Option<Timestamp>,
}

impl Watched {
    pub(crate) fn count(&self) -> usize {
        self.watches.len()
    }

    /// The next pass looks at the key, if it is watched. Without that it has its turn later.
    pub(crate) fn touch(&mut self, key: KeyId) {
        if self.watches.contains_key(&key) {
            self.touched.insert(key);
        }
    }

    /// The same, a little later.
    pub(crate) fn defer(&mut self, key: KeyId) {
        if self.count() > FEW && self.watches.contains_key(&key) {
            self.deferred.insert(key);
        }
    }

    /// Looks at a key whose committed record has changed, and touches it. Also one whose watch ends
    /// with that: so does what was asked and acknowledged about it.
    pub(crate) fn follow(&mut self, cx: &Context, key: KeyId, acks: &mut Acks) {
        self.touch(key);
        self.look_at(cx, key, acks);
        self.touch(key);
    }

    pub(crate) fn next_turn(&mut self, cx: &Context) -> Turn {
        let touched = std::iter::from_fn(|| self.touched.pop_first());
        let mut turn: Turn = touched.take(TURN).collect();
        if self.count() <= FEW {
            self.deferred.clear();
            turn.extend(self.watches.keys());
        } else if cx.now >= self.next_at {
            self.next_at = cx.now.plus_millis(cx.config.resend_ms);
            self.touched.append(&mut self.deferred);
            turn.extend(self.cursor.next_lot(&self.watches, TURN));
        }
        turn
    }

    /// When a pass is needed for keys that have not had their turn.
    pub(crate) fn next_at(&self, cx: &Context) -> Option<Timestamp> {
        match self.touched.is_empty() {
            true => (self.count() > FEW).then_some(self.next_at),
            false => Some(cx.now),
        }
    }

    /// The keys of a turn that are watched.
    pub(crate) fn among<'a>(&'a self, turn: &'a Turn) -> impl Iterator<Item = &'a KeyId> {
        turn.iter().filter(|key| self.watches.contains_key(key))
    }

    /// Each key with the time when its need was noticed.
    pub(crate) fn since(&self) -> impl Iterator<Item = (&KeyId, Timestamp)> {
        self.watches.iter().map(|(key, watch)| (key, watch.since))
    }

    /// Looks at a key whose committed record or material has changed. One that needs nothing any
    /// more waits for no acknowledgement either.
    pub(crate) fn look_at(&mut self, cx: &Context, key: KeyId, acks: &mut Acks) {
        let record = cx.committed(&key);
        let Some(record) = record.filter(|record| needs_watch(cx, record)) else {
            self.watches.remove(&key);
            acks.forget(&key);
            return;
        };
        let awaited = record.staged().or_else(|| record.pending_import());
        let awaited = awaited.map(|material| material.id);
        let version = record.version.clone();
        let count = record.joining_members().count();
        let joining = self.watches.get(&key).map(|watch| watch.joining);
        let joining = joining
            .filter(|it| it.0 == count)
            .unwrap_or((count, cx.now));
        match self.watches.get_mut(&key) {
            Some(watch) if watch.version == version => {}
            // A member has come or gone meanwhile: the rotation waits since it began.
            Some(watch) if awaited.is_some() && watch.awaited == awaited => {
                watch.version = version;
                watch.joining = joining;
            }
            _ => {
                let watch = Watch {
                    version,
                    awaited,
                    since: cx.now,
                    joining,
                    sought_since: None,
                    alarmed_at: None,
                };
                self.watches.insert(key, watch);
            }
        }
    }

    /// How long the same need of `key` has been watched.
    pub(crate) fn watched_ms(&self, cx: &Context, key: &KeyId) -> u64 {
        let watch = self.watches.get(key);
        watch.map_or(0, |watch| cx.now.millis_since(watch.since))
    }

    /// How long ago a member of `key` began or ceased to join.
    pub(crate) fn joining_ms(&self, cx: &Context, key: &KeyId) -> u64 {
        let watch = self.watches.get(key);
        watch.map_or(0, |watch| cx.now.millis_since(watch.joining.1))
    }

    /// Whether all that is missing of the key could be asked for.
    pub(crate) fn note_sought(&mut self, cx: &Context, key: &KeyId, is_sought: bool) {
        if let Some(watch) = self.watches.get_mut(key) {
            watch.sought_since = is_sought.then(|| watch.sought_since.unwrap_or(cx.now));
        }
    }

    /// For how long that has been so.
    pub(crate) fn sought_ms(&self, cx: &Context, key: &KeyId) -> u64 {
        let since = self.watches.get(key).and_then(|watch| watch.sought_since);
        since.map_or(0, |since| cx.now.millis_since(since))
    }

    /// Since when the key has needed the same, if an alarm about that is due; it then counts as
    /// raised.
    pub(crate) fn take_alarm(&mut self, cx: &Context, key: &KeyId) -> Option<Timestamp> {
        let watch = self.watches.get_mut(key)?;
        let last = watch.alarmed_at.unwrap_or(watch.since);
        if cx.now.millis_since(last) < cx.config.alarm_ms {
            return None;
        }
        watch.alarmed_at = Some(cx.now);
        Some(watch.since)
    }
}

fn needs_watch(cx: &Context, record: &ControlRecord) -> bool {
    // No membership is needed for this: what an evicted Region has sealed must open, too (rule 9).
    let displaced = cx
        .register(&record.key)
        .is_some_and(|register| !register.displaced.is_empty());
    let shared = record.is_member(&cx.region)
        && (record.awaits_installation()
            || matches!(record.phase, Phase::Updating { .. })
            || missing(cx, record).next().is_some());
    !record.is_destroyed() && (displaced || shared)
}
