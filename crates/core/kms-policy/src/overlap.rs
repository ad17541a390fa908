//! Compares the requests that two statements apply to. Patterns are compared as written, so each
//! answer errs on the side of "not known".

use crate::{
    Context, Policy, PrincipalPattern, Steps,
    arn_pattern::ArnPattern,
    condition::Condition,
    operator::{Operator, Sense},
    policy::{Clause, Statement},
    template::{Template, Variables, Wildcards},
    tested::{fields, templates},
};

impl Policy {
    /// Returns `true` only if each statement of this key policy has one in `outer` that applies
    /// wherever it does, with the same effect.
    pub fn applies_within(&self, outer: &Self) -> bool {
        let mut statements = self.statements.iter();
        statements.all(|inner| outer.statements.iter().any(|it| is_within(inner, it)))
    }

    /// Returns `false` only if no request meets a statement of both policies, because they name
    /// different actions, or different users and roles.
    pub fn may_overlap(&self, other: &Self) -> bool {
        let is_named = |it: &_| matches!(it, PrincipalPattern::User(_) | PrincipalPattern::Role(_));
        self.statements.iter().any(|one| {
            other.statements.iter().any(|other| {
                !are_disjoint(&one.actions, &other.actions, Template::is_literal)
                    && !are_disjoint(&one.principals, &other.principals, is_named)
            })
        })
    }
}

/// Returns `true` for an operator that holds if none of its values matches.
pub fn is_negated_operator(name: &str) -> bool {
    name.parse::<Operator>()
        .is_ok_and(|operator| operator.sense == Sense::Negated)
}

/// Returns whether a pattern of actions, such as `k*:Get*`, may match one of this service.
pub fn may_name_service(action: &str, service: &str) -> bool {
    let prefix = action.split(':').next().unwrap_or(action).to_lowercase();
    Template::parse(&prefix, Wildcards::Match, Variables::Literal).matches(
        service,
        &Context::default(),
        &Steps::default(),
    )
}

fn is_within(inner: &Statement, outer: &Statement) -> bool {
    let every_action =
        ["*", "kms:*"].map(|it| Template::parse(it, Wildcards::Match, Variables::Literal));
    let covers_actions = matches!(
        (&inner.actions, &outer.actions),
        (Some(Clause::In(_)), Some(Clause::In(all))) if all.iter().any(|it| every_action.contains(it))
    );
    let covers_resources = matches!(
        (&inner.resources, &outer.resources),
        (Some(Clause::In(_)), Some(Clause::In(all))) if *all == [ArnPattern::Any]
    );
    inner.effect == outer.effect
        && is_clause_within(&inner.principals, &outer.principals, |_| &[])
        && (covers_actions || is_clause_within(&inner.actions, &outer.actions, |_| &[]))
        && (covers_resources || is_clause_within(&inner.resources, &outer.resources, fields))
        && (outer.conditions.iter())
            .all(|outer| inner.conditions.iter().any(|it| implies(it, outer)))
}

fn implies(inner: &Condition, outer: &Condition) -> bool {
    (&inner.operator, &inner.key) == (&outer.operator, &outer.key)
        && match outer.operator.sense {
            Sense::Positive => is_subset(&inner.operands, &outer.operands, templates),
            Sense::Negated => is_subset(&outer.operands, &inner.operands, templates),
        }
}

fn is_clause_within<T: PartialEq>(
    inner: &Option<Clause<T>>,
    outer: &Option<Clause<T>>,
    patterns: fn(&T) -> &[Template],
) -> bool {
    match (inner, outer) {
        (Some(Clause::In(inner)), Some(Clause::In(outer))) => is_subset(inner, outer, patterns),
        (Some(Clause::NotIn(inner)), Some(Clause::NotIn(outer))) => {
            is_subset(outer, inner, patterns)
        }
        _ => inner == outer,
    }
}

fn is_subset<T: PartialEq>(few: &[T], many: &[T], patterns: fn(&T) -> &[Template]) -> bool {
    // A variable that cannot be evaluated makes its whole list count against the caller.
    match many.iter().flat_map(patterns).any(Template::has_variables) {
        true => few == many,
        false => few.iter().all(|member| many.contains(member)),
    }
}

fn are_disjoint<T: PartialEq>(
    one: &Option<Clause<T>>,
    other: &Option<Clause<T>>,
    is_exact: impl Fn(&T) -> bool,
) -> bool {
    let (Some(Clause::In(one)), Some(Clause::In(other))) = (one, other) else {
        return false;
    };
    one.iter().chain(other).all(is_exact) && !one.iter().any(|member| other.contains(member))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::PolicyKind;

    const ANN: &str = r#""Principal":{"AWS":"arn:aws:iam::111122223333:user/ann"}"#;
    const SIGN: &str = r#""Principal":"*","Action":"kms:Sign""#;

    fn policy(members: &str) -> Policy {
        let text = format!(
            r#"{{"Version":"2012-10-17","Statement":{{"Effect":"Allow","Resource":"*",{members}}}}}"#
        );
        Policy::parse(PolicyKind::Key, &text).unwrap()
    }

    fn signing(operator: &str, values: &str) -> Policy {
        policy(&format!(
            r#"{SIGN},"Condition":{{"{operator}":{{"kms:CallerAccount":{values}}}}}"#
        ))
    }

    #[test]
    fn more_values_widen_a_condition_unless_it_is_negated_or_has_a_variable() {
        for (operator, many, widens, narrows) in [
            ("StringEquals", r#"["a","b"]"#, true, false),
            ("StringNotEquals", r#"["a","b"]"#, false, true),
            ("StringLike", r#"["a","${*}"]"#, true, false),
            ("StringLike", r#"["a","${aws:username}"]"#, false, false),
        ] {
            let [one, many] = [r#""a""#, many].map(|values| signing(operator, values));
            assert_eq!(
                (one.applies_within(&many), many.applies_within(&one)),
                (widens, narrows),
                "{operator}"
            );
            assert!(many.applies_within(&policy(SIGN)) && !policy(SIGN).applies_within(&many));
            assert_eq!(is_negated_operator(operator), narrows);
        }
    }

    #[test]
    fn only_exact_actions_and_named_principals_are_known_to_be_apart() {
        let own = policy(&format!(r#"{ANN},"Action":"kms:Sign""#));
        for (principal, action, expected) in [
            (ANN.to_owned(), "KMS:sign", true),
            (ANN.to_owned(), "kms:Verify", false),
            (ANN.to_owned(), "kms:S*", true),
            (ANN.replace("ann", "bob"), "kms:*", false),
            (ANN.replace("user/ann", "root"), "kms:*", true),
        ] {
            let other = policy(&format!(r#"{principal},"Action":"{action}""#));
            assert_eq!(own.may_overlap(&other), expected, "{principal} {action}");
        }
        assert!(may_name_service("K?S:Get*", "kms") && may_name_service("*", "kms"));
        assert!(!may_name_service("s3:*", "kms"));
    }
}
