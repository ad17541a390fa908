//! The Region's domain keys, opened with its root keys and kept in memory only, beside its signing
//! key.
//!
//! The root-key provider is needed at start; running nodes serve without it (failure case 23).

use kms_crypto::{DomainKey, KeyMaterial, RecipientId, RootKey, SigningKey};
use kms_ops::KeyRing;
use kms_rootkey::RootKeys;
use kms_state::State;
use kms_types::MaterialId;
use parking_lot::RwLock;
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use crate::{private_key_cache::PrivateKeyCache, signing_keys::SigningKeys};

/// The domain keys that this node could open, and the signing key.
pub struct RegionKeyRing {
    roots: RwLock<Option<RootKeys>>,
    /// Those before the last change, which still open new domain keys while a wrong file is in
    /// place.
    previous_roots: RwLock<Option<RootKeys>>,
    /// The names of the root keys that this process was given, and may unlock with.
    given: RwLock<BTreeSet<RecipientId>>,
    signing: Arc<SigningKeys>,
    /// The one of them that the Region signs with.
    known: RwLock<Arc<SigningKey>>,
    opened: RwLock<BTreeMap<u32, Arc<DomainKey>>>,
    private_keys: PrivateKeyCache,
}

impl RegionKeyRing {
    /// Without domain keys yet; a witness has no root key and opens none.
    pub fn new(roots: Option<RootKeys>, signing: Arc<SigningKeys>) -> Self {
        Self {
            given: RwLock::new(
                roots
                    .iter()
                    .flat_map(RootKeys::iter)
                    .map(|key| key.recipient())
                    .collect(),
            ),
            roots: RwLock::new(roots),
            previous_roots: RwLock::default(),
            known: RwLock::new(signing.newest()),
            signing,
            opened: RwLock::default(),
            private_keys: PrivateKeyCache::default(),
        }
    }

    /// Enables the cache of parsed private keys, and keeps expiring them.
    pub async fn cache_private_keys(self: Arc<Self>) {
        self.private_keys.run().await;
    }

    /// Opens the domain keys of `state` that are not open yet, and signs as its directory says.
    /// Cheap when there is nothing new.
    pub fn follow(&self, state: &State) {
        let known = self.signing.of(state);
        if known.verifying() != self.known().verifying() {
            *self.known.write() = known;
        }
        let given = self.given.read();
        if !state
            .domain_keys()
            .any(|wrapped| given.contains(&wrapped.recipient))
        {
            drop(given);
            return self.lock_if_retired(state);
        }
        // Each domain key is there once per root key; what is wrapped for another one does not
        // open.
        for wrapped in state.domain_keys() {
            if self.domain_key(wrapped.version).is_some() {
                continue;
            }
            let root = self.root_key(wrapped.recipient);
            let Some(root) = root.or_else(|| self.previous_root_key(wrapped.recipient)) else {
                continue;
            };
            match root.unwrap_domain_key(wrapped) {
                Ok(key) => self.insert(key),
                Err(error) => {
                    tracing::error!(version = wrapped.version, %error, "cannot unwrap a domain key")
                }
            }
        }
    }

    /// A node may start from a stored state that precedes the retirement of its root key. What it
    /// has opened by then must close once it has caught up, and stay closed for older views.
    fn lock_if_retired(&self, state: &State) {
        let retired = state.retired_root_keys();
        let mut given = self.given.write();
        if !given.is_disjoint(&retired) && given.is_disjoint(&state.root_keys()) {
            given.retain(|key| !retired.contains(key));
            self.opened.write().clear();
        }
    }

    fn known(&self) -> Arc<SigningKey> {
        let known = self.known.read();
        known.clone()
    }

    /// Those in the Region's file.
    pub fn signing(&self) -> &SigningKeys {
        &self.signing
    }

    /// True when everything in the Region can be opened here.
    pub fn opens(&self, state: &State) -> bool {
        self.follow(state);
        let mut keys = state.domain_keys();
        keys.all(|wrapped| self.domain_key(wrapped.version).is_some())
    }

    /// The root keys of this node; none on a witness, and while they are sealed.
    pub fn root_keys(&self) -> Option<RootKeys> {
        let roots = self.roots.read();
        roots.clone()
    }

    /// The root key of this name, if the node has it.
    pub fn root_key(&self, recipient: RecipientId) -> Option<Arc<RootKey>> {
        let roots = self.roots.read();
        roots.as_ref()?.find(recipient).cloned()
    }

    /// From now on these are the root keys. Domain keys that are open stay so.
    pub fn set_root_keys(&self, keys: RootKeys) {
        let mut given = self.given.write();
        given.extend(keys.iter().map(|key| key.recipient()));
        let mut roots = self.roots.write();
        if roots.as_ref() != Some(&keys) {
            *self.previous_roots.write() = roots.replace(keys);
        }
    }

    fn previous_root_key(&self, recipient: RecipientId) -> Option<Arc<RootKey>> {
        let previous = self.previous_roots.read();
        previous.as_ref()?.find(recipient).cloned()
    }

    fn insert(&self, key: DomainKey) {
        let mut opened = self.opened.write();
        opened.insert(key.version(), Arc::new(key));
    }
}

impl KeyRing for RegionKeyRing {
    fn parsed_copy(&self, id: MaterialId, material: KeyMaterial) -> Arc<KeyMaterial> {
        self.private_keys.share(id, material)
    }

    fn domain_key(&self, version: u32) -> Option<Arc<DomainKey>> {
        self.opened.read().get(&version).cloned()
    }

    fn current_domain_key(&self) -> Option<Arc<DomainKey>> {
        let opened = self.opened.read();
        opened.last_key_value().map(|(_, key)| key.clone())
    }

    fn signing_key(&self) -> Option<Arc<SigningKey>> {
        Some(self.known())
    }

    fn signing_keys(&self) -> Vec<Arc<SigningKey>> {
        let known = self.known();
        let mut others = self.signing.all();
        others.retain(|key| key.verifying() != known.verifying());
        std::iter::once(known).chain(others).collect()
    }
}
