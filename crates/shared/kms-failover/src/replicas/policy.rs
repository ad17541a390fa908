//! Normalizes and compares key policies, so that only differences with an effect remain.

pub(crate) mod scope;

use kms_policy::{Policy, PolicyKind};
use serde_json::{Value, json};
use std::slice;

use crate::{
    document::{VERSION, without_deleted},
    replicas::substitution::{CanonicalForm, CanonicalSet},
};

/// The version of a policy that names none.
const OLD_VERSION: &str = "2008-10-17";

pub(crate) fn statements(policy: &Value) -> &[Value] {
    policy.get("Statement").map(as_list).unwrap_or_default()
}

pub(crate) fn statements_mut(policy: &mut Value) -> Vec<&mut Value> {
    match policy.get_mut("Statement") {
        Some(Value::Array(statements)) => statements.iter_mut().collect(),
        single => Vec::from_iter(single),
    }
}

/// Returns the normalized statements, followed by the version of the policy language.
pub(crate) fn elements(policy: &Value) -> Vec<Value> {
    let statements = statements(policy)
        .iter()
        .map(|statement| normalize("", statement));
    // The version determines whether policy variables are expanded.
    let version = policy.get("Version").and_then(Value::as_str);
    statements
        .chain([json!({"Version": version.unwrap_or(OLD_VERSION)})])
        .collect()
}

/// Returns the elements of a policy that have no counterpart in another. Each has its Region.
pub fn uncovered((policy, region): (&Value, &str), other: (&Value, &str)) -> Vec<Value> {
    let other = CanonicalSet::new(elements(other.0), other.1);
    let own = CanonicalSet::new(elements(policy), region);
    let mut elements = elements(policy);
    elements.retain(|element| !other.covers(&CanonicalForm::new(element, region), &own));
    elements
}

/// Returns each condition key of a statement with its values.
pub(crate) fn conditions(statement: &Value) -> impl Iterator<Item = (&String, &[Value])> {
    let operators = statement.get("Condition").and_then(Value::as_object);
    let keys = operators
        .into_iter()
        .flatten()
        .filter_map(|(_, keys)| keys.as_object());
    keys.flatten().map(|(key, values)| (key, as_list(values)))
}

/// Returns `true` only if `new` allows no request that `old` denies, whatever IAM policies, tags
/// and grants exist.
pub(crate) fn is_at_most(new: &Value, old: &Value) -> bool {
    let new = elements(new);
    let old = elements(old);
    let all_within = |inner: &[Value], outer: &[Value], except: &str| {
        let mut inner = inner
            .iter()
            .filter(|it| it.get("Effect").is_none_or(|it| it != except));
        inner.all(|inner| outer.iter().any(|outer| applies_within(inner, outer)))
    };
    all_within(&new, &old, "Deny") && all_within(&old, &new, "Allow")
}

/// Returns `true` only if the statement `outer` applies wherever `inner` does, with its effect.
fn applies_within(inner: &Value, outer: &Value) -> bool {
    // The version decides whether `${...}` is a variable, and a statement does not have it.
    let holds_in = |version| {
        let both = parsed(version, inner).zip(parsed(version, outer));
        both.is_some_and(|(inner, outer)| inner.applies_within(&outer))
    };
    inner == outer || without_deleted(inner).is_none() || holds_in(VERSION) && holds_in(OLD_VERSION)
}

/// Returns `false` only if no request meets both statements.
fn may_overlap(one: &Value, other: &Value) -> bool {
    let both = parsed(VERSION, one).zip(parsed(VERSION, other));
    both.is_none_or(|(one, other)| one.may_overlap(&other))
}

fn parsed(version: &str, statement: &Value) -> Option<Policy> {
    let document = json!({ "Version": version, "Statement": without_deleted(statement)? });
    Policy::parse(PolicyKind::Key, &document.to_string()).ok()
}

pub(crate) fn as_list(value: &Value) -> &[Value] {
    value
        .as_array()
        .map_or(slice::from_ref(value), Vec::as_slice)
}

/// Normalizes the value of the member `name`, which is empty for a whole statement.
fn normalize(name: &str, value: &Value) -> Value {
    if let Value::Object(members) = value {
        let members = members
            .iter()
            .filter(|(member, _)| !name.is_empty() || *member != "Sid");
        return members
            .map(|(name, value)| (name, normalize(name, value)))
            .collect();
    }
    let text = |item: &Value| match (name, item) {
        ("Action" | "NotAction", Value::String(action)) => action.to_lowercase(),
        (_, Value::String(text)) => text.clone(),
        (_, other) => other.to_string(),
    };
    let mut items: Vec<String> = as_list(value).iter().map(text).collect();
    items.sort();
    items.dedup();
    match items.as_slice() {
        [only] => only.as_str().into(),
        _ => items.into(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn notation_and_labels_do_not_count() {
        let one = json!({"Id": "a", "Statement": {
            "Sid": "a", "Action": ["kms:Sign", "kms:Verify"], "Condition": {"Bool": {"k": true}},
        }});
        let other = json!({"Version": "2008-10-17", "Statement": [{
            "Action": ["KMS:verify", "kms:Sign"], "Condition": {"Bool": {"k": ["true"]}},
        }]});
        assert_eq!(elements(&one), elements(&other));
    }

    #[test]
    fn a_deleted_principal_is_nobody_and_an_escape_may_be_text() {
        let policy = |principals: Value, value| {
            json!({"Statement": {
                "Effect": "Allow", "Principal": {"AWS": principals}, "Action": "kms:Sign", "Resource": "*",
                "Condition": {"StringEquals": {"kms:EncryptionContext:a": value}},
            }})
        };
        let role = "arn:aws:iam::111122223333:role/app";
        let clean = policy(json!(role), "*");
        let stale = policy(json!([role, "AROAEXAMPLEEXAMPLE123"]), "*");
        assert!(is_at_most(&clean, &stale) && is_at_most(&stale, &clean));
        assert!(!is_at_most(&clean, &policy(json!(role), "${*}")));
    }

    #[test]
    fn the_version_and_the_case_of_values_count() {
        let policy = |version, resource| {
            elements(&json!({"Version": version, "Statement": {"Resource": resource}}))
        };
        assert_ne!(policy("2012-10-17", "a"), policy("2012-10-17", "A"));
        assert_ne!(policy("2012-10-17", "a"), policy("2008-10-17", "a"));
    }
}
