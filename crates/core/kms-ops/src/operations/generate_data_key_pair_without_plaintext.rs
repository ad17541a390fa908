//! GenerateDataKeyPairWithoutPlaintext makes a key pair, its private key sealed only
//! [KMS:GenerateDataKeyPairWithoutPlaintext]. The pair is drawn in `cryptography/data_key_pair.rs`.

use kms_types::{DataKeyPairSpec, EncryptionContext, KeyArn, MaterialId};

use crate::{
    AuditFacts, Decision, Env, Error,
    authorization::{authorize::authorize, conditions, permission},
    cryptography::{algorithm, check_context, check_pairs, data_key_pair, usable_with},
    decision::DecisionContext,
    resolution::{Forms, resolve},
};

/// The request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Request {
    /// Encryption context of the private key's blob.
    pub encryption_context: EncryptionContext,
    /// Key id, key ARN, alias name or alias ARN of a symmetric encryption key.
    pub key_id: String,
    /// Kind of the pair.
    pub key_pair_spec: DataKeyPairSpec,
    /// Grant tokens.
    pub grant_tokens: Vec<String>,
    /// Decide, and do nothing.
    pub dry_run: bool,
}

/// The answer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Response {
    /// The private key under the KMS key, as Encrypt would make it.
    pub private_key_ciphertext_blob: Vec<u8>,
    /// The public key, SubjectPublicKeyInfo in DER [RFC5280 §4.1.2.7].
    pub public_key: Vec<u8>,
    /// The key.
    pub key_id: KeyArn,
    /// Kind of the pair.
    pub key_pair_spec: DataKeyPairSpec,
    /// The material that made the blob.
    pub key_material_id: MaterialId,
}

pub(crate) fn decide(
    context: &DecisionContext<'_>,
    request: &Request,
    env: &mut Env<'_>,
    facts: &mut AuditFacts,
) -> Result<Decision, Error> {
    let key = resolve(context, &request.key_id, Forms::KeyOrAlias, facts)?;
    let key =
        authorize::<permission::GenerateDataKeyPairWithoutPlaintext>(context, key, |conditions| {
            conditions::add_cryptography(conditions, algorithm(None), &request.encryption_context);
            conditions.add("kms:DataKeyPairSpec", request.key_pair_spec.as_str());
        })?;
    check_pairs(&request.encryption_context)?;
    data_key_pair::check_spec(request.key_pair_spec)?;
    let key = usable_with(key, algorithm(None))?;
    data_key_pair::check_origin(&key)?;
    check_context(&key, &request.encryption_context)?;
    let made = data_key_pair::make(
        &key,
        request.key_pair_spec,
        &request.encryption_context,
        request.dry_run,
        env,
        facts,
    )?;
    let response = Response {
        private_key_ciphertext_blob: made.blob,
        public_key: made.public_key,
        key_id: key.arn().clone(),
        key_pair_spec: request.key_pair_spec,
        key_material_id: made.material,
    };
    Ok(Decision::Answer(response.into()))
}
