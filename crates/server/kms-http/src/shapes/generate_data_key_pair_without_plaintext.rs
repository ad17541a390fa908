//! [KMS:GenerateDataKeyPairWithoutPlaintext]

use kms_ops::generate_data_key_pair_without_plaintext::{Request, Response};
use kms_types::DataKeyPairSpec;

use super::{
    Input,
    answer::{Answer, Json},
    entries::{grant_tokens, key_id},
};
use crate::validate::Members;

pub(super) fn parse(members: &mut Members<'_>) -> Input<Request> {
    let encryption_context = members.context("EncryptionContext")?;
    let key_id = key_id(members)?;
    let key_pair_spec = members.required_choice("KeyPairSpec", DataKeyPairSpec::ALL)?;
    let grant_tokens = grant_tokens(members)?;
    let dry_run = members.flag("DryRun")?.unwrap_or(false);
    let Some(key_pair_spec) = key_pair_spec else {
        return Err(members.refusal());
    };
    Ok(Request {
        encryption_context,
        key_id,
        key_pair_spec,
        grant_tokens,
        dry_run,
    })
}

pub(super) fn render(response: &Response) -> Json {
    Answer::default()
        .with_blob(
            "PrivateKeyCiphertextBlob",
            &response.private_key_ciphertext_blob,
        )
        .with_blob("PublicKey", &response.public_key)
        .with_text("KeyId", &response.key_id)
        .with_text("KeyPairSpec", &response.key_pair_spec)
        .with_text("KeyMaterialId", &response.key_material_id)
        .done()
}
