//! Policies in AWS's JSON: their statements and conditions, and what of them concerns a service.

use kms_policy::{ConditionTest, Context, PartialRequest, Policy, PolicyKind};
use serde_json::{Value, json};

use crate::json::{Lenient, map_texts};

/// The only version of the policy language that has variables.
pub(crate) const VERSION: &str = "2012-10-17";

pub fn statements(document: &Value) -> &[Value] {
    document.at("Statement").items()
}

/// The document with these statements in the place of its own.
pub fn with_statements(document: &Value, statements: Vec<Value>) -> Value {
    let mut changed = match document.is_object() {
        true => document.clone(),
        false => json!({ "Version": VERSION }),
    };
    changed.set("Statement", statements);
    changed
}

/// Returns a statement of `document` that means the same in a policy of [`VERSION`].
pub(crate) fn for_variables(document: &Value, statement: &Value) -> Value {
    let mut statement = statement.clone();
    let elements = ["Condition", "Resource", "NotResource"].into_iter();
    for element in elements.filter(|_| document.text("Version") != VERSION) {
        if let Some(values) = statement.get_mut(element) {
            *values = map_texts(values, &|text| text.replace("${", "${$}{"));
        }
    }
    statement
}

/// Returns the pattern that matches only this text.
pub(crate) fn literal(text: &str) -> String {
    text.replace("${", "${$}{")
        .replace('*', "${*}")
        .replace('?', "${?}")
}

/// Returns `false` only if the statement is about none of the actions.
pub(crate) fn may_cover(statement: &Value, actions: &[String]) -> bool {
    let mut own = statement.as_object().cloned().unwrap_or_default();
    own.retain(|name, _| matches!(name.as_str(), "Effect" | "Action" | "NotAction"));
    let has_actions = own.len() > 1;
    own.insert("Resource".into(), "*".into());
    let policy = Policy::parse(
        PolicyKind::Identity,
        &json!({ "Statement": own }).to_string(),
    );
    policy.map_or(has_actions, |policy| {
        actions.iter().any(|it| policy.covers_action(0, it))
    })
}

/// One line of a Condition block.
pub struct Condition<'a> {
    pub operator: &'a str,
    /// As it is written.
    pub name: &'a str,
    /// In lower case.
    pub key: String,
    pub values: &'a Value,
}

/// Returns the key of a condition, and those of the policy variables in its values.
pub(crate) fn inputs(test: ConditionTest<'_>) -> impl Iterator<Item = &str> {
    let variables = test.variables().map(|name| match name {
        // It has the name of a role's session, which a recorded call does not keep.
        "aws:userid" => "${aws:userid}",
        name => name,
    });
    variables.chain([test.key()])
}

/// Returns a policy of one statement about everything, which has this Condition block.
pub(crate) fn policy_with_conditions(version: &str, block: &Value) -> Option<Policy> {
    let statement = json!({ "Effect": "Deny", "Action": "*", "Resource": "*", "Condition": block });
    let mut document = json!({ "Statement": statement });
    if !version.is_empty() {
        document.set("Version", version);
    }
    Policy::parse(PolicyKind::Identity, &document.to_string()).ok()
}

/// Returns whether one line of a Condition block holds in a Region, or `None` if it is about
/// something else, or depends on more.
pub(crate) fn holds_in(region: &str, operator: &str, key: &str, values: &Value) -> Option<bool> {
    const KEY: &str = "aws:requestedregion";
    if !key.eq_ignore_ascii_case(KEY) {
        return None;
    }
    let policy = policy_with_conditions(VERSION, &json!({ operator: { key: values } }))?;
    let mut context = Context::default();
    context.add(KEY, region);
    let found = policy.may_match(&PartialRequest {
        caller: None,
        resource: "",
        context: &context,
        is_known: &|it| it == KEY,
    });
    found
        .first()
        .map_or(Some(false), |it| it.open.is_empty().then_some(true))
}

pub fn conditions(statement: &Value) -> impl Iterator<Item = Condition<'_>> {
    lines(statement.at("Condition"))
}

/// Returns the lines of a Condition block.
pub fn lines(block: &Value) -> impl Iterator<Item = Condition<'_>> {
    block.members().flat_map(|(operator, lines)| {
        lines.members().map(move |(name, values)| Condition {
            operator,
            name,
            key: name.to_lowercase(),
            values,
        })
    })
}

/// Adds or replaces one line of a Condition block.
pub fn set_condition(block: &mut Value, operator: &str, key: &str, values: Value) {
    let mut lines = block.get(operator).cloned().unwrap_or(json!({}));
    lines.set(key, values);
    if block.is_null() {
        *block = json!({});
    }
    block.set(operator, lines);
}

/// Replaces a statement's Condition block, and leaves no empty one.
pub fn set_conditions(statement: &mut Value, block: Value) {
    match block.members().count() {
        0 => statement.unset("Condition"),
        _ => statement.set("Condition", block),
    }
}

/// The principals of one type, such as `AWS`, that a statement names.
pub fn principals<'a>(statement: &'a Value, kind: &'a str) -> impl Iterator<Item = &'a str> {
    ["Principal", "NotPrincipal"]
        .into_iter()
        .flat_map(move |element| statement.at(element).at(kind).texts())
}

/// The statement without the actions of other services; none if no action is left. Policies of AWS
/// list thousands, and are longer than any that an account may write.
pub fn narrowed(statement: &Value, services: &[&str]) -> Option<Value> {
    let mut narrowed = statement.clone();
    // Policies of organizations have Sids that IAM would refuse.
    narrowed.unset("Sid");
    let Some(actions) = statement.get("Action") else {
        return Some(narrowed);
    };
    let concerns = |action: &&str| {
        services
            .iter()
            .any(|service| kms_policy::may_name_service(action, service))
    };
    let kept: Vec<&str> = actions.texts().filter(concerns).collect();
    narrowed.set("Action", kept.as_slice());
    (!kept.is_empty()).then_some(narrowed)
}

/// AWS shows a role or user that was deleted by its unique id (section 9.4).
pub fn is_unique_id(principal: &str) -> bool {
    let is_plain = principal.bytes().all(|byte| byte.is_ascii_alphanumeric());
    is_plain && (principal.starts_with("AROA") || principal.starts_with("AIDA"))
}

/// The statement with each `AWS` principal changed or left out; none if it then names nobody.
pub fn map_principals(statement: &Value, change: impl Fn(&str) -> Option<String>) -> Option<Value> {
    let mut changed = statement.clone();
    for element in ["Principal", "NotPrincipal"] {
        let Some(named) = changed
            .get_mut(element)
            .filter(|named| named.get("AWS").is_some())
        else {
            continue;
        };
        let kept: Vec<String> = named.at("AWS").texts().filter_map(&change).collect();
        match kept.as_slice() {
            [] => named.unset("AWS"),
            [one] => named.set("AWS", one.as_str()),
            several => named.set("AWS", several),
        }
        match (named.members().count(), element) {
            (0, "Principal") => return None,
            // Everybody but nobody.
            (0, _) => {
                changed.unset(element);
                changed.set("Principal", "*");
            }
            _ => {}
        }
    }
    Some(changed)
}

/// Means the same, and can be put: AWS refuses a policy that names who was deleted.
pub fn without_deleted(statement: &Value) -> Option<Value> {
    map_principals(statement, |name| {
        (!is_unique_id(name)).then(|| name.to_owned())
    })
}
