//! Encapsulate makes a shared secret, and the blob that Decapsulate turns into the same
//! [KMS:Encapsulate].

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
    /// 32 fresh bytes.
    pub shared_secret: Zeroizing<Vec<u8>>,
    /// What Decapsulate turns into the same bytes.
    pub shared_secret_ciphertext_blob: Vec<u8>,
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
    let key = authorize::<permission::Encapsulate>(context, key, |conditions| {
        let algorithm = request.encapsulation_algorithm;
        conditions.add("kms:EncapsulationAlgorithm", algorithm.as_str());
    })?;
    let key = usable_with(key, request.encapsulation_algorithm)?;
    let response = run(key, request, env)?;
    end_dry_run(request.dry_run)?;
    Ok(Decision::Answer(response.into()))
}

/// Needs the public key only: the private one stays wrapped.
fn run(
    key: Usable<'_, permission::Encapsulate>,
    request: &Request,
    env: &mut Env<'_>,
) -> Result<Response, Error> {
    let public_key = material::public_key(&key)?;
    let encapsulation_algorithm = request.encapsulation_algorithm;
    let made = kem::encapsulate(
        key.key().spec,
        public_key,
        encapsulation_algorithm,
        env.entropy,
    )
    .map_err(|_| Error::Internal("encapsulating failed"))?;
    Ok(Response {
        key_id: key.arn().clone(),
        shared_secret: made.shared_secret,
        shared_secret_ciphertext_blob: made.ciphertext,
        encapsulation_algorithm,
    })
}
