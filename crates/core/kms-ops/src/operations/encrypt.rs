//! Encrypt seals a small plaintext under a key [KMS:Encrypt]. The format of the ciphertext, and how
//! it is bound to the encryption context, is in `kms-crypto/src/ciphertext.rs`.
//!
//! `kms-http/src/server/handler.rs` has checked signature and request rate before, in that order;
//! which error wins is in docs/spec/semantics.md, section 1.8.

use kms_types::{EncryptionAlgorithm, EncryptionContext, KeyArn};
use zeroize::Zeroizing;

use crate::{
    AuditFacts, Decision, Env, Error,
    authorization::{authorize::authorize, conditions, permission, usable::Usable},
    cryptography::{algorithm, check_context, check_pairs, encryption, end_dry_run, usable_with},
    decision::DecisionContext,
    resolution::{Forms, resolve},
};

/// The request.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Request {
    /// Key id, key ARN, alias name or alias ARN.
    pub key_id: String,
    /// 1 to 4,096 bytes.
    pub plaintext: Zeroizing<Vec<u8>>,
    /// Encryption context.
    pub encryption_context: EncryptionContext,
    /// Grant tokens.
    pub grant_tokens: Vec<String>,
    /// Default `SYMMETRIC_DEFAULT`.
    pub encryption_algorithm: Option<EncryptionAlgorithm>,
    /// Decide, and do nothing.
    pub dry_run: bool,
}

/// The answer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Response {
    /// The blob.
    pub ciphertext_blob: Vec<u8>,
    /// The key.
    pub key_id: KeyArn,
    /// The algorithm used.
    pub encryption_algorithm: EncryptionAlgorithm,
}

pub(crate) fn decide(
    context: &DecisionContext<'_>,
    request: &Request,
    env: &mut Env<'_>,
    facts: &mut AuditFacts,
) -> Result<Decision, Error> {
    let algorithm = algorithm(request.encryption_algorithm);
    let key = resolve(context, &request.key_id, Forms::KeyOrAlias, facts)?;
    let key = authorize::<permission::Encrypt>(context, key, |conditions| {
        conditions::add_cryptography(conditions, algorithm, &request.encryption_context);
    })?;
    check_pairs(&request.encryption_context)?;
    // From here on the order is that of section 1.8: usage, state, algorithm, sizes, the work
    // itself.
    let key = usable_with(key, algorithm)?;
    check_context(&key, &request.encryption_context)?;
    let response = run(key, request, algorithm, env, facts)?;
    Ok(Decision::Answer(response.into()))
}

/// Seals even in a dry run, so that it ends as the real call would.
fn run(
    key: Usable<'_, permission::Encrypt>,
    request: &Request,
    encryption_algorithm: EncryptionAlgorithm,
    env: &mut Env<'_>,
    facts: &mut AuditFacts,
) -> Result<Response, Error> {
    let sealed = encryption::seal(
        env,
        &key,
        encryption_algorithm,
        &request.encryption_context,
        &request.plaintext,
    )?;
    facts.key_material_id = sealed.material;
    end_dry_run(request.dry_run)?;
    Ok(Response {
        ciphertext_blob: sealed.blob,
        key_id: key.arn().clone(),
        encryption_algorithm,
    })
}
