//! UpdateCustomKeyStore changes the name of a store, or how it is reached
//! [KMS:UpdateCustomKeyStore]. A password is told, and not set: the token's PIN stays as it is.

use kms_state::{Backend, KeyStore, KeyStoreChange, KeyStoreConflict};
use kms_types::ConnectionState::{Connected, Disconnected};

use crate::{
    AuditFacts, Decision, Env, Error,
    decision::DecisionContext,
    key_stores::{self, KeyStoreError, StoreMembers},
};

/// The request.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Request {
    /// The custom key store.
    pub custom_key_store_id: String,
    /// Another name.
    pub new_custom_key_store_name: Option<String>,
    /// What else changes.
    pub members: StoreMembers,
}

/// The answer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Response;

pub(crate) fn decide(
    context: &DecisionContext<'_>,
    request: &Request,
    env: &mut Env<'_>,
    facts: &mut AuditFacts,
) -> Result<Decision, Error> {
    key_stores::authorize(context)?;
    let before = key_stores::find(context, &request.custom_key_store_id, facts)?;
    request.members.check_fit(before.backend.kind())?;
    match request.members.needs_disconnection() {
        true => key_stores::check_state(before, &[Disconnected])?,
        false => key_stores::check_state(before, &[Disconnected, Connected])?,
    }
    let store = updated(before, request, env)?;
    // A mistyped path or credential would stop every key of a store that is connected.
    if store.backend != before.backend || request.members.credential.is_some() {
        key_stores::check_backend(env, &store)?;
    }
    match context.view.key_store_conflict(&store) {
        // The operation has no CloudHsmClusterInUseException.
        Some(KeyStoreConflict::Cluster) => Err(Error::Validation(
            "The cluster belongs to another custom key store.".into(),
        )),
        Some(conflict) => Err(KeyStoreError::Conflict(conflict).into()),
        None => Ok(key_stores::propose(
            context,
            env,
            KeyStoreChange::Put(store),
            Response,
        )),
    }
}

fn updated(before: &KeyStore, request: &Request, env: &mut Env<'_>) -> Result<KeyStore, Error> {
    let members = &request.members;
    let mut store = before.next();
    if let Some(name) = &request.new_custom_key_store_name {
        store.name.clone_from(name);
    }
    match (&mut store.backend, &members.cluster_id) {
        (Backend::Cluster { id, .. }, Some(other)) => id.clone_from(other),
        (Backend::Cluster { .. }, None) => {}
        (Backend::Proxy(proxy), _) => *proxy = members.proxy(Some(proxy), before.account)?,
    }
    if let Some(secret) = members.secret() {
        store.secret = key_stores::seal_secret(env, &store.id, secret)?;
        // Also for the same text: the token's officer may have made it the right one meanwhile.
        store.secret_id = env.entropy.array();
    }
    Ok(store)
}
