//! [KMS:RotateKeyOnDemand]

use kms_ops::rotate_key_on_demand::{Request, Response};

use super::{
    Input,
    answer::{Answer, Json},
    entries::key_id,
};
use crate::validate::Members;

pub(super) fn parse(members: &mut Members<'_>) -> Input<Request> {
    Ok(Request {
        key_id: key_id(members)?,
    })
}

pub(super) fn render(response: &Response) -> Json {
    Answer::default()
        .with_text("KeyId", &response.key_id)
        .done()
}
