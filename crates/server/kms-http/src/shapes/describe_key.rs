//! [KMS:DescribeKey]

use kms_ops::{
    KeyAccess,
    describe_key::{Request, Response},
};

use super::{
    Input,
    answer::{Answer, Json},
    entries::{grant_tokens, key_id, key_metadata},
};
use crate::validate::Members;

pub(super) fn parse(members: &mut Members<'_>) -> Input<Request> {
    Ok(Request {
        key_id: key_id(members)?,
        grant_tokens: grant_tokens(members)?,
    })
}

pub(super) fn render(response: &Response) -> Json {
    // Absent for other keys, whose response is exactly that of AWS.
    let restriction = match response.access {
        KeyAccess::Allowed => None,
        KeyAccess::Stopped => Some("Stopped"),
        KeyAccess::LeaseExpired => Some("LeaseExpired"),
    };
    Answer::default()
        .with("KeyMetadata", key_metadata(&response.key_metadata))
        .with_some("MeridianRestriction", restriction)
        .done()
}
