//! ListResourceTags lists the tags of a key [KMS:ListResourceTags].

use kms_types::Operation;

use crate::{
    AuditFacts, Decision, Env, Error, KeyRing, Tag,
    answers::page::{self, List},
    authorization::{
        permission,
        usable::{Usable, usable},
    },
    decision::DecisionContext,
};

/// The request.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Request {
    /// Key id or key ARN.
    pub key_id: String,
    /// Most entries of the answer.
    pub limit: Option<u32>,
    /// Where the answer before this one ended.
    pub marker: Option<String>,
}

/// The answer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Response {
    /// The tags, in order of their keys.
    pub tags: Vec<Tag>,
    /// True when there is more.
    pub truncated: bool,
    /// Where to go on; present exactly when truncated.
    pub next_marker: Option<String>,
}

/// Every key state allows it.
pub(crate) fn decide(
    context: &DecisionContext<'_>,
    request: &Request,
    env: &mut Env<'_>,
    facts: &mut AuditFacts,
) -> Result<Decision, Error> {
    let key = usable::<permission::ListResourceTags>(context, &request.key_id, facts, |_| {})?;
    Ok(Decision::Answer(run(key, request, env.keyring)?.into()))
}

fn run(
    key: Usable<'_, permission::ListResourceTags>,
    request: &Request,
    keyring: &dyn KeyRing,
) -> Result<Response, Error> {
    let scope = key.arn().to_string();
    let list = List {
        operation: Operation::ListResourceTags,
        scope: &scope,
        keyring,
    };
    // Tags may change between two pages: the marker names the last one given out, not a position.
    let marker = request.marker.as_deref();
    let after = list.after(marker).map_err(|error| match error {
        Error::InvalidMarker => Error::InvalidTagMarker {
            marker: marker.unwrap_or_default().to_owned(),
        },
        other => other,
    })?;
    let tags = key
        .key()
        .tags
        .iter()
        .filter(|(k, _)| after.as_ref().is_none_or(|a| *k > a));
    let tags = tags.map(|(k, v)| Tag {
        tag_key: k.clone(),
        tag_value: v.clone(),
    });
    let page = list.page(tags, page::limit(request.limit, 50, 50), |tag| {
        tag.tag_key.clone()
    })?;
    let truncated = page.truncated();
    Ok(Response {
        tags: page.items,
        truncated,
        next_marker: page.next_marker,
    })
}
