//! GetPublicKey returns the public half of an asymmetric key [KMS:GetPublicKey].

use kms_types::{KeyArn, KeySpec, KeyUsage};

use crate::{
    Algorithms, AuditFacts, Decision, Env, Error,
    authorization::{authorize::authorize, permission, usable::Usable},
    cryptography::material,
    decision::DecisionContext,
    resolution::{Forms, resolve},
};

/// The request.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Request {
    /// Key id, key ARN, alias name or alias ARN.
    pub key_id: String,
    /// Grant tokens.
    pub grant_tokens: Vec<String>,
}

/// The answer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Response {
    /// The key.
    pub key_id: KeyArn,
    /// SubjectPublicKeyInfo in DER [RFC5280 §4.1.2.7].
    pub public_key: Vec<u8>,
    /// Key spec; CustomerMasterKeySpec repeats it.
    pub key_spec: KeySpec,
    /// Key usage.
    pub key_usage: KeyUsage,
    /// What the key does, by its usage.
    pub algorithms: Algorithms,
}

/// The key's state counts before its type, as section 1.8 has it.
pub(crate) fn decide(
    context: &DecisionContext<'_>,
    request: &Request,
    _: &Env<'_>,
    facts: &mut AuditFacts,
) -> Result<Decision, Error> {
    let key = resolve(context, &request.key_id, Forms::KeyOrAlias, facts)?;
    let key = authorize::<permission::GetPublicKey>(context, key, |_| {})?;
    Ok(Decision::Answer(run(key.check_state()?)?.into()))
}

fn run(key: Usable<'_, permission::GetPublicKey>) -> Result<Response, Error> {
    let key_spec = key.key().spec;
    let key_usage = key.key().usage;
    if !key_spec.is_asymmetric() {
        return Err(Error::NoPublicKey {
            arn: key.arn().clone(),
            spec: key_spec,
        });
    }
    Ok(Response {
        key_id: key.arn().clone(),
        public_key: material::public_key(&key)?.to_vec(),
        key_spec,
        key_usage,
        algorithms: Algorithms::of(key.key()),
    })
}
