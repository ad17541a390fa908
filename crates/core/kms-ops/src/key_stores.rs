//! Custom key stores: PKCS#11 tokens and external key managers (docs/adr/0051). Here is what their
//! operations share; whoever drives the core reaches them, behind [`KeyStores`].

mod error;
pub(crate) mod facts;
pub(crate) mod keys;
mod members;

pub use error::{KeyStoreError, StoreFault};
pub use facts::KeyStoreFacts;
pub(crate) use members::check_backend;
pub use members::{StoreMembers, XksCredential};

use kms_crypto::WrappedMaterial;
use kms_state::{Command, InStore, KeyStore, KeyStoreChange, State};
use kms_types::{ConnectionState, KeyArn};
use zeroize::Zeroizing;

use crate::{
    AuditFacts, Decision, Env, Error, KeyRing, Response,
    authorization::{authorize::authorize_plain, conditions},
    cryptography::material::NO_DOMAIN_KEY,
    decision::{DecisionContext, propose::propose_without_key},
};

/// The way to custom key stores. Each method waits for the store, for a bounded time.
pub trait KeyStores {
    /// Whether the store could be as it is described. Sends no PIN.
    fn check(&self, store: &KeyStore) -> Result<(), StoreFault>;

    /// Makes the key in a token; sees that an external one is there and fit.
    fn create_key(&self, key: InStore<'_>) -> Result<(), StoreFault>;

    /// Seals up to 4,300 bytes; the answer has all that [`Self::open`] needs beside `aad`.
    fn seal(
        &self,
        key: InStore<'_>,
        arn: &KeyArn,
        aad: &[u8],
        plaintext: &[u8],
    ) -> Result<Vec<u8>, StoreFault>;

    /// Opens what [`Self::seal`] made.
    fn open(
        &self,
        key: InStore<'_>,
        arn: &KeyArn,
        aad: &[u8],
        sealed: &[u8],
    ) -> Result<Zeroizing<Vec<u8>>, StoreFault>;

    /// Bytes of a token's generator.
    fn random(
        &self,
        store: &KeyStore,
        length_bytes: usize,
    ) -> Result<Zeroizing<Vec<u8>>, StoreFault>;
}

/// The way to `store`. Where nobody may wait the decision ends here, before it has had any effect.
pub(crate) fn reach<'a>(env: &Env<'a>, store: &KeyStore) -> Result<&'a dyn KeyStores, Error> {
    let would_block = || KeyStoreError::WouldBlock {
        store: store.id.clone(),
        backend: store.backend.name().to_owned(),
    };
    Ok(env.keyring.key_stores().ok_or_else(would_block)?)
}

/// The permission of the operation, which concerns no resource (section 2.3).
pub(crate) fn authorize(context: &DecisionContext<'_>) -> Result<(), Error> {
    let action = context.operation().permission();
    authorize_plain(context, action, "*", &conditions::of_caller(context))
}

/// A store of the caller's account: no operation reaches that of another.
pub(crate) fn find<'a>(
    context: &DecisionContext<'a>,
    id: &str,
    facts: &mut AuditFacts,
) -> Result<&'a KeyStore, Error> {
    let store = context.view.key_store(id);
    let store = store.filter(|store| store.account == context.account());
    let store = store.ok_or_else(|| Error::CustomKeyStoreNotFound { name: id.into() })?;
    facts.key_store = Some(KeyStoreFacts::of(store, None));
    Ok(store)
}

/// Refuses a store in any other state.
pub(crate) fn check_state(store: &KeyStore, allowed: &[ConnectionState]) -> Result<(), Error> {
    match allowed.contains(&store.state) {
        true => Ok(()),
        false => Err(KeyStoreError::InvalidState(store.state).into()),
    }
}

/// Proposes a change whose answer is known already.
pub(crate) fn propose(
    context: &DecisionContext<'_>,
    env: &mut Env<'_>,
    change: KeyStoreChange,
    response: impl Into<Response>,
) -> Decision {
    let response = response.into();
    let command = Command::KeyStore(Box::new(change));
    propose_without_key(context, env, command, move |_| Ok(response))
}

/// A PIN or secret access key as an entry may carry it (F1).
pub(crate) fn seal_secret(
    env: &mut Env<'_>,
    store: &str,
    secret: &str,
) -> Result<WrappedMaterial, Error> {
    let domain = env.keyring.current_domain_key().ok_or(NO_DOMAIN_KEY)?;
    domain
        .seal_access_secret(store, secret, env.entropy)
        .map_err(|_| Error::Internal("encryption failed"))
}

/// The store's PIN or secret access key; none on a node that lacks the domain key.
pub fn open_secret(keyring: &dyn KeyRing, store: &KeyStore) -> Option<Zeroizing<String>> {
    let domain = keyring.domain_key(store.secret.domain_version)?;
    domain.open_access_secret(&store.id, &store.secret)
}

/// What the leader proposes by itself: the end of DISCONNECTING, and secrets under the newest
/// domain key.
pub(crate) fn due(view: &State, env: &mut Env<'_>) -> Vec<Command> {
    let next = view.key_stores().filter_map(|store| match store.state {
        ConnectionState::Disconnecting => Some(store.entering(ConnectionState::Disconnected)),
        _ => rewrapped(store, env),
    });
    next.map(|store| Command::KeyStore(Box::new(KeyStoreChange::Put(store))))
        .collect()
}

fn rewrapped(store: &KeyStore, env: &mut Env<'_>) -> Option<KeyStore> {
    if store.secret.domain_version >= env.keyring.current_domain_key()?.version() {
        return None;
    }
    let secret = open_secret(env.keyring, store)?;
    let secret = seal_secret(env, &store.id, &secret).ok()?;
    Some(KeyStore {
        secret,
        ..store.next()
    })
}
