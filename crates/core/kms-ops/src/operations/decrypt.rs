//! Decrypt opens what Encrypt, ReEncrypt or GenerateDataKey sealed [KMS:Decrypt]. Which key a
//! ciphertext needs is found in `cryptography/source.rs`. Its format, and how it is bound to the
//! encryption context, is in `kms-crypto/src/ciphertext.rs`.

use kms_types::{DryRunModifier, EncryptionAlgorithm, EncryptionContext, KeyArn, MaterialId};

use crate::{
    AuditFacts, Decision, Env, Error, Recipient, Secret,
    authorization::{permission, usable::Usable},
    cryptography::{
        algorithm, blob, check_context, end_dry_run,
        recipient::{self, Attested},
        source::Source,
    },
    decision::DecisionContext,
};

/// The request.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Request {
    /// The blob; may be absent only with `IGNORE_CIPHERTEXT`.
    pub ciphertext_blob: Option<Vec<u8>>,
    /// Encryption context.
    pub encryption_context: EncryptionContext,
    /// Grant tokens.
    pub grant_tokens: Vec<String>,
    /// Key id, key ARN, alias name or alias ARN; taken from the blob when absent.
    pub key_id: Option<String>,
    /// Default `SYMMETRIC_DEFAULT`.
    pub encryption_algorithm: Option<EncryptionAlgorithm>,
    /// An attestation document, for an answer that only an enclave can read.
    pub recipient: Option<Recipient>,
    /// Decide, and do nothing.
    pub dry_run: bool,
    /// What a dry run leaves out.
    pub dry_run_modifiers: Vec<DryRunModifier>,
}

/// The answer.
#[derive(Clone, PartialEq, Eq)]
pub struct Response {
    /// The key.
    pub key_id: KeyArn,
    /// The plaintext.
    pub plaintext: Secret,
    /// The algorithm used.
    pub encryption_algorithm: EncryptionAlgorithm,
    /// The material that opened the blob; of symmetric keys only, and left out when the answer is
    /// for a recipient.
    pub key_material_id: Option<MaterialId>,
}

pub(crate) fn decide(
    context: &DecisionContext<'_>,
    request: &Request,
    env: &mut Env<'_>,
    facts: &mut AuditFacts,
) -> Result<Decision, Error> {
    let source = Source {
        blob: blob(
            request.ciphertext_blob.as_deref(),
            request.key_id.as_deref(),
            request.dry_run,
            &request.dry_run_modifiers,
        )?,
        key_id: request.key_id.as_deref(),
        algorithm: algorithm(request.encryption_algorithm),
        encryption_context: &request.encryption_context,
    };
    let key = source.resolve(context, facts)?;
    // Verified before anything is authorized: policies judge what the document says.
    let attested = recipient::attested(context, env, request.recipient.as_ref(), facts)?;
    let key = source.authorize::<permission::Decrypt>(context, key, |conditions| {
        recipient::add_conditions(conditions, attested.as_ref())
    })?;
    // Whether the key made the blob counts before the key's state (section 1.8).
    let key = source.check(context, key)?;
    check_context(&key, &request.encryption_context)?;
    let response = run(key, &source, attested.as_ref(), env, facts)?;
    end_dry_run(request.dry_run)?;
    Ok(Decision::Answer(response.into()))
}

fn run(
    key: Usable<'_, permission::Decrypt>,
    source: &Source<'_>,
    attested: Option<&Attested>,
    env: &mut Env<'_>,
    facts: &mut AuditFacts,
) -> Result<Response, Error> {
    let opened = source.open(env, &key)?;
    facts.key_material_id = opened.material;
    Ok(Response {
        key_id: opened.arn,
        plaintext: recipient::deliver(opened.plaintext, attested, env)?,
        encryption_algorithm: source.algorithm,
        key_material_id: opened.material.filter(|_| attested.is_none()),
    })
}
