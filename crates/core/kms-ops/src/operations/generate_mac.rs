//! GenerateMac computes the HMAC of a message [KMS:GenerateMac].

use kms_types::{KeyArn, MacAlgorithm};
use zeroize::Zeroizing;

use crate::{
    AuditFacts, Decision, Env, Error,
    authorization::{authorize::authorize, permission, usable::Usable},
    cryptography::{end_dry_run, material, usable_with},
    decision::DecisionContext,
    resolution::{Forms, resolve},
};

/// The request.
#[derive(Clone, PartialEq, Eq)]
pub struct Request {
    /// 1 to 4,096 bytes.
    pub message: Zeroizing<Vec<u8>>,
    /// Key id, key ARN, alias name or alias ARN.
    pub key_id: String,
    /// The one of the key's spec.
    pub mac_algorithm: MacAlgorithm,
    /// Grant tokens.
    pub grant_tokens: Vec<String>,
    /// Decide, and do nothing.
    pub dry_run: bool,
}

/// The answer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Response {
    /// The tag, untruncated.
    pub mac: Vec<u8>,
    /// The algorithm used.
    pub mac_algorithm: MacAlgorithm,
    /// The key.
    pub key_id: KeyArn,
}

pub(crate) fn decide(
    context: &DecisionContext<'_>,
    request: &Request,
    env: &mut Env<'_>,
    facts: &mut AuditFacts,
) -> Result<Decision, Error> {
    let key = resolve(context, &request.key_id, Forms::KeyOrAlias, facts)?;
    let key = authorize::<permission::GenerateMac>(context, key, |conditions| {
        conditions.add("kms:MacAlgorithm", request.mac_algorithm.as_str());
    })?;
    let key = usable_with(key, request.mac_algorithm)?;
    let response = run(key, request, env)?;
    end_dry_run(request.dry_run)?;
    Ok(Decision::Answer(response.into()))
}

fn run(
    key: Usable<'_, permission::GenerateMac>,
    request: &Request,
    env: &Env<'_>,
) -> Result<Response, Error> {
    let material = material::unwrap_current(env, &key)?;
    let mac_algorithm = request.mac_algorithm;
    let mac = kms_crypto::mac::generate(&material, mac_algorithm, &request.message)
        .map_err(|_| Error::Internal("computing a MAC failed"))?;
    Ok(Response {
        mac,
        mac_algorithm,
        key_id: key.arn().clone(),
    })
}
