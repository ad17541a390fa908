//! A custom key store as answers and audit records show it.

use kms_state::{InStore, KeyStore};

/// What the audit record tells of a custom key store.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KeyStoreFacts {
    /// Its id.
    pub id: String,
    /// Its name.
    pub name: String,
    /// Its cluster, if it has one.
    pub cluster_id: Option<String>,
    /// The external key, where one is concerned.
    pub xks_key_id: Option<String>,
}

impl KeyStoreFacts {
    pub(crate) fn of(store: &KeyStore, key: Option<&str>) -> Self {
        let is_external = matches!(store.backend, kms_state::Backend::Proxy(_));
        Self {
            id: store.id.clone(),
            name: store.name.clone(),
            cluster_id: (!is_external).then(|| store.backend.name().to_owned()),
            xks_key_id: key.filter(|_| is_external).map(str::to_owned),
        }
    }

    pub(crate) fn of_key(key: InStore<'_>) -> Self {
        Self::of(key.store, Some(key.name))
    }
}
