//! TagResource adds tags to a key, or gives tags that it has another value [KMS:TagResource]. The
//! limit of tags is checked here and again when the entry is applied, by
//! `kms-state/src/apply/keys.rs`, which is the binding check.

use kms_state::Command;

use crate::{
    AuditFacts, Decision, Env, Error, Tag,
    authorization::{conditions, permission, usable::usable},
    decision::{DecisionContext, propose::propose},
    keys::tags,
};

/// The request.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Request {
    /// Key id or key ARN.
    pub key_id: String,
    /// Tags to add or overwrite.
    pub tags: Vec<Tag>,
}

/// The answer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Response;

pub(crate) fn decide(
    context: &DecisionContext<'_>,
    request: &Request,
    env: &mut Env<'_>,
    facts: &mut AuditFacts,
) -> Result<Decision, Error> {
    let key = usable::<permission::TagResource>(context, &request.key_id, facts, |conditions| {
        conditions::add_tags(conditions, &request.tags);
    })?;
    let tags = tags::checked(context, &request.tags)?;
    let present = &key.key().tags;
    // A tag that gets another value takes no more room.
    let added = tags.keys().filter(|k| !present.contains_key(*k)).count();
    tags::check_count(context, present.len() + added)?;
    let command = Command::Tag {
        key: key.key().id,
        tags,
        most: context.settings.quotas.tags_per_key,
    };
    Ok(propose(context, env, &key, command, Response))
}
