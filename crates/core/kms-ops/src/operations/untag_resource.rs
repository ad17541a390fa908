//! UntagResource removes tags from a key [KMS:UntagResource].

use kms_state::Command;

use crate::{
    AuditFacts, Decision, Env, Error,
    authorization::{permission, usable::usable},
    decision::{DecisionContext, propose::propose},
};

/// The request.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Request {
    /// Key id or key ARN.
    pub key_id: String,
    /// Tag keys to remove.
    pub tag_keys: Vec<String>,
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
    let key = usable::<permission::UntagResource>(context, &request.key_id, facts, |conditions| {
        for key in &request.tag_keys {
            conditions.add("aws:TagKeys", key.as_str());
        }
    })?;
    // A tag key that the key does not have is no error.
    let command = Command::Untag {
        key: key.key().id,
        tag_keys: request.tag_keys.clone(),
    };
    Ok(propose(context, env, &key, command, Response))
}
