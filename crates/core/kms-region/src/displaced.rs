//! Rule 9: when both sides of an unsafe promotion meet, the higher epoch wins. Materials that were
//! active on the losing side are kept until the primary has taken them into the next record, so
//! that every ciphertext of either side still opens.

use kms_state::{ControlRecord, MaterialInfo};
use kms_types::KeyId;
use std::collections::BTreeMap;

use crate::{Ack, context::Context, next::Next};

/// What members have reported for keys whose primary is this Region.
#[derive(Debug, Clone, Default)]
pub(crate) struct Displaced(BTreeMap<KeyId, Vec<MaterialInfo>>);

impl Displaced {
    pub(crate) fn keys(&self) -> impl Iterator<Item = &KeyId> {
        self.0.keys()
    }

    pub(crate) fn take(&mut self, cx: &Context, ack: &Ack) {
        let record = cx.committed_as_primary(&ack.key);
        let news = |record: &ControlRecord| record.displaced_from(&ack.displaced).next().is_some();
        if record.is_some_and(|record| news(&record)) {
            self.0.insert(ack.key, ack.displaced.clone());
        }
    }

    /// The record with the materials of both sides.
    pub(crate) fn next_record(&mut self, cx: &Context, record: &ControlRecord) -> Next {
        let own = cx
            .register(&record.key)
            .map(|register| register.displaced.clone())
            .unwrap_or_default();
        // Members report again with their pulls, as long as their record lacks the materials.
        let reported = self.0.remove(&record.key).unwrap_or_default();
        let all: Vec<MaterialInfo> = own.into_iter().chain(reported).collect();
        if all.is_empty() {
            return None;
        }
        let next = record.adopt_materials(&all);
        let changes = next
            .as_ref()
            .is_ok_and(|next| next.materials != record.materials);
        changes.then_some(next)
    }
}
