//! The Region's domain keys, each under every root key that may open it, and how far the Region has
//! come in going over to newer ones (docs/adr/0038-the-root-of-trust.md).

use kms_crypto::{RecipientId, WrappedDomainKey};
use kms_types::{NodeId, Timestamp};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

use super::{
    State,
    table::{StoredKey, Table},
};

/// By version and recipient.
pub(super) type DomainKeys = Table<b'D', (u32, [u8; 16]), WrappedDomainKey>;

/// One row, once a root key or a domain key was replaced.
pub(super) type Successions = Table<b'Y', (), KeySuccession>;

/// How a Region goes over to newer keys of its own.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct KeySuccession {
    /// The newest root key that each node has, since the first of them got another one.
    pub(crate) root_keys: BTreeMap<NodeId, RecipientId>,
    /// Root keys that never open the Region again, though a file somewhere still has them.
    pub(crate) retired: BTreeSet<RecipientId>,
    /// When each domain key got its successor.
    pub(crate) replaced_at: BTreeMap<u32, Timestamp>,
}

impl StoredKey for (u32, [u8; 16]) {
    fn write(&self, bytes: &mut Vec<u8>) {
        let (version, recipient) = self;
        bytes.extend_from_slice(&version.to_be_bytes());
        bytes.extend_from_slice(recipient);
    }

    fn read(bytes: &[u8]) -> Option<Self> {
        let (version, recipient) = bytes.split_first_chunk()?;
        Some((u32::from_be_bytes(*version), recipient.try_into().ok()?))
    }
}

impl StoredKey for () {
    fn write(&self, _: &mut Vec<u8>) {}

    fn read(bytes: &[u8]) -> Option<Self> {
        bytes.is_empty().then_some(())
    }
}

impl State {
    /// Every enrolled wrapping of every domain key.
    pub fn domain_keys(&self) -> impl Iterator<Item = &WrappedDomainKey> {
        self.tables.domain_keys.values()
    }

    /// The versions of the domain keys, from the oldest that is still needed to the present one.
    pub fn domain_versions(&self) -> BTreeSet<u32> {
        self.domain_keys().map(|wrapped| wrapped.version).collect()
    }

    /// The root keys that open the Region: one, or more while nodes go over to another.
    pub fn root_keys(&self) -> BTreeSet<RecipientId> {
        let recipients = self.domain_keys().map(|wrapped| wrapped.recipient);
        recipients.collect()
    }

    /// The newest root key that a node has said to have. None for every node of a Region whose root
    /// key was never replaced.
    pub fn root_key_of(&self, node: NodeId) -> Option<RecipientId> {
        self.succession().root_keys.get(&node).copied()
    }

    /// Returns the root keys that never open the Region again.
    pub fn retired_root_keys(&self) -> BTreeSet<RecipientId> {
        self.succession().retired
    }

    /// True for a root key that opened the Region once and never does again.
    pub fn is_root_key_retired(&self, recipient: RecipientId) -> bool {
        self.succession().retired.contains(&recipient)
    }

    /// Since when the present domain key is in use; none for a Region's first. Whoever opened the
    /// one before, and nothing since, knows materials from before this moment.
    pub fn domain_key_since(&self) -> Option<Timestamp> {
        let succession = self.succession();
        let last = succession.replaced_at.last_key_value();
        last.map(|(_, at)| *at)
    }

    /// When a domain key got its successor.
    pub fn domain_key_replaced_at(&self, version: u32) -> Option<Timestamp> {
        self.succession().replaced_at.get(&version).copied()
    }

    /// True for a domain key that is gone: what is wrapped under it opens nowhere.
    pub fn is_domain_key_retired(&self, version: u32) -> bool {
        // A Region without any, as a witness, has lost none.
        let oldest = self.tables.domain_keys.keys().next();
        oldest.is_some_and(|(oldest, _)| version < *oldest)
    }

    pub(crate) fn succession(&self) -> KeySuccession {
        let row = self.tables.successions.get(&());
        row.cloned().unwrap_or_default()
    }

    pub(crate) fn put_succession(&mut self, succession: KeySuccession) {
        self.tables.successions.put((), succession);
    }

    pub(crate) fn put_domain_key(&mut self, wrapped: WrappedDomainKey) {
        let place = (wrapped.version, wrapped.recipient.0);
        self.tables.domain_keys.put(place, wrapped);
    }

    pub(crate) fn remove_domain_key(&mut self, version: u32, recipient: RecipientId) {
        let place = (version, recipient.0);
        self.tables.domain_keys.remove(&place);
    }
}
