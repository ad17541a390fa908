//! EnableKey lets a disabled key be used again [KMS:EnableKey]. A rotation that fell due meanwhile
//! follows at once: `due.rs`.

use kms_state::{Command, Enablement};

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
    let key = usable::<permission::EnableKey>(context, &request.key_id, facts, |_| {})?;
    let command = Command::SetEnablement {
        key: key.key().id,
        enablement: Enablement::Enabled,
    };
    Ok(propose(context, env, &key, command, Response))
}
