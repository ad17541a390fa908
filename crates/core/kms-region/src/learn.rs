//! Rule 1: only committed records have effect. What peers and majorities say is committed goes into
//! the own log, and from there into the Region's state.

use kms_state::{Command, ControlRecord};
use kms_types::{KeyId, RecordVersion, Region};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use crate::{Message, context::Context, message::batches, pending::Pending, rounds::Rounds};

/// Most records that wait for the own log before pulling pauses.
const MOST_LEARNED: usize = 1024;

#[derive(Debug, Clone, Default)]
pub(crate) struct Learning {
    /// The log index up to which committed records were looked at.
    seen: u64,
    /// Committed records that the state does not know yet.
    learned: BTreeMap<(KeyId, RecordVersion), ControlRecord>,
    /// Of these, and of rounds with a majority: the ones already proposed.
    proposed: BTreeSet<(KeyId, RecordVersion)>,
}

impl Learning {
    pub(crate) fn is_idle(&self) -> bool {
        self.learned.is_empty()
    }

    pub(crate) fn is_full(&self) -> bool {
        self.learned.len() >= MOST_LEARNED
    }

    /// The keys whose registers have changed since the last look.
    pub(crate) fn changed(&mut self, cx: &Context) -> Vec<KeyId> {
        let changed = cx.state.registers_since(self.seen).map(|(_, key)| key);
        let changed = changed.collect();
        self.seen = cx.state.register_sequence().max(self.seen);
        changed
    }

    /// Forgets what has arrived in the state.
    pub(crate) fn forget_known(&mut self, cx: &Context) {
        self.learned.retain(|_, record| is_news(cx, record));
        let learned = &self.learned;
        self.proposed.retain(|id| {
            let (key, version) = id;
            // Records of own rounds are in no list: the state says whether they have arrived.
            learned.contains_key(id) || is_ahead(cx, key, version)
        });
    }

    /// Records that a verified peer knows to be committed.
    pub(crate) fn learn(&mut self, cx: &Context, records: impl IntoIterator<Item = ControlRecord>) {
        for record in records {
            if is_news(cx, &record) {
                let id = (record.key, record.version.clone());
                self.learned.insert(id, record);
            }
        }
    }

    /// Proposes everything that is known to be committed and is not in the own state.
    pub(crate) fn flush(&mut self, cx: &mut Context, rounds: &Rounds) {
        if !cx.may_propose() {
            return;
        }
        let learned = self.learned.values();
        // Own records take effect as others do: by an entry that says that they are committed.
        let known = learned.chain(rounds.committed(cx));
        let fresh = known.filter(|r| !self.proposed.contains(&(r.key, r.version.clone())));
        let records: Vec<ControlRecord> = fresh.cloned().collect();
        let ids = records.iter().map(|r| (r.key, r.version.clone()));
        // Until the state has them, the next passes must not propose them again.
        self.proposed.extend(ids);
        for records in batches(records) {
            let ids = records.iter().map(|r| (r.key, r.version.clone()));
            let pending = Pending::Commit {
                records: ids.collect(),
            };
            cx.propose(Command::CommitRecords { records }, pending);
        }
    }

    /// It is not known whether the records are in the own log: they are proposed again.
    pub(crate) fn commit_lost(&mut self, records: &[(KeyId, RecordVersion)]) {
        for record in records {
            self.proposed.remove(record);
        }
    }
}

/// Rule 10: the primary pushes its newly committed records. The next hint repairs a loss.
pub(crate) fn push(cx: &mut Context, changed: &[KeyId]) {
    let own = changed
        .iter()
        .filter_map(|key| cx.committed_as_primary(key));
    for records in batches(own.map(Arc::unwrap_or_clone)) {
        for to in cx.others() {
            let records = records.clone();
            cx.send(&to, Message::Learn { records });
        }
    }
}

/// Who asks about a destroyed key has missed its tombstone (D3).
pub(crate) fn send_tombstones(cx: &mut Context, to: &Region, asked: impl Iterator<Item = KeyId>) {
    let committed = asked.filter_map(|key| cx.committed(&key));
    let tombstones = committed.filter(|record| record.is_destroyed());
    let records: Vec<ControlRecord> = tombstones.map(|record| (*record).clone()).collect();
    if !records.is_empty() {
        cx.send(to, Message::Learn { records });
    }
}

/// True when committing the record would change the state: it outranks what is committed, or it
/// names materials that were active on the other side of an unsafe promotion (rule 9).
fn is_news(cx: &Context, record: &ControlRecord) -> bool {
    if !record.key.is_multi_region() {
        return false;
    }
    let Some(register) = cx.register(&record.key) else {
        return true;
    };
    match &register.committed {
        None => true,
        Some(committed) if cx.state.rules().is_last(committed) => false,
        Some(committed) if record.is_destroyed() || record.version > committed.version => true,
        Some(committed) => committed
            .displaced_from(&record.materials)
            .any(|m| !register.displaced.iter().any(|known| known.id == m.id)),
    }
}

/// True when the version is above what the state knows to be committed.
fn is_ahead(cx: &Context, key: &KeyId, version: &RecordVersion) -> bool {
    cx.committed(key)
        .is_none_or(|committed| !committed.is_destroyed() && committed.version < *version)
}
