//! [KMS:GetPublicKey]

use kms_ops::get_public_key::{Request, Response};

use super::{
    Input,
    answer::{Answer, Json},
    entries::{grant_tokens, key_id},
};
use crate::validate::Members;

pub(super) fn parse(members: &mut Members<'_>) -> Input<Request> {
    Ok(Request {
        key_id: key_id(members)?,
        grant_tokens: grant_tokens(members)?,
    })
}

pub(super) fn render(response: &Response) -> Json {
    Answer::default()
        .with_text("KeyId", &response.key_id)
        .with_blob("PublicKey", &response.public_key)
        .with_text("CustomerMasterKeySpec", &response.key_spec)
        .with_text("KeySpec", &response.key_spec)
        .with_text("KeyUsage", &response.key_usage)
        .with(response.algorithms.member(), response.algorithms.names())
        .done()
}
