//! Rule 12: keys that no Region holds any more, because the last one that did has left the
//! deployment (docs/adr/0018). Nobody can lead them, so a Region that has no part in them collects
//! promises as a candidate does, and writes the tombstone instead of itself. Then no Region waits
//! for them, their ids are never used again (D3), and the name of the Region that left may come
//! back.

use kms_state::ControlRecord;
use kms_types::{KeyId, Timestamp};
use std::collections::BTreeMap;
use std::sync::Arc;

use crate::{
    context::Context,
    promote::{Promotions, Purpose},
};

/// Since when this machine knows that nobody holds them.
#[derive(Debug, Clone, Default)]
pub(crate) struct Unheld(BTreeMap<KeyId, Timestamp>);

impl Unheld {
    pub(crate) fn is_idle(&self) -> bool {
        self.0.is_empty()
    }

    /// Looks at a key whose committed record has changed.
    pub(crate) fn look_at(&mut self, cx: &Context, key: KeyId) {
        if is_unheld(cx, &key) {
            self.0.entry(key).or_insert(cx.now);
        } else {
            self.0.remove(&key);
        }
    }

    pub(crate) fn look_at_all(&mut self, cx: &Context) {
        for key in cx.keys() {
            self.look_at(cx, key);
        }
    }

    /// Begins to write tombstones. The data Regions do so one after the other, so that they do not
    /// overtake each other.
    pub(crate) fn give_up(&self, cx: &Context, promotions: &mut Promotions) {
        // Before the survey is complete a holder may be unknown here.
        if !cx.state.has_vote() || cx.state.is_survey_open() || !cx.holds_material() {
            return;
        }
        let Some(directory) = cx.state.directory() else {
            return;
        };
        let voters = directory.voters.keys();
        let data = voters.filter(|region| directory.is_data(region));
        let place = data.take_while(|region| **region != cx.region).count() as u64;
        let patience_ms = cx.config.reclaim_ms.saturating_mul(place);
        for (key, since) in &self.0 {
            if !promotions.has_room() {
                return;
            }
            if cx.now.millis_since(*since) >= patience_ms && promotions.may_begin(key) {
                promotions.begin_own(cx, *key, Purpose::GiveUp);
            }
        }
    }
}

/// No Region of the deployment holds the key. A rebuilt Region may find itself named as the primary
/// that it was in another history, and knows better.
pub(crate) fn is_unheld(cx: &Context, key: &KeyId) -> bool {
    let Some(directory) = cx.state.directory() else {
        return false;
    };
    let Some(record) = newest_record(cx, key) else {
        return false;
    };
    if record.is_destroyed() {
        // A tombstone that was begun, and never committed.
        return cx.committed(key).is_none();
    }
    let named_wrongly = record.primary == cx.region && cx.state.key(key).is_none();
    let led = directory.voters.contains_key(&record.primary) && !named_wrongly;
    !led && record
        .holders(directory, cx.state.rules())
        .all(|region| named_wrongly && *region == cx.region)
}

/// Of a key that its primary made last, others may have accepted a change and never learned that
/// anything is committed.
pub(crate) fn newest_record(cx: &Context, key: &KeyId) -> Option<Arc<ControlRecord>> {
    cx.register(key)?.known().cloned()
}
