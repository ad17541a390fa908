//! GetKeyPolicy shows the key policy in AWS's layout [KMS:GetKeyPolicy]. Users and roles that were
//! renamed or deleted since are shown as `authorization/shown_policy.rs` has it.

use crate::{
    AuditFacts, Decision, Env, Error,
    authorization::{
        KEY_POLICY_NAME, permission, policy_layout::laid_out, shown_policy, usable::usable,
    },
    decision::DecisionContext,
};

/// The request.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Request {
    /// Key id or key ARN.
    pub key_id: String,
    /// Only `default` exists.
    pub policy_name: Option<String>,
}

/// The answer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Response {
    /// The document, with present names for the users and roles in it.
    pub policy: String,
    /// Always `default`.
    pub policy_name: String,
}

/// Every key state allows it.
pub(crate) fn decide(
    context: &DecisionContext<'_>,
    request: &Request,
    _: &mut Env<'_>,
    facts: &mut AuditFacts,
) -> Result<Decision, Error> {
    let name = request.policy_name.as_deref().unwrap_or(KEY_POLICY_NAME);
    let key = usable::<permission::GetKeyPolicy>(context, &request.key_id, facts, |conditions| {
        conditions.add("kms:PolicyName", name);
    })?;
    // Only now: conditions are about the name that was asked for, whether it exists or not.
    if name != KEY_POLICY_NAME {
        return Err(Error::PolicyNotFound { name: name.into() });
    }
    let document = shown_policy::shown_key_policy(key.key(), context.view);
    let response = Response {
        policy: laid_out(&document),
        policy_name: name.into(),
    };
    Ok(Decision::Answer(response.into()))
}
