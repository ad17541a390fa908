//! [KMS:UpdateCustomKeyStore]

use kms_ops::update_custom_key_store::Request;

pub(super) use super::empty_output as render;
use super::{Input, custom_key_store_members, entries::custom_key_store_id};
use crate::validate::{Members, Text};

pub(super) fn parse(members: &mut Members<'_>) -> Input<Request> {
    Ok(Request {
        custom_key_store_id: custom_key_store_id(members)?,
        new_custom_key_store_name: members
            .text("NewCustomKeyStoreName", &Text::CUSTOM_KEY_STORE_NAME)?,
        members: custom_key_store_members::read(members)?,
    })
}
