//! Policy documents as text that people edit: indented, with their members in the order in which
//! they were written.

use kms_failover::document;
use serde_json::{Value, json};
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};

/// A statement's members in the order in which everybody writes them.
const MEMBERS: [&str; 8] = [
    "Sid",
    "Effect",
    "Principal",
    "NotPrincipal",
    "Action",
    "NotAction",
    "Resource",
    "Condition",
];

/// The same document with a line for each member. What is no JSON stays as it is.
pub(crate) fn indented(text: &str) -> String {
    // A `Value` would sort the members.
    let mut input = serde_json::Deserializer::from_str(text);
    let mut output = Vec::new();
    match serde_transcode::transcode(&mut input, &mut serde_json::Serializer::pretty(&mut output)) {
        Ok(()) if input.end().is_ok() => String::from_utf8_lossy(&output).into_owned(),
        _ => text.to_owned(),
    }
}

/// Returns a value by which a form notices that the policy has changed.
pub(crate) fn fingerprint(text: &str) -> String {
    BuildHasherDefault::<DefaultHasher>::new()
        .hash_one(text)
        .to_string()
}

/// One statement of a document, counted from 0, as text.
pub(crate) fn statement(document: &str, index: usize) -> Option<String> {
    let text = indented(document);
    let value: Value = serde_json::from_str(&text).ok()?;
    let statements = value.get("Statement")?;
    // A single statement needs no list around it.
    let found = match statements {
        Value::Array(all) => all.get(index)?,
        one => one,
    };
    let members = found.as_object()?;
    let known = MEMBERS
        .iter()
        .filter_map(|name| members.get_key_value(*name));
    let others = members
        .iter()
        .filter(|(name, _)| !MEMBERS.contains(&name.as_str()));
    let members = known
        .chain(others)
        .map(|(name, value)| format!("{}:{value}", Value::from(name.as_str())));
    let members: Vec<String> = members.collect();
    Some(indented(&format!("{{{}}}", members.join(","))))
}

/// The document with one more statement, which lets a caller do something.
pub(crate) fn allowing(text: &str, principal: &Value, action: &str) -> String {
    let Ok(policy) = serde_json::from_str(text) else {
        return text.to_owned();
    };
    let mut allow =
        json!({ "Effect": "Allow", "Principal": principal, "Action": action, "Resource": "*" });
    // As a principal, the root's ARN stands for the whole account.
    let arn = principal.get("AWS").and_then(Value::as_str);
    if let Some(root) = arn.filter(|it| it.ends_with(":root")) {
        document::set_conditions(
            &mut allow,
            json!({ "ArnEquals": { "aws:PrincipalArn": root } }),
        );
    }
    let statements = [document::statements(&policy), &[allow]].concat();
    indented(&document::with_statements(&policy, statements).to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    const POLICY: &str = r#"{"Version":"2012-10-17","Statement":[{"Sid":"a, {b}\"","Effect":"Allow","Principal":{"AWS":"*"},"Action":[],"Resource":"*"}]}"#;

    #[test]
    fn a_document_keeps_its_meaning_and_its_order() {
        let text = indented(POLICY);
        let read = |text: &str| serde_json::from_str::<Value>(text).unwrap();
        assert_eq!(read(&text), read(POLICY));
        assert!(text.starts_with("{\n  \"Version\": \"2012-10-17\",\n  \"Statement\": [\n    {"));
        assert_eq!(indented(&text), text);
        assert_eq!(indented("no JSON"), "no JSON");
    }

    #[test]
    fn a_statement_is_added_behind_the_others() {
        let more = allowing(
            POLICY,
            &json!({ "AWS": "arn:aws:iam::1:user/ann" }),
            "kms:Decrypt",
        );
        let value: Value = serde_json::from_str(&more).unwrap();
        assert_eq!(value["Statement"][1]["Action"], "kms:Decrypt");
        assert!(statement(&more, 1).unwrap().contains("user/ann"));
        assert!(statement(&more, 2).is_none() && !more.contains("Condition"));
        let of_root = allowing(
            POLICY,
            &json!({ "AWS": "arn:aws:iam::1:root" }),
            "kms:Decrypt",
        );
        assert!(statement(&of_root, 1).unwrap().contains("aws:PrincipalArn"));
    }
}
