//! Verify checks the signature of a message; one that is not valid is an error [KMS:Verify].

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
    /// The signature.
    pub signature: Vec<u8>,
    /// The algorithm that made it.
    pub signing_algorithm: SigningAlgorithm,
    /// Grant tokens.
    pub grant_tokens: Vec<String>,
    /// Decide, and do nothing.
    pub dry_run: bool,
}

/// The answer; a signature that is not valid is an error, never a flag.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Response {
    /// The key.
    pub key_id: KeyArn,
    /// The algorithm used.
    pub signing_algorithm: SigningAlgorithm,
}

pub(crate) fn decide(
    context: &DecisionContext<'_>,
    request: &Request,
    _: &Env<'_>,
    facts: &mut AuditFacts,
) -> Result<Decision, Error> {
    let key = resolve(context, &request.key_id, Forms::KeyOrAlias, facts)?;
    let message_type = request.message_type.unwrap_or(MessageType::Raw);
    let key = authorize::<permission::Verify>(context, key, |conditions| {
        conditions::add_signing(conditions, request.signing_algorithm, message_type);
    })?;
    let key = usable_with(key, request.signing_algorithm)?;
    message::check(request.signing_algorithm, message_type, &request.message)?;
    let response = run(key, request, message_type)?;
    // After the check: a wrong signature fails a dry run as well (section 1.8).
    end_dry_run(request.dry_run)?;
    Ok(Decision::Answer(response.into()))
}

/// Needs the public key only: the private one stays wrapped.
fn run(
    key: Usable<'_, permission::Verify>,
    request: &Request,
    message_type: MessageType,
) -> Result<Response, Error> {
    let public_key = material::public_key(&key)?;
    let signing_algorithm = request.signing_algorithm;
    let message = Message {
        message_type,
        bytes: &request.message,
    };
    signature::verify(
        key.key().spec,
        public_key,
        signing_algorithm,
        message,
        &request.signature,
    )
    .map_err(|_| Error::InvalidSignature)?;
    Ok(Response {
        key_id: key.arn().clone(),
        signing_algorithm,
    })
}
