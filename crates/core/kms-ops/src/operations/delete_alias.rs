//! DeleteAlias removes a name of a key and leaves the key as it is [KMS:DeleteAlias].

use kms_state::Command;

use crate::{
    AuditFacts, Decision, Env, Error,
    authorization::{authorize::authorize_alias, permission, usable::usable},
    decision::{DecisionContext, propose::propose},
    resolution::{alias_arn, alias_name},
};

/// The request.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Request {
    /// The name, with `alias/`.
    pub alias_name: String,
}

/// The answer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Response;

/// Needs a permission on the alias and one on the key.
pub(crate) fn decide(
    context: &DecisionContext<'_>,
    request: &Request,
    env: &mut Env<'_>,
    facts: &mut AuditFacts,
) -> Result<Decision, Error> {
    let alias = alias_name::parse(&request.alias_name)?;
    let arn = alias_arn(context, alias.clone());
    facts.aliases.push(arn.to_string());
    authorize_alias::<permission::DeleteAlias>(context, &arn)?;
    let existing = context
        .view
        .alias(context.account(), &alias)
        .ok_or(Error::AliasNotFound { arn })?;
    // As if the caller had named it, so that the key is authorized and recorded like any other.
    let key = existing.target.to_string();
    let key = usable::<permission::DeleteAlias>(context, &key, facts, |_| {})?;
    let command = Command::DeleteAlias {
        account: context.account(),
        alias,
    };
    Ok(propose(context, env, &key, command, Response))
}
