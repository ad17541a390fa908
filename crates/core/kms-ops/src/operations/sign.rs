//! Sign signs a message, or its digest, with an asymmetric key [KMS:Sign].

use kms_crypto::signature::{self, Message};
use kms_types::{KeyArn, MessageType, SigningAlgorithm};
use zeroize::Zeroizing;

use crate::{
    AuditFacts, Decision, Env, Error,
    authorization::{authorize::authorize, conditions, permission, usable::Usable},
    cryptography::{end_dry_run, material, message, usable_with},
    decision::DecisionContext,
    resolution::{Forms, resolve},
};

/// The request.
#[derive(Clone, PartialEq, Eq)]
pub struct Request {
    /// Key id, key ARN, alias name or alias ARN.
    pub key_id: String,
    /// 1 to 4,096 bytes, or a digest.
    pub message: Zeroizing<Vec<u8>>,
    /// What `message` is; default `RAW`.
    pub message_type: Option<MessageType>,
    /// Grant tokens.
    pub grant_tokens: Vec<String>,
    /// One that the key's spec takes.
    pub signing_algorithm: SigningAlgorithm,
    /// Decide, and do nothing.
    pub dry_run: bool,
}

/// The answer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Response {
    /// The key.
    pub key_id: KeyArn,
    /// The signature, in the algorithm's own form.
    pub signature: Vec<u8>,
    /// The algorithm used.
    pub signing_algorithm: SigningAlgorithm,
}

pub(crate) fn decide(
    context: &DecisionContext<'_>,
    request: &Request,
    env: &mut Env<'_>,
    facts: &mut AuditFacts,
) -> Result<Decision, Error> {
    let key = resolve(context, &request.key_id, Forms::KeyOrAlias, facts)?;
    let message_type = request.message_type.unwrap_or(MessageType::Raw);
    let key = authorize::<permission::Sign>(context, key, |conditions| {
        conditions::add_signing(conditions, request.signing_algorithm, message_type);
    })?;
    let key = usable_with(key, request.signing_algorithm)?;
    // The size counts after usage, state and algorithm (section 1.8).
    message::check(request.signing_algorithm, message_type, &request.message)?;
    Ok(Decision::Answer(
        run(key, request, message_type, env)?.into(),
    ))
}

/// Unwraps even in a dry run, so that it ends as the real call would.
fn run(
    key: Usable<'_, permission::Sign>,
    request: &Request,
    message_type: MessageType,
    env: &mut Env<'_>,
) -> Result<Response, Error> {
    let material = material::private_key(env, &key)?;
    end_dry_run(request.dry_run)?;
    let signing_algorithm = request.signing_algorithm;
    let message = Message {
        message_type,
        bytes: &request.message,
    };
    let signature = signature::sign(&material, signing_algorithm, message, env.entropy)
        .map_err(|_| Error::Internal("signing failed"))?;
    Ok(Response {
        key_id: key.arn().clone(),
        signature,
        signing_algorithm,
    })
}
