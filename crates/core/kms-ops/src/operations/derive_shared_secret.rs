//! DeriveSharedSecret computes the secret that an elliptic curve key shares with a peer's key
//! [KMS:DeriveSharedSecret].

use kms_crypto::agreement::derive_shared_secret;
use kms_types::{KeyAgreementAlgorithm, KeyArn, KeyOrigin};

use crate::{
    AuditFacts, Decision, Env, Error, Recipient, Secret,
    authorization::{authorize::authorize, permission, usable::Usable},
    cryptography::{
        end_dry_run, material,
        recipient::{self, Attested},
        usable_with,
    },
    decision::DecisionContext,
    resolution::{Forms, resolve},
};

/// The request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Request {
    /// Key id, key ARN, alias name or alias ARN.
    pub key_id: String,
    /// `ECDH`.
    pub key_agreement_algorithm: KeyAgreementAlgorithm,
    /// The peer's public key, SubjectPublicKeyInfo in DER on the same curve.
    pub public_key: Vec<u8>,
    /// Grant tokens.
    pub grant_tokens: Vec<String>,
    /// Decide, and do nothing.
    pub dry_run: bool,
    /// An attestation document, for an answer that only an enclave can read.
    pub recipient: Option<Recipient>,
}

/// The answer.
#[derive(Clone, PartialEq, Eq)]
pub struct Response {
    /// The key.
    pub key_id: KeyArn,
    /// The raw x-coordinate, as long as the curve's field.
    pub shared_secret: Secret,
    /// The algorithm used.
    pub key_agreement_algorithm: KeyAgreementAlgorithm,
    /// Where the key's material comes from.
    pub key_origin: KeyOrigin,
}

pub(crate) fn decide(
    context: &DecisionContext<'_>,
    request: &Request,
    env: &mut Env<'_>,
    facts: &mut AuditFacts,
) -> Result<Decision, Error> {
    let key = resolve(context, &request.key_id, Forms::KeyOrAlias, facts)?;
    // Verified before anything is authorized: policies judge what the document says.
    let attested = recipient::attested(context, env, request.recipient.as_ref(), facts)?;
    let key = authorize::<permission::DeriveSharedSecret>(context, key, |conditions| {
        conditions.add(
            "kms:KeyAgreementAlgorithm",
            request.key_agreement_algorithm.as_str(),
        );
        recipient::add_conditions(conditions, attested.as_ref());
    })?;
    let key = usable_with(key, request.key_agreement_algorithm)?;
    let response = run(key, request, attested.as_ref(), env)?;
    end_dry_run(request.dry_run)?;
    Ok(Decision::Answer(response.into()))
}

fn run(
    key: Usable<'_, permission::DeriveSharedSecret>,
    request: &Request,
    attested: Option<&Attested>,
    env: &mut Env<'_>,
) -> Result<Response, Error> {
    let material = material::unwrap_current(env, &key)?;
    let key_agreement_algorithm = request.key_agreement_algorithm;
    let shared_secret =
        derive_shared_secret(&material, key_agreement_algorithm, &request.public_key)
            .map_err(|_| Error::UnusablePeerKey)?;
    Ok(Response {
        key_id: key.arn().clone(),
        shared_secret: recipient::deliver(shared_secret, attested, env)?,
        key_agreement_algorithm,
        key_origin: key.key().origin,
    })
}
