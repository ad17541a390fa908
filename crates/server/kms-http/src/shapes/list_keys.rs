//! [KMS:ListKeys]

use kms_ops::list_keys::{Request, Response};
use kms_types::{KeyArn, ResourceOwner};

use super::{
    Input,
    answer::{Answer, Json},
    entries::page,
};
use crate::validate::{Length, Members};

pub(super) fn parse(members: &mut Members<'_>) -> Input<Request> {
    let (limit, marker) = page(members)?;
    let resource_owners =
        members.choices("ResourceOwners", Length::new(1, 2), ResourceOwner::ALL)?;
    Ok(Request {
        limit,
        marker,
        resource_owners,
    })
}

pub(super) fn render(response: &Response) -> Json {
    let entry = |arn: &KeyArn| {
        Answer::default()
            .with_text("KeyId", &arn.key)
            .with_text("KeyArn", arn)
            .done()
    };
    Answer::default()
        .with("Keys", response.keys.iter().map(entry).collect::<Json>())
        .with_page(response.truncated, response.next_marker.as_deref())
        .done()
}
