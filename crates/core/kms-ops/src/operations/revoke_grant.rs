//! RevokeGrant ends a grant, for those who have that permission on the key [KMS:RevokeGrant].

use kms_state::Command;

use crate::{
    AuditFacts, Decision, Env, Error,
    authorization::{conditions, permission, usable::usable},
    cryptography::end_dry_run,
    decision::{DecisionContext, propose::propose},
    grants,
};

/// The request.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Request {
    /// Key id or key ARN.
    pub key_id: String,
    /// The grant.
    pub grant_id: String,
    /// Decide, and do nothing.
    pub dry_run: bool,
}

/// The answer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Response;

/// Every key state allows it.
pub(crate) fn decide(
    context: &DecisionContext<'_>,
    request: &Request,
    env: &mut Env<'_>,
    facts: &mut AuditFacts,
) -> Result<Decision, Error> {
    let key = usable::<permission::RevokeGrant>(context, &request.key_id, facts, |conditions| {
        conditions::add_for_aws_resource(conditions, context);
    })?;
    let grant = grants::parse_id(&request.grant_id)?;
    // `apply` would refuse it too, but a dry run never gets there.
    if context.view.grant(&key.key().id, &grant).is_none() {
        return Err(Error::GrantNotFound { grant });
    }
    end_dry_run(request.dry_run)?;
    let command = Command::RevokeGrant {
        key: key.key().id,
        grant,
    };
    Ok(propose(context, env, &key, command, Response))
}
