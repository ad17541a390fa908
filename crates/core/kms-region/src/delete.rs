//! ScheduleKeyDeletion (rule 11) of a multi-Region key, once its deadline has passed. Each call
//! concerns the key of one Region: a primary does not take its replicas along. A replica that is
//! due has the primary remove it. A primary waits until its replicas are gone, each by a call of
//! its own; only then does its window start, and after that it writes the tombstone. The tombstone
//! is committed before material is destroyed. Single-Region keys are destroyed by
//! `kms-ops/src/due.rs`, not here.

use kms_state::{Command, ControlRecord, Deletion, Lifecycle};
use kms_types::{KeyId, RecordVersion, Region, Timestamp};
use std::collections::{BTreeMap, BTreeSet};

use crate::{
    Message, context::Context, evict::Removals, message::batches, next::Next, pending::Pending,
};

/// Keys in each step of their deletion, for each primary. The others follow with the next look.
const MOST_AT_A_TIME: usize = 1024;

#[derive(Debug, Clone, Default)]
pub(crate) struct Deletions {
    next_at: Timestamp,
    /// Due keys whose primary is this Region.
    of_primary: BTreeSet<KeyId>,
    /// Keys with DestroyKey in the own log.
    destroying: BTreeSet<KeyId>,
    /// Keys that list this Region as a member and have no copy here: they came to it after the
    /// backup that it goes on from (docs/adr/0035).
    without_copy: BTreeSet<KeyId>,
}

impl Deletions {
    pub(crate) fn of_primary(&self) -> impl Iterator<Item = &KeyId> {
        self.of_primary.iter()
    }

    /// Looks at a key whose committed record has changed.
    pub(crate) fn look_at(&mut self, cx: &Context, key: KeyId) {
        let record = cx.committed(&key).filter(|record| !record.is_destroyed());
        let is_listed = record.is_some_and(|record| {
            record.is_active_member(&cx.region) && record.primary != cx.region
        });
        match is_listed && cx.state.key(&key).is_none() {
            true => self.without_copy.insert(key),
            false => self.without_copy.remove(&key),
        };
    }

    /// Looks at every key that is due, at intervals.
    pub(crate) fn run(&mut self, cx: &mut Context) {
        if cx.now < self.next_at || !cx.may_propose() {
            return;
        }
        self.next_at = cx.now.plus_millis(cx.config.leave_ms);
        self.of_primary.clear();
        let due = cx.state.due_shared_deletions(cx.state.region_time());
        let due: Vec<KeyId> = due.collect();
        let mut leaving: BTreeMap<Region, Vec<(KeyId, RecordVersion)>> = BTreeMap::new();
        for key in due {
            let Some(record) = cx.committed(&key) else {
                continue;
            };
            if !record.is_member(&cx.region) {
                // Nothing but the local copy is left.
                self.destroy(cx, key);
            } else if record.primary == cx.region {
                if self.of_primary.len() < MOST_AT_A_TIME {
                    self.of_primary.insert(key);
                }
            } else {
                let keys = leaving.entry(record.primary.clone()).or_default();
                keys.push((key, record.version.clone()));
            }
        }
        for key in &self.without_copy {
            if let Some(record) = cx.committed(key).filter(|_| cx.state.has_vote()) {
                let keys = leaving.entry(record.primary.clone()).or_default();
                keys.push((*key, record.version.clone()));
            }
        }
        // Sent anew with every look, until the record is without this Region.
        for (primary, keys) in leaving {
            for keys in batches(keys.into_iter().take(MOST_AT_A_TIME)) {
                cx.send(&primary, Message::Leave { keys });
            }
        }
    }

    fn destroy(&mut self, cx: &mut Context, key: KeyId) {
        if self.destroying.len() < MOST_AT_A_TIME && self.destroying.insert(key) {
            cx.propose(Command::DestroyKey { key }, Pending::Destroy { key });
        }
    }

    pub(crate) fn destroy_concluded(&mut self, key: &KeyId) {
        self.destroying.remove(key);
    }
}

/// The terms of a deletion whose deadline has passed in Region time (D1).
pub(crate) fn due_deletion(cx: &Context, key: &KeyId) -> Option<Deletion> {
    match cx.state.key(key)?.lifecycle {
        Lifecycle::PendingDeletion {
            delete_at,
            window_days,
        } if delete_at <= cx.state.region_time() => Some(Deletion {
            delete_at,
            window_days,
        }),
        _ => None,
    }
}

/// The tombstone, when the primary is alone and its own window has ended.
pub(crate) fn next_record(cx: &Context, record: &ControlRecord) -> Next {
    let deletion = due_deletion(cx, &record.key)?;
    let rules = cx.state.rules();
    // Rule 11 and D2.
    rules
        .is_last_member(record.members.len())
        .then(|| record.destroy(deletion, rules))
}

/// A replica whose window has ended asks to be removed. That counts for exactly the record that it
/// goes by, so that a late message removes no later replica.
pub(crate) fn on_leave(
    cx: &Context,
    removals: &mut Removals,
    from: &Region,
    keys: &[(KeyId, RecordVersion)],
) {
    for (key, version) in keys {
        let record = cx.committed_as_primary(key);
        let record = record.filter(|record| record.version == *version);
        if record.is_some_and(|record| record.is_member(from) && record.primary != *from) {
            removals.want(*key, from.clone());
        }
    }
}
