//! ConnectCustomKeyStore makes a store CONNECTING, and answers at once [KMS:ConnectCustomKeyStore].
//! The Region's leader takes it on to CONNECTED or FAILED:
//! `kms-node/src/keys/key_stores/upkeep.rs`.

use kms_state::{KeyStore, KeyStoreChange};
use kms_types::ConnectionState::{Connected, Connecting, Disconnected};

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
    if matches!(store.state, Connecting | Connected) {
        return Ok(Decision::Answer(Response.into()));
    }
    // One that has FAILED is disconnected first.
    key_stores::check_state(store, &[Disconnected])?;
    let change = KeyStoreChange::Put(KeyStore {
        connections: store.connections + 1,
        ..store.entering(Connecting)
    });
    Ok(key_stores::propose(context, env, change, Response))
}
