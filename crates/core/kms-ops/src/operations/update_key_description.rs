//! UpdateKeyDescription replaces the description of a key [KMS:UpdateKeyDescription].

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
    /// The new text; empty clears it.
    pub description: String,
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
    let key = usable::<permission::UpdateKeyDescription>(context, &request.key_id, facts, |_| {})?;
    let command = Command::SetDescription {
        key: key.key().id,
        description: request.description.clone(),
    };
    Ok(propose(context, env, &key, command, Response))
}
