//! Normalizes key policies, so that only differences with an effect remain.

use serde_json::{Value, json};
use std::slice;

/// Returns the normalized statements, followed by the version of the policy language.
pub(crate) fn elements(policy: &Value) -> Vec<Value> {
    let statements = policy.get("Statement").map(as_list).unwrap_or_default();
    let statements = statements.iter().map(|statement| normalize("", statement));
    // The version determines whether policy variables are expanded.
    let version = policy.get("Version").and_then(Value::as_str);
    statements
        .chain([json!({"Version": version.unwrap_or("2008-10-17")})])
        .collect()
}

fn as_list(value: &Value) -> &[Value] {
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
    fn the_version_and_the_case_of_values_count() {
        let policy = |version, resource| {
            elements(&json!({"Version": version, "Statement": {"Resource": resource}}))
        };
        assert_ne!(policy("2012-10-17", "a"), policy("2012-10-17", "A"));
        assert_ne!(policy("2012-10-17", "a"), policy("2008-10-17", "a"));
    }
}
