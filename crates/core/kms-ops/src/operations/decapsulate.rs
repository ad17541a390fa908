//! Decapsulate opens what Encapsulate made for an ML-KEM key: a shared secret [KMS:Decapsulate].

use kms_crypto::kem;
use kms_types::{EncapsulationAlgorithm, KeyArn};
use zeroize::Zeroizing;

use crate::{
    AuditFacts, Decision, Env, Error,
    authorization::{authorize::authorize, permission, usable::Usable},
    cryptography::{end_dry_run, material, usable_with},
    decision::DecisionContext,
    resolution::{Forms, resolve},
};

/// The request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Request {
    /// Key id, key ARN, alias name or alias ARN.
    pub key_id: String,
    /// What Encapsulate, or another holder of the public key, made.
    pub shared_secret_ciphertext_blob: Vec<u8>,
    /// `ML_KEM`.
    pub encapsulation_algorithm: EncapsulationAlgorithm,
    /// Grant tokens.
    pub grant_tokens: Vec<String>,
    /// Decide, and do nothing.
    pub dry_run: bool,
}

/// The answer.
#[derive(Clone, PartialEq, Eq)]
pub struct Response {
    /// The key.
    pub key_id: KeyArn,
    /// 32 bytes; for a blob of the right length that was not made for this key, 32 others.
    pub shared_secret: Zeroizing<Vec<u8>>,
    /// The algorithm used.
    pub encapsulation_algorithm: EncapsulationAlgorithm,
}

pub(crate) fn decide(
    context: &DecisionContext<'_>,
    request: &Request,
    env: &mut Env<'_>,
    facts: &mut AuditFacts,
) -> Result<Decision, Error> {
    let key = resolve(context, &request.key_id, Forms::KeyOrAlias, facts)?;
    let key = authorize::<permission::Decapsulate>(context, key, |conditions| {
        let algorithm = request.encapsulation_algorithm;
        conditions.add("kms:EncapsulationAlgorithm", algorithm.as_str());
    })?;
    let key = usable_with(key, request.encapsulation_algorithm)?;
    let response = run(key, request, env)?;
    end_dry_run(request.dry_run)?;
    Ok(Decision::Answer(response.into()))
}

/// Only the length can be wrong: ML-KEM rejects implicitly [FIPS203 §6.3].
fn run(
    key: Usable<'_, permission::Decapsulate>,
    request: &Request,
    env: &Env<'_>,
) -> Result<Response, Error> {
    let material = material::unwrap_current(env, &key)?;
    let encapsulation_algorithm = request.encapsulation_algorithm;
    let blob = &request.shared_secret_ciphertext_blob;
    let shared_secret = kem::decapsulate(&material, encapsulation_algorithm, blob)
        .map_err(|_| Error::InvalidCiphertext)?;
    Ok(Response {
        key_id: key.arn().clone(),
        shared_secret,
        encapsulation_algorithm,
    })
}
