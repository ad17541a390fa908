//! Rules 4, 5 and 8: the few keys that need attention, because something is to be installed, handed
//! over or adopted.

use kms_state::{ControlRecord, Phase};
use kms_types::{KeyId, MaterialId, RecordVersion, Timestamp};
use std::collections::BTreeMap;

use crate::{acks::Acks, context::Context, install::missing};

#[derive(Debug, Clone, Default)]
pub(crate) struct Watched(BTreeMap<KeyId, Watch>);

/// One key that needs attention, and since when this machine has seen the same need.
#[derive(Debug, Clone)]
struct Watch {
    version: RecordVersion,
    awaited: Option<MaterialId>,
    /// When the need was noticed; the same awaited material is the same need under every version.
    since: Timestamp,
    /// When an alarm about it was last raised.
    alarmed_at: Option<Timestamp>,
}

impl Watched {
    pub(crate) fn keys(&self) -> impl Iterator<Item = &KeyId> {
        self.0.keys()
    }

    /// Each key with the time when its need was noticed.
    pub(crate) fn since(&self) -> impl Iterator<Item = (&KeyId, Timestamp)> {
        self.0.iter().map(|(key, watch)| (key, watch.since))
    }

    /// Looks at a key whose committed record or material has changed. One that needs nothing any
    /// more waits for no acknowledgement either.
    pub(crate) fn look_at(&mut self, cx: &Context, key: KeyId, acks: &mut Acks) {
        let record = cx.committed(&key);
        let Some(record) = record.filter(|record| needs_watch(cx, record)) else {
            self.0.remove(&key);
            acks.forget(&key);
            return;
        };
        let awaited = record.staged().or_else(|| record.pending_import());
        let awaited = awaited.map(|material| material.id);
        let version = record.version.clone();
        match self.0.get_mut(&key) {
            Some(watch) if watch.version == version => {}
            // A member has come or gone meanwhile: the rotation waits since it began.
            Some(watch) if awaited.is_some() && watch.awaited == awaited => watch.version = version,
            _ => {
                let watch = Watch {
                    version,
                    awaited,
                    since: cx.now,
                    alarmed_at: None,
                };
                self.0.insert(key, watch);
            }
        }
    }

    /// How long the same need of `key` has been watched.
    pub(crate) fn watched_ms(&self, cx: &Context, key: &KeyId) -> u64 {
        let watch = self.0.get(key);
        watch.map_or(0, |watch| cx.now.millis_since(watch.since))
    }

    /// Since when the key has needed the same, if an alarm about that is due; it then counts as
    /// raised.
    pub(crate) fn take_alarm(&mut self, cx: &Context, key: &KeyId) -> Option<Timestamp> {
        let watch = self.0.get_mut(key)?;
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
