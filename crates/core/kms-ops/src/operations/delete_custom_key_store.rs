//! DeleteCustomKeyStore forgets a store that is disconnected and has no keys
//! [KMS:DeleteCustomKeyStore]. Its cluster or proxy is not told.

use kms_state::KeyStoreChange;
use kms_types::ConnectionState::Disconnected;

use crate::{
    AuditFacts, Decision, Env, Error,
    decision::DecisionContext,
    key_stores::{self, KeyStoreError},
};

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
    key_stores::check_state(store, &[Disconnected])?;
    // Those pending deletion count: the deletion can be cancelled.
    if context.view.has_keys_in(&store.id) {
        return Err(KeyStoreError::HasKeys.into());
    }
    let change = KeyStoreChange::Delete {
        id: store.id.clone(),
    };
    Ok(key_stores::propose(context, env, change, Response))
}
