//! DescribeCustomKeyStores: the stores, which key lies in which, and logins to tokens.

use imbl::OrdMap;
use kms_types::{ConnectionState, KeyId, KeyState, Region, limits::MAX_CUSTOM_KEY_STORES};

use super::{
    State,
    table::{Record, StoredTable, Table},
};
use crate::{
    BackingKey, Change, DecodeError, Key, KeyStore, KeyStoreConflict, PinId, key_store::Logins,
};

/// By id.
pub(super) type KeyStores = Table<b'C', String, KeyStore>;

/// By the token's label and serial number.
pub(super) type TokenLogins = Table<b'Q', String, Logins>;

#[derive(Debug, Clone, Default)]
pub(super) struct BackingKeys {
    rows: Table<b'S', KeyId, BackingKey>,
    by_store: OrdMap<Place, KeyId>,
}

/// Store, whether it is discarded, name.
type Place = (String, bool, String);

fn place(backing: BackingKey) -> Place {
    (backing.store, backing.is_discarded, backing.name)
}

impl StoredTable for BackingKeys {
    const BYTE: u8 = b'S';

    fn record_count(&self) -> usize {
        self.rows.record_count()
    }

    fn records(&self) -> impl Iterator<Item = Record> {
        self.rows.records()
    }

    fn changes_since(&self, earlier: &Self) -> impl Iterator<Item = Change> {
        self.rows.changes_since(&earlier.rows)
    }

    fn restore(&mut self, key: &[u8], value: &[u8]) -> Result<(), DecodeError> {
        let (key, backing) = self.rows.restore_row(key, value)?;
        self.by_store.insert(place(backing), key);
        Ok(())
    }
}

/// Where a key of a custom key store lies.
#[derive(Debug, Clone, Copy)]
pub struct InStore<'a> {
    /// The store.
    pub store: &'a KeyStore,
    /// Its label in the token, or its `XksKeyId`.
    pub name: &'a str,
}

impl State {
    /// The custom key store with this id, of whichever account.
    pub fn key_store(&self, id: &str) -> Option<&KeyStore> {
        self.tables.key_stores.get(id)
    }

    /// All custom key stores, in id order.
    pub fn key_stores(&self) -> impl Iterator<Item = &KeyStore> {
        self.tables.key_stores.values()
    }

    /// Why a store cannot be beside the others.
    pub fn key_store_conflict(&self, store: &KeyStore) -> Option<KeyStoreConflict> {
        let others = || self.key_stores().filter(|other| other.id != store.id);
        let own = others().filter(|other| other.account == store.account);
        let quota = (own.count() >= MAX_CUSTOM_KEY_STORES).then_some(KeyStoreConflict::Quota);
        others()
            .find_map(|other| store.conflict_with(other))
            .or(quota)
    }

    /// The custom key store of a key, if it is in one.
    pub fn store_of(&self, key: &Key) -> Option<InStore<'_>> {
        if !key.origin.is_custom_key_store() {
            return None;
        }
        let BackingKey { store, name, .. } = self.tables.backing_keys.rows.get(&key.id)?;
        let store = self.key_store(store)?;
        Some(InStore { store, name })
    }

    /// The state that callers see: [`Key::state`], or Unavailable while the key's store is not
    /// connected. Derived, so that disconnecting writes one row however many keys there are.
    pub fn key_state(&self, key: &Key, region: &Region) -> KeyState {
        let is_away = self
            .store_of(key)
            .is_some_and(|at| !at.store.is_connected());
        match key.state(region) {
            KeyState::Enabled | KeyState::Disabled if is_away => KeyState::Unavailable,
            state => state,
        }
    }

    /// True while a key lies in the store, be it pending deletion.
    pub fn has_keys_in(&self, store: &str) -> bool {
        let first = (store.to_owned(), false, String::new());
        let next = self.tables.backing_keys.by_store.get_next(&first);
        next.is_some_and(|((of, is_discarded, _), _)| of == store && !is_discarded)
    }

    /// True when a KMS key stands for the key of this name in the store.
    pub fn is_backing_key(&self, store: &str, name: &str) -> bool {
        let place = (store.to_owned(), false, name.to_owned());
        self.tables.backing_keys.by_store.contains_key(&place)
    }

    /// Deleted keys of which the store's token still has the material, with its label there.
    pub fn discarded_keys<'a>(&'a self, store: &'a str) -> impl Iterator<Item = (KeyId, &'a str)> {
        let first = (store.to_owned(), true, String::new());
        let rest = self.tables.backing_keys.by_store.range(first..);
        rest.take_while(move |((of, ..), _)| of == store)
            .map(|((.., name), key)| (*key, name.as_str()))
    }

    /// The PINs that a token has refused, which no node sends again.
    pub fn refused_pins(&self, token: &str) -> Vec<PinId> {
        self.logins(token).refused
    }

    /// In a Region that is restored. The PIN may be an old one by now, and this may be a rehearsal
    /// beside the Region that still uses the store: nothing reaches it before its owner connects it
    /// again, and no key that was in use is destroyed from here.
    pub(super) fn restore_key_stores(&mut self) {
        let before = self.clone();
        for store in before.key_stores() {
            self.put_key_store(store.entering(ConnectionState::Disconnected));
        }
        for (key, backing) in before.tables.backing_keys.rows.iter() {
            self.put_backing_key(
                *key,
                BackingKey {
                    is_restored: true,
                    ..backing.clone()
                },
            );
        }
    }

    pub(crate) fn logins(&self, token: &str) -> Logins {
        let row = self.tables.token_logins.get(token);
        row.cloned().unwrap_or_default()
    }

    pub(crate) fn put_logins(&mut self, token: &str, logins: Logins) {
        self.tables.token_logins.put(token.to_owned(), logins);
    }

    pub(crate) fn put_key_store(&mut self, store: KeyStore) {
        self.tables.key_stores.put(store.id.clone(), store);
    }

    pub(crate) fn remove_key_store(&mut self, id: &str) {
        self.tables.key_stores.remove(&id.to_owned());
    }

    pub(crate) fn put_backing_key(&mut self, key: KeyId, backing: BackingKey) {
        let table = &mut self.tables.backing_keys;
        table.by_store.insert(place(backing.clone()), key);
        table.rows.put(key, backing);
    }

    pub(crate) fn remove_backing_key(&mut self, key: &KeyId) -> Option<BackingKey> {
        let table = &mut self.tables.backing_keys;
        let backing = table.rows.remove(key)?;
        table.by_store.remove(&place(backing.clone()));
        Some(backing)
    }
}
