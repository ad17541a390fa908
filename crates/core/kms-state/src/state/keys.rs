//! Keys as ListKeys asks for them, by account; and by the moments at which something about them
//! falls due (rule 11). Beside them the ids of destroyed keys (invariant D3).

use imbl::{OrdMap, OrdSet};
use kms_types::{AccountId, CustomerKeyManager, KeyId, KeyIdKind, Region, Timestamp};
use std::{
    ops::Bound::{Excluded, Included, Unbounded},
    sync::Arc,
};

use super::{
    State,
    table::{Record, StoredTable, Table},
};
use crate::{Change, DecodeError, Key, Lifecycle};

/// Ids of single-Region keys that were destroyed: none is ever used again (invariant D3).
pub(super) type DestroyedIds = Table<b'T', KeyId, ()>;

/// When something about a key falls due in Region time.
pub type Deadline = (Timestamp, KeyId);

#[derive(Debug, Clone, Default)]
pub(super) struct Keys {
    rows: Table<b'K', KeyId, Arc<Key>>,
    by_account: OrdSet<(AccountId, KeyId)>,
    customer_keys: OrdMap<AccountId, usize>,
    /// How many of `by_account` are multi-Region keys.
    multi_region_keys: usize,
    /// How many materials lie under each domain key.
    materials: OrdMap<u32, u64>,
    due: OrdSet<Deadline>,
    /// Those of them that end a multi-Region key.
    shared_deletions: OrdSet<Deadline>,
    /// Those of them that end an imported material.
    expiries: OrdSet<Deadline>,
}

impl StoredTable for Keys {
    const BYTE: u8 = b'K';

    fn record_count(&self) -> usize {
        self.rows.record_count()
    }

    fn records(&self) -> impl Iterator<Item = Record> {
        self.rows.records()
    }

    fn changes_since(&self, earlier: &Self) -> impl Iterator<Item = Change> {
        self.rows.changes_since(&earlier.rows)
    }

    /// Deadlines are left out: they depend on the Region, which may be restored later.
    fn restore(&mut self, key: &[u8], value: &[u8]) -> Result<(), DecodeError> {
        let (_, key) = self.rows.restore_row(key, value)?;
        self.index_account(&key);
        self.count_materials(&key, |count| count + 1);
        self.index_ends(&key);
        Ok(())
    }
}

impl Keys {
    pub(super) fn contains(&self, id: &KeyId) -> bool {
        self.rows.contains_key(id)
    }

    fn put(&mut self, key: Key, region: Option<&Region>) {
        let key = Arc::new(key);
        let old = self.rows.put(key.id, key.clone());
        if let Some(old) = old {
            self.clear_deadlines(&old, region);
            self.count_materials(&old, |count| count.saturating_sub(1));
        }
        self.index_account(&key);
        self.count_materials(&key, |count| count + 1);
        for at in deadlines(&key, region) {
            self.due.insert((at, key.id));
        }
        self.index_ends(&key);
    }

    fn remove(&mut self, id: &KeyId, region: Option<&Region>) {
        let Some(key) = self.rows.remove(id) else {
            return;
        };
        self.clear_deadlines(&key, region);
        self.count_materials(&key, |count| count.saturating_sub(1));
        if self.by_account.remove(&(key.account, *id)).is_some() {
            self.count(&key, |count| count.saturating_sub(1));
        }
    }

    /// The deployment's own key is in no list and counts for nobody.
    fn index_account(&mut self, key: &Key) {
        let is_new = key.account != AccountId::SYSTEM
            && self.by_account.insert((key.account, key.id)).is_none();
        if is_new {
            self.count(key, |count| count + 1);
        }
    }

    fn count(&mut self, key: &Key, change: fn(usize) -> usize) {
        if key.id.is_multi_region() {
            self.multi_region_keys = change(self.multi_region_keys);
        }
        if key.manager == CustomerKeyManager::Customer {
            let count = self.customer_keys.entry(key.account).or_insert(0);
            *count = change(*count);
        }
    }

    fn count_materials(&mut self, key: &Key, change: fn(u64) -> u64) {
        for wrapped in key.held.values() {
            let count = self.materials.entry(wrapped.domain_version).or_insert(0);
            *count = change(*count);
        }
    }

    fn index_ends(&mut self, key: &Key) {
        self.shared_deletions.extend(shared_deletion(key));
        self.expiries.extend(key.expiries().map(|at| (at, key.id)));
    }

    fn clear_deadlines(&mut self, old: &Key, region: Option<&Region>) {
        for at in deadlines(old, region) {
            self.due.remove(&(at, old.id));
            self.expiries.remove(&(at, old.id));
        }
        if let Some(deadline) = shared_deletion(old) {
            self.shared_deletions.remove(&deadline);
        }
    }

    /// After a restore, once it is known which Region this is.
    pub(super) fn index_deadlines(&mut self, region: Option<&Region>) {
        let keys = self.rows.values();
        self.due = keys
            .flat_map(|key| deadlines(key, region).map(move |at| (at, key.id)))
            .collect();
    }
}

fn until(deadlines: &OrdSet<Deadline>, now: Timestamp) -> impl Iterator<Item = KeyId> + '_ {
    let due = deadlines.iter().take_while(move |(at, _)| *at <= now);
    due.map(|(_, key)| *key)
}

fn shared_deletion(key: &Key) -> Option<Deadline> {
    match key.lifecycle {
        Lifecycle::PendingDeletion { delete_at, .. } if key.id.is_multi_region() => {
            Some((delete_at, key.id))
        }
        _ => None,
    }
}

/// When something about the key falls due in Region time.
fn deadlines(key: &Key, region: Option<&Region>) -> impl Iterator<Item = Timestamp> {
    let deletion = match key.lifecycle {
        Lifecycle::PendingDeletion { delete_at, .. } => Some(delete_at),
        _ => None,
    };
    // Rotation is the primary's business; the copies in other Regions follow its record.
    let is_primary = region.is_some_and(|region| key.is_primary_in(region));
    let rotates = key.lifecycle == Lifecycle::Enabled && is_primary;
    let automatic = key.rotation.automatic.filter(|_| rotates);
    deletion
        .into_iter()
        .chain(automatic.map(|automatic| automatic.next_at))
        .chain(key.expiries())
}

impl State {
    /// The key with this id, if this Region holds one.
    pub fn key(&self, id: &KeyId) -> Option<&Arc<Key>> {
        self.tables.keys.rows.get(id)
    }

    /// Every key, in id order.
    pub fn keys(&self) -> impl Iterator<Item = &Arc<Key>> {
        self.tables.keys.rows.values()
    }

    /// The keys after `after`, in id order.
    pub fn keys_after(&self, after: Option<KeyId>) -> impl Iterator<Item = &Arc<Key>> {
        let from = after.map_or(Unbounded, Excluded);
        let rows = self.tables.keys.rows.range((from, Unbounded));
        rows.map(|(_, key)| key)
    }

    /// How many materials lie under a domain key.
    pub fn materials_under(&self, version: u32) -> u64 {
        let counts = &self.tables.keys.materials;
        counts.get(&version).copied().unwrap_or(0)
    }

    /// The account's key ids after `after`, in order.
    pub fn keys_of(
        &self,
        account: AccountId,
        after: Option<KeyId>,
    ) -> impl Iterator<Item = KeyId> + '_ {
        let first = KeyId::from_parts(KeyIdKind::SingleRegion, [0; 16]);
        let from = match after {
            Some(key) => Excluded((account, key)),
            None => Included((account, first)),
        };
        let rest = self.tables.keys.by_account.range((from, Unbounded));
        rest.take_while(move |(a, _)| *a == account)
            .map(|(_, key)| *key)
    }

    /// How many customer managed keys the account has; those that AWS services manage do not count
    /// [KMS:limits].
    pub fn key_count(&self, account: AccountId) -> usize {
        let counts = &self.tables.keys.customer_keys;
        counts.get(&account).copied().unwrap_or(0)
    }

    /// How many keys all accounts have, and how many of them are multi-Region keys. Takes no time.
    pub fn key_counts(&self) -> (u64, u64) {
        let keys = &self.tables.keys;
        (keys.by_account.len() as u64, keys.multi_region_keys as u64)
    }

    /// Keys with a deadline at or before `now`: deletion, automatic rotation where this Region is
    /// primary, or expiry of imported material.
    pub fn due(&self, now: Timestamp) -> impl Iterator<Item = KeyId> + '_ {
        self.due_after(None, now).map(|(_, key)| key)
    }

    /// The deadlines of [`Self::due`] after `after`, in order.
    pub fn due_after(
        &self,
        after: Option<Deadline>,
        now: Timestamp,
    ) -> impl Iterator<Item = Deadline> + '_ {
        let from = after.map_or(Unbounded, Excluded);
        let by_time = self.tables.keys.due.range((from, Unbounded));
        by_time.take_while(move |(at, _)| *at <= now).copied()
    }

    /// Multi-Region keys whose deletion is due at `now`.
    pub fn due_shared_deletions(&self, now: Timestamp) -> impl Iterator<Item = KeyId> + '_ {
        until(&self.tables.keys.shared_deletions, now)
    }

    /// Keys with imported material whose ValidTo has come at `now`.
    pub fn due_expiries(&self, now: Timestamp) -> impl Iterator<Item = KeyId> + '_ {
        until(&self.tables.keys.expiries, now)
    }

    /// True for the id of a key, of a register, or of a destroyed key.
    pub fn is_taken(&self, id: &KeyId) -> bool {
        self.tables.keys.contains(id)
            || self.register(id).is_some()
            || self.tables.destroyed_ids.contains_key(id)
    }

    /// Returns the ids of all destroyed keys.
    pub fn destroyed_keys(&self) -> impl Iterator<Item = &KeyId> {
        let shared = self.registers().filter(|(_, it)| it.is_destroyed());
        let regional = self.tables.destroyed_ids.keys();
        regional.chain(shared.map(|(id, _)| id))
    }

    pub(crate) fn put_key(&mut self, key: Key) {
        let id = key.id;
        let tables = &mut *self.tables;
        let region = tables.meta.region();
        tables.keys.put(key, region);
        // A replica that comes back must not find the grants of the one that went.
        tables.grants.sweep_key(&id);
    }

    /// The key goes with its grants: they never outlive it, even if their records do for some
    /// entries.
    pub(crate) fn remove_key(&mut self, id: &KeyId) {
        let tables = &mut *self.tables;
        let region = tables.meta.region();
        tables.grants.schedule_sweep(id);
        tables.keys.remove(id, region);
        tables.usage.remove(id);
    }

    /// Remembers the id of a destroyed single-Region key for ever (invariant D3).
    pub(crate) fn retire(&mut self, id: KeyId) {
        self.tables.destroyed_ids.put(id, ());
    }
}
