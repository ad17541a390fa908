//! DisconnectCustomKeyStore makes the keys of a store Unavailable, on every node before it answers
//! (B1) [KMS:DisconnectCustomKeyStore]. DISCONNECTING ends within a second: `key_stores.rs`.

use kms_state::KeyStoreChange;
use kms_types::ConnectionState::{Connected, Connecting, Disconnecting, Failed};

use crate::{AuditFacts, Decision, Env, Error, decision::DecisionContext, key_stores};

/// The request.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Request {
    /// The custom key store.
    pub custom_key_store_id: String,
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
    let store = key_stores::find(context, &request.custom_key_store_id, facts)?;
    key_stores::check_state(store, &[Connecting, Connected, Failed])?;
    let change = KeyStoreChange::Put(store.entering(Disconnecting));
    Ok(key_stores::propose(context, env, change, Response))
}
