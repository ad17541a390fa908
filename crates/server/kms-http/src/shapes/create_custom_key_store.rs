//! [KMS:CreateCustomKeyStore]

use kms_ops::create_custom_key_store::{Request, Response};
use kms_types::CustomKeyStoreType;

use super::{
    Input,
    answer::{Answer, Json},
    custom_key_store_members,
};
use crate::validate::{Members, Text};

pub(super) fn parse(members: &mut Members<'_>) -> Input<Request> {
    let custom_key_store_name =
        members.required_text("CustomKeyStoreName", &Text::CUSTOM_KEY_STORE_NAME)?;
    let trust_anchor_certificate =
        members.text("TrustAnchorCertificate", &Text::TRUST_ANCHOR_CERTIFICATE)?;
    let custom_key_store_type = members.choice("CustomKeyStoreType", CustomKeyStoreType::ALL)?;
    members.default(
        "CustomKeyStoreType",
        CustomKeyStoreType::AwsCloudHsm.as_str(),
    );
    Ok(Request {
        custom_key_store_name,
        custom_key_store_type,
        trust_anchor_certificate,
        members: custom_key_store_members::read(members)?,
    })
}

pub(super) fn render(response: &Response) -> Json {
    Answer::default()
        .with("CustomKeyStoreId", response.custom_key_store_id.as_str())
        .done()
}
