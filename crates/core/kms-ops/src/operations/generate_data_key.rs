//! GenerateDataKey makes a data key: in the clear, and sealed under a KMS key
//! [KMS:GenerateDataKey]. The sealed copy is what Encrypt would return for it:
//! `kms-crypto/src/ciphertext.rs` binds it to the encryption context.

use kms_types::{DataKeySpec, EncryptionContext, KeyArn, MaterialId};

use crate::{
    AuditFacts, Decision, Env, Error, Recipient, Secret,
    authorization::{authorize::authorize, conditions, permission},
    cryptography::{
        algorithm, check_context, check_pairs, data_key, end_dry_run, recipient, usable_with,
    },
    decision::DecisionContext,
    resolution::{Forms, resolve},
};

/// The request.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Request {
    /// Key id, key ARN, alias name or alias ARN.
    pub key_id: String,
    /// Encryption context.
    pub encryption_context: EncryptionContext,
    /// Length of the data key, 1 to 1,024; excludes `key_spec`.
    pub number_of_bytes: Option<u32>,
    /// Kind of the data key; excludes `number_of_bytes`.
    pub key_spec: Option<DataKeySpec>,
    /// Grant tokens.
    pub grant_tokens: Vec<String>,
    /// An attestation document, for an answer that only an enclave can read.
    pub recipient: Option<Recipient>,
    /// Decide, and do nothing.
    pub dry_run: bool,
}

/// The answer.
#[derive(Clone, PartialEq, Eq)]
pub struct Response {
    /// The data key under the KMS key.
    pub ciphertext_blob: Vec<u8>,
    /// The data key.
    pub plaintext: Secret,
    /// The key.
    pub key_id: KeyArn,
    /// The material that made the blob; left out when the answer is for a recipient.
    pub key_material_id: Option<MaterialId>,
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
    let key = authorize::<permission::GenerateDataKey>(context, key, |conditions| {
        conditions::add_cryptography(conditions, algorithm(None), &request.encryption_context);
        recipient::add_conditions(conditions, attested.as_ref());
    })?;
    check_pairs(&request.encryption_context)?;
    let length_bytes = data_key::length_bytes(request.key_spec, request.number_of_bytes)?;
    // Checks the key's state (key_states.rs). Only symmetric encryption keys take
    // SYMMETRIC_DEFAULT: with any other key the call ends here.
    let key = usable_with(key, algorithm(None))?;
    check_context(&key, &request.encryption_context)?;
    let made = data_key::make(&key, &request.encryption_context, length_bytes, env)?;
    facts.key_material_id = made.material;
    end_dry_run(request.dry_run)?;
    let response = Response {
        ciphertext_blob: made.blob,
        plaintext: recipient::deliver(made.plaintext, attested.as_ref(), env)?,
        key_id: key.arn().clone(),
        key_material_id: made.material.filter(|_| attested.is_none()),
    };
    Ok(Decision::Answer(response.into()))
}
