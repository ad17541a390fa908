//! PutKeyPolicy replaces the policy of a key [KMS:PutKeyPolicy]. What a policy must satisfy, the
//! lockout check included, is in `authorization/key_policy.rs`.

use kms_state::Command;

use crate::{
    AuditFacts, Decision, Env, Error,
    authorization::{
        KEY_POLICY_NAME,
        conditions::{self, KeyFacts},
        key_policy::{self, LockoutCheck},
        permission,
        usable::usable,
    },
    decision::{DecisionContext, propose::propose},
};

/// The request.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Request {
    /// Key id or key ARN.
    pub key_id: String,
    /// Only `default` exists.
    pub policy_name: Option<String>,
    /// The new document.
    pub policy: String,
    /// Skip the lockout check; absent and false differ for the `Null` condition.
    pub bypass_policy_lockout_safety_check: Option<bool>,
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
    let key = usable::<permission::PutKeyPolicy>(context, &request.key_id, facts, |conditions| {
        conditions.add("kms:PolicyName", policy_name(request));
        conditions::add_bypass(conditions, request.bypass_policy_lockout_safety_check);
    })?;
    check_name(request)?;
    let lockout = LockoutCheck::from(request.bypass_policy_lockout_safety_check);
    let key_facts = KeyFacts::of(key.key(), context.region);
    let policy = key_policy::check(context, &request.policy, &key_facts, key.arn(), lockout)?;
    let command = Command::PutPolicy {
        key: key.key().id,
        policy,
    };
    Ok(propose(context, env, &key, command, Response))
}

fn policy_name(request: &Request) -> &str {
    request.policy_name.as_deref().unwrap_or(KEY_POLICY_NAME)
}

fn check_name(request: &Request) -> Result<(), Error> {
    match policy_name(request) {
        KEY_POLICY_NAME => Ok(()),
        // A name that AWS keeps for what is shared by RAM, and here nothing is.
        "AWS_RAM" => Err(Error::Validation(
            "The AWS_RAM policy can only be managed by the RAM service".into(),
        )),
        name => Err(Error::PolicyNotFound { name: name.into() }),
    }
}
