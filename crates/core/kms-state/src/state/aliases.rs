//! Aliases as ListAliases asks for them: by account and name, and by the key that they point at.

use imbl::OrdSet;
use kms_types::{AccountId, AliasName, KeyId};
use std::{
    ops::Bound::{Excluded, Included, Unbounded},
    sync::Arc,
};

use super::{
    State,
    table::{Record, StoredKey, StoredTable, Table},
};
use crate::{Alias, Change, DecodeError};

#[derive(Debug, Clone, Default)]
pub(super) struct Aliases {
    rows: Table<b'A', (AccountId, AliasName), Arc<Alias>>,
    by_key: OrdSet<(KeyId, AliasName)>,
}

impl StoredKey for (AccountId, AliasName) {
    fn write(&self, bytes: &mut Vec<u8>) {
        let (account, name) = self;
        // Always 12 digits, so that the name needs no separator.
        bytes.extend_from_slice(account.to_string().as_bytes());
        bytes.extend_from_slice(name.as_str().as_bytes());
    }

    fn read(bytes: &[u8]) -> Option<Self> {
        const ACCOUNT_DIGITS: usize = 12;
        let (account, name) = std::str::from_utf8(bytes)
            .ok()?
            .split_at_checked(ACCOUNT_DIGITS)?;
        Some((account.parse().ok()?, name.parse().ok()?))
    }
}

impl StoredTable for Aliases {
    const BYTE: u8 = b'A';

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
        let (_, alias) = self.rows.restore_row(key, value)?;
        self.by_key.insert((alias.target, alias.name.clone()));
        Ok(())
    }
}

impl Aliases {
    fn put(&mut self, alias: Alias) {
        let place = (alias.account, alias.name.clone());
        let pointer = (alias.target, alias.name.clone());
        let old = self.rows.put(place, Arc::new(alias));
        // The old pointer goes first: it may be equal to the new one.
        if let Some(old) = old {
            self.by_key.remove(&(old.target, old.name.clone()));
        }
        self.by_key.insert(pointer);
    }

    fn remove(&mut self, place: &(AccountId, AliasName)) {
        if let Some(old) = self.rows.remove(place) {
            self.by_key.remove(&(old.target, old.name.clone()));
        }
    }
}

impl State {
    /// The alias, if it exists.
    pub fn alias(&self, account: AccountId, name: &AliasName) -> Option<&Arc<Alias>> {
        self.tables.aliases.rows.get(&(account, name.clone()))
    }

    /// All aliases, by account and name.
    pub fn aliases(&self) -> impl Iterator<Item = &Arc<Alias>> + '_ {
        self.tables.aliases.rows.values()
    }

    /// The account's aliases after `after`, in name order.
    pub fn aliases_of(
        &self,
        account: AccountId,
        after: Option<AliasName>,
    ) -> impl Iterator<Item = &Arc<Alias>> + '_ {
        let first = match after {
            Some(name) => Excluded((account, name)),
            None => Included((account, AliasName::first())),
        };
        let rest = self.tables.aliases.rows.range((first, Unbounded));
        rest.take_while(move |((a, _), _)| *a == account)
            .map(|(_, alias)| alias)
    }

    /// The names of the aliases that point at a key.
    pub fn aliases_of_key(&self, key: KeyId) -> impl Iterator<Item = &AliasName> + '_ {
        let first = Included((key, AliasName::first()));
        let rest = self.tables.aliases.by_key.range((first, Unbounded));
        rest.take_while(move |(k, _)| *k == key)
            .map(|(_, name)| name)
    }

    pub(crate) fn put_alias(&mut self, alias: Alias) {
        self.tables.aliases.put(alias);
    }

    pub(crate) fn remove_alias(&mut self, account: AccountId, name: &AliasName) {
        let place = (account, name.clone());
        self.tables.aliases.remove(&place);
    }
}
