//! GenerateRandom returns random bytes, for which no key is needed [KMS:GenerateRandom].

use kms_state::KeyStore;
use kms_types::{ConnectionState, CustomKeyStoreType};
use zeroize::Zeroizing;

use crate::{
    AuditFacts, Decision, Env, Error, Recipient, Secret,
    authorization::{authorize::authorize_plain, conditions},
    cryptography::{data_key, recipient},
    decision::DecisionContext,
    key_stores::{self, KeyStoreError},
};

/// The request.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Request {
    /// 1 to 1,024.
    pub number_of_bytes: Option<u32>,
    /// A custom key store.
    pub custom_key_store_id: Option<String>,
    /// An attestation document, for an answer that only an enclave can read.
    pub recipient: Option<Recipient>,
}

/// The answer.
#[derive(Clone, PartialEq, Eq)]
pub struct Response {
    /// The random bytes.
    pub plaintext: Secret,
}

pub(crate) fn decide(
    context: &DecisionContext<'_>,
    request: &Request,
    env: &mut Env<'_>,
    facts: &mut AuditFacts,
) -> Result<Decision, Error> {
    // Verified before anything is authorized: policies judge what the document says.
    let attested = recipient::attested(context, env, request.recipient.as_ref(), facts)?;
    let mut conditions = conditions::of_caller(context);
    recipient::add_conditions(&mut conditions, attested.as_ref());
    authorize_plain(context, "kms:GenerateRandom", "*", &conditions)?;
    let missing = || Error::Validation("NumberOfBytes is required.".into());
    let length_bytes = data_key::random_length(request.number_of_bytes.ok_or_else(missing)?)?;
    let random = match &request.custom_key_store_id {
        Some(id) => of_token(key_stores::find(context, id, facts)?, length_bytes, env)?,
        None => data_key::random(env, length_bytes),
    };
    Ok(Decision::Answer(
        Response {
            plaintext: recipient::deliver(random, attested.as_ref(), env)?,
        }
        .into(),
    ))
}

fn of_token(
    store: &KeyStore,
    length_bytes: usize,
    env: &Env<'_>,
) -> Result<Zeroizing<Vec<u8>>, Error> {
    if store.backend.kind() == CustomKeyStoreType::ExternalKeyStore {
        return Err(Error::Unsupported(
            "External key stores do not support GenerateRandom.".into(),
        ));
    }
    key_stores::check_state(store, &[ConnectionState::Connected])?;
    let random = key_stores::reach(env, store)?.random(store, length_bytes);
    Ok(random.map_err(KeyStoreError::Creating)?)
}
