//! Evaluates a policy for a request that is only partly known.

use kms_types::{AccountId, Principal};

use crate::{
    ConditionTest, Context, Effect, Policy, Steps,
    policy::{Conditions, Statement, Subject},
};

/// Any request of a caller for a resource.
#[derive(Clone, Copy)]
pub struct PartialRequest<'a> {
    /// `None` stands for any caller.
    pub caller: Option<&'a Principal>,
    /// The resource's ARN.
    pub resource: &'a str,
    /// Has the values of the known keys.
    pub context: &'a Context,
    /// Whether all those requests have the same values for a key, which is given in lower case.
    pub is_known: &'a dyn Fn(&str) -> bool,
}

/// A statement that applies to such a request if it has its action, and the open conditions hold.
#[derive(Debug, Clone)]
pub struct PossibleMatch<'p> {
    /// Its place in the policy.
    pub index: usize,
    /// Allow or Deny.
    pub effect: Effect,
    /// Whether it names the caller itself, its role, and its account.
    pub names: [bool; 3],
    /// The conditions that the known keys do not decide.
    pub open: Vec<ConditionTest<'p>>,
}

impl Policy {
    /// Returns the statements that may apply to the request, whatever its action is.
    pub fn may_match(&self, request: &PartialRequest<'_>) -> Vec<PossibleMatch<'_>> {
        let statements = self.statements.iter().enumerate();
        let matches = statements.filter_map(|(index, it)| it.may_match(index, request));
        matches.collect()
    }

    /// Returns `true` if the statement at `index` is about this action.
    pub fn covers_action(&self, index: usize, action: &str) -> bool {
        let subject = Subject {
            caller: &ANYBODY,
            action: &action.to_ascii_lowercase(),
            resource: "",
            context: &Context::default(),
            steps: &Steps::default(),
            conditions: Conditions::OfRequest,
        };
        let statement = self.statements.get(index);
        statement.is_some_and(|it| it.covers_action(&subject))
    }
}

const ANYBODY: Principal = Principal::Root {
    account: AccountId::SYSTEM,
};

impl Statement {
    fn may_match(&self, index: usize, request: &PartialRequest<'_>) -> Option<PossibleMatch<'_>> {
        let subject = Subject {
            caller: request.caller.unwrap_or(&ANYBODY),
            action: "",
            resource: request.resource,
            context: request.context,
            steps: &Steps::default(),
            conditions: Conditions::OfRequest,
        };
        let grasp = self.covers_principal(&subject);
        if request.caller.is_some() && !grasp.any() || !self.covers_resource(&subject) {
            return None;
        }
        let mut open = Vec::new();
        for condition in &self.conditions {
            let test = ConditionTest(condition);
            if !test.variables().chain([test.key()]).all(request.is_known) {
                open.push(test);
            } else if !condition.holds(request.context, self.effect, subject.steps) {
                return None;
            }
        }
        Some(PossibleMatch {
            index,
            effect: self.effect,
            names: [grasp.direct, grasp.role, grasp.account],
            open,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::PolicyKind;

    const KEY: &str = "arn:aws:kms:us-east-1:111122223333:key/k";

    fn policy(resource: &str, condition: &str) -> Policy {
        let text = format!(
            r#"{{"Version":"2012-10-17","Statement":{{"Effect":"Deny","NotAction":"kms:De*",
            "Resource":"{resource}","Condition":{condition}}}}}"#
        );
        Policy::parse(PolicyKind::Identity, &text).unwrap()
    }

    #[test]
    fn a_statement_may_match_unless_its_resource_or_a_known_condition_rules_that_out() {
        let mut context = Context::default();
        context.add("aws:RequestedRegion", "us-east-1");
        let request = PartialRequest {
            caller: None,
            resource: KEY,
            context: &context,
            is_known: &|key| key == "aws:requestedregion",
        };
        for (resource, key, value, expected) in [
            (
                "arn:aws:kms:us-*:*:key/*",
                "aws:RequestedRegion",
                "us-*",
                Some(0),
            ),
            (
                "arn:aws:kms:eu-*:*:key/*",
                "aws:RequestedRegion",
                "us-*",
                None,
            ),
            ("*", "aws:RequestedRegion", "eu-*", None),
            (
                "*",
                "aws:RequestedRegion",
                "${aws:PrincipalTag/home}",
                Some(1),
            ),
            ("*", "kms:EncryptionContext:a", "b", Some(1)),
        ] {
            let policy = policy(
                resource,
                &format!(r#"{{"StringLike":{{"{key}":"{value}"}}}}"#),
            );
            let found = policy.may_match(&request).pop();
            assert_eq!(
                found.map(|it| it.open.len()),
                expected,
                "{resource} {value}"
            );
            assert!(policy.covers_action(0, "kms:Sign") && !policy.covers_action(0, "kms:Decrypt"));
        }
    }
}
