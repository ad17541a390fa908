//! What a key policy must satisfy before it is written (sections 9.4 to 9.6).

use kms_policy::{Guarded, MalformedPolicy, NoGrants, Policy, PolicyKind, Target, evaluate};
use kms_state::KeyPolicy;
use kms_types::{AccountId, KeyArn, Operation};
use std::cell::LazyCell;

use crate::{
    Error, Quota,
    authorization::{
        KEY_POLICY_NAME,
        conditions::{self, KeyFacts},
        principals,
    },
    decision::DecisionContext,
};

/// The policy of a key that is created without one, byte for byte as section 9.6 has it.
pub fn default_policy(account: AccountId) -> String {
    format!(
        r#"{{"Version":"2012-10-17","Id":"key-default-1","Statement":[{{"Sid":"Enable IAM User Permissions","Effect":"Allow","Principal":{{"AWS":"{}"}},"Action":"kms:*","Resource":"*"}}]}}"#,
        account.root_arn()
    )
}

/// BypassPolicyLockoutSafetyCheck: whether the caller asked to leave out [`check_lockout`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum LockoutCheck {
    Apply,
    Bypass,
}

impl From<Option<bool>> for LockoutCheck {
    fn from(bypass: Option<bool>) -> Self {
        if bypass == Some(true) {
            Self::Bypass
        } else {
            Self::Apply
        }
    }
}

/// Checks a document that is to become the policy of `key`, whose ARN will be `arn`, and takes down
/// whom it names.
pub(crate) fn check(
    context: &DecisionContext<'_>,
    document: &str,
    key: &KeyFacts,
    arn: &KeyArn,
    lockout: LockoutCheck,
) -> Result<KeyPolicy, Error> {
    check_length(context, document)?;
    let policy = Policy::parse(PolicyKind::Key, document).map_err(malformed)?;
    let bindings = policy
        .bindings(&principals::directory(context.view))
        .map_err(malformed)?;
    // Bound to unique ids first: the policy is tried out as it will be stored (section 9.4).
    if lockout == LockoutCheck::Apply {
        check_lockout(context, &policy.bound(&bindings), key, arn)?;
    }
    Ok(KeyPolicy::new(document, bindings))
}

/// The configured quota; the parser has a limit of its own that no quota exceeds.
fn check_length(context: &DecisionContext<'_>, document: &str) -> Result<(), Error> {
    let length_bytes = document.len();
    let most_bytes = context.settings.quotas.policy_bytes;
    match length_bytes <= most_bytes {
        true => Ok(()),
        false => Err(Error::LimitExceeded(Quota::Policy {
            length_bytes,
            most_bytes,
        })),
    }
}

fn malformed(error: MalformedPolicy) -> Error {
    match error {
        // The parser has a limit of its own. To the caller it is the same quota.
        MalformedPolicy::TooLong {
            length_bytes,
            most_bytes,
        } => Error::LimitExceeded(Quota::Policy {
            length_bytes,
            most_bytes,
        }),
        MalformedPolicy::InvalidArn { arn } => Error::InvalidPolicyArn { arn },
        other => Error::MalformedPolicyDocument(other),
    }
}

/// Section 9.5: the author must be able to change the policy again, by it alone or together with
/// identity policies.
fn check_lockout(
    context: &DecisionContext<'_>,
    policy: &Policy,
    key: &KeyFacts,
    arn: &KeyArn,
) -> Result<(), Error> {
    // The condition keys of the PutKeyPolicy that must stay possible.
    let conditions = LazyCell::new(|| {
        let mut conditions = conditions::of_key(context, key);
        conditions.add("kms:PolicyName", KEY_POLICY_NAME);
        conditions
    });
    let target = Target::Guarded(Guarded {
        arn: &arn.to_string(),
        owner: arn.account,
        policy_name: KEY_POLICY_NAME,
        policy: Some(policy),
        // PutKeyPolicy is not among the operations that a grant can allow.
        grants: &NoGrants,
    });
    let request = kms_policy::Request {
        caller: context.identity,
        action: Operation::PutKeyPolicy.permission(),
        target,
        context: &conditions,
    };
    match evaluate(&request).is_allowed() {
        true => Ok(()),
        false => Err(Error::PolicyLockout),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_default_policy_is_the_recorded_one() {
        insta::assert_snapshot!(default_policy("111122223333".parse().unwrap()));
    }
}
