//! [KMS:ListResourceTags]

use kms_ops::list_resource_tags::{Request, Response};

use super::{
    Input,
    answer::{Answer, Json},
    entries::{key_id, page, tag_list},
};
use crate::validate::Members;

pub(super) fn parse(members: &mut Members<'_>) -> Input<Request> {
    let key_id = key_id(members)?;
    let (limit, marker) = page(members)?;
    Ok(Request {
        key_id,
        limit,
        marker,
    })
}

pub(super) fn render(response: &Response) -> Json {
    Answer::default()
        .with("Tags", tag_list(&response.tags))
        .with_page(response.truncated, response.next_marker.as_deref())
        .done()
}
