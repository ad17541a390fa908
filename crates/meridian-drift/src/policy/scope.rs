//! Evaluates the conditions that have one result for every request to a replica: those on its
//! Region, and on whether it is the primary.

use serde_json::{Map, Value, json};
use std::collections::BTreeMap;
use wildmatch::WildMatch;

use crate::{
    policy::{
        applies_within, as_list, is_at_most, is_negated, may_overlap, normalize, statements,
        statements_mut,
    },
    settings::KeySettings,
    substitution::{may_tell_apart, translate_policy},
};

/// A statement as one replica evaluates it.
pub(crate) struct ScopedStatement {
    /// The operator, key and values of each condition that the replica decides.
    scope: Vec<(String, String, Value)>,
    /// Whether all of those hold.
    pub(crate) is_active: bool,
    /// The normalized statement without them.
    pub(crate) body: Value,
}

impl ScopedStatement {
    pub(crate) fn new(statement: &Value, replica: &KeySettings) -> Self {
        let mut scope = Vec::new();
        let mut is_active = true;
        let mut body = normalize("", statement);
        edit_conditions(&mut body, |conditions| {
            conditions.retain(|(operator, key, values)| {
                let result = evaluate(operator, key, values, replica);
                is_active &= result != Some(false);
                scope.extend(result.map(|_| (operator.clone(), key.clone(), values.clone())));
                result.is_none()
            });
        });
        Self {
            scope,
            is_active,
            body,
        }
    }
}

/// Returns the replica's policy without the conditions that always hold there, and without the
/// statements that never apply.
pub(crate) fn effective_policy(replica: &KeySettings) -> Value {
    evaluated(&replica.policy, replica)
}

/// Returns the policy that a sync gives the target, or `None` if it could lock callers out.
///
/// No Region in a condition is substituted. If a plain copy will not do, a statement gets the
/// conditions that the target already has for the same access.
pub(crate) fn policy_for(source: &KeySettings, target: &KeySettings) -> Option<Value> {
    let copy = translate_policy(&source.policy, &source.key.region, &target.key.region);
    let mut adapted = copy.clone();
    let own: Vec<_> = statements(&target.policy)
        .iter()
        .map(|it| ScopedStatement::new(it, target))
        .collect();
    for statement in statements_mut(&mut adapted) {
        let [there, here] = [source, target].map(|it| ScopedStatement::new(statement, it));
        let counterpart = own
            .iter()
            .filter(|it| it.is_active == there.is_active && applies_within(&here.body, &it.body))
            .min_by_key(|it| (it.body != here.body, it.scope.is_empty()));
        // An Allow that the source has written for the target stays as it is.
        let needs_scope =
            there.is_active != here.is_active && (there.is_active || is_deny(statement));
        if let Some(counterpart) = counterpart.filter(|_| needs_scope) {
            edit_conditions(statement, |conditions| {
                conditions.retain(|(operator, key, values)| {
                    evaluate(operator, key, values, target).is_none()
                });
                conditions.extend(counterpart.scope.clone());
            });
        }
    }
    // A text that already serves both Regions is copied as it is.
    let copied = active(&copy, target);
    let wanted = active(&adapted, target);
    let is_shared =
        copied.iter().all(|it| wanted.contains(it)) && wanted.iter().all(|it| copied.contains(it));
    let chosen = [if is_shared { &copy } else { &adapted }, &copy]
        .into_iter()
        .find(|it| is_safe(it, &copy, source, target))?;
    // Exchanging conditions without any effect would make every sync write the policy again.
    let bodies = statements(chosen)
        .iter()
        .map(|it| ScopedStatement::new(it, target).body);
    let [old, new] = [&target.policy, chosen].map(|it| evaluated(it, target));
    let is_settled = bodies.eq(own.into_iter().map(|it| it.body))
        && is_at_most(&old, &new)
        && is_at_most(&new, &old);
    Some(if is_settled { &target.policy } else { chosen }.clone())
}

/// Returns `true` only if the statements of `copy` that tell the replicas apart neither lock a
/// caller out under `candidate`, nor let one in because their conditions were adapted.
fn is_safe(candidate: &Value, copy: &Value, source: &KeySettings, target: &KeySettings) -> bool {
    let [before, after] = [&target.policy, candidate].map(|it| active(it, target));
    let has = |all: &[Value], one: &Value| all.iter().any(|it| applies_within(one, it));
    let removed: Vec<_> = before.iter().filter(|it| !has(&after, it)).collect();
    let added: Vec<_> = after.iter().filter(|it| !has(&before, it)).collect();
    statements(copy).iter().all(|statement| {
        let [there, here] = [source, target].map(|it| ScopedStatement::new(statement, it));
        let body = &here.body;
        let touches = |changed: &[&Value], deny: bool| {
            changed
                .iter()
                .any(|it| is_deny(it) == deny && may_overlap(it, body))
        };
        let is_uncertain = may_tell_apart(body, [&source.key.region, &target.key.region]);
        if is_uncertain
            && there.is_active
            && (touches(&removed, is_deny(body)) || is_deny(body) && added.contains(&body))
        {
            return false;
        }
        match (is_deny(body), there.is_active, here.is_active) {
            (false, true, false) if has(&after, body) => {
                candidate == copy || !touches(&removed, true)
            }
            (false, true, false) => !touches(&removed, false),
            (true, true, false) => has(&after, body) || !touches(&removed, true),
            (true, false, true) if has(&after, body) => has(&before, body),
            (true, false, true) => !touches(&removed, true) && !touches(&added, false),
            _ => true,
        }
    })
}

fn evaluated(policy: &Value, replica: &KeySettings) -> Value {
    json!({"Version": policy.get("Version"), "Statement": active(policy, replica)})
}

fn active(policy: &Value, replica: &KeySettings) -> Vec<Value> {
    let all = statements(policy)
        .iter()
        .map(|it| ScopedStatement::new(it, replica));
    all.filter(|it| it.is_active).map(|it| it.body).collect()
}

fn is_deny(statement: &Value) -> bool {
    statement.get("Effect").is_some_and(|it| it == "Deny")
}

/// Returns `None` if the result may depend on the request.
fn evaluate(operator: &str, key: &str, values: &Value, replica: &KeySettings) -> Option<bool> {
    let actual = match key.to_lowercase().as_str() {
        "aws:requestedregion" => replica.key.region.as_str(),
        "kms:multiregionkeytype" => replica.key_type.as_deref()?,
        _ => return None,
    };
    // Both keys always have exactly one value, so set qualifiers and IfExists change nothing.
    let test = operator.rsplit(':').next()?.trim_end_matches("IfExists");
    let mut is_matched = false;
    for value in as_list(values) {
        let value = value.as_str().filter(|it| !it.contains("${"))?;
        is_matched |= match test {
            "StringEquals" | "StringNotEquals" => value == actual,
            "StringEqualsIgnoreCase" | "StringNotEqualsIgnoreCase" => {
                value.eq_ignore_ascii_case(actual)
            }
            "StringLike" | "StringNotLike" => WildMatch::new(value).matches(actual),
            "Null" => value.eq_ignore_ascii_case("false"),
            _ => return None,
        };
    }
    Some(is_matched != is_negated(test))
}

/// Edits a Condition block as a list of operators, keys and values, and leaves no empty block.
fn edit_conditions(statement: &mut Value, edit: impl FnOnce(&mut Vec<(String, String, Value)>)) {
    let Some(members) = statement.as_object_mut() else {
        return;
    };
    let entries = |value: Value| value.as_object().cloned().unwrap_or_default().into_iter();
    let mut conditions = Vec::new();
    for (operator, keys) in entries(members.remove("Condition").unwrap_or_default()) {
        conditions.extend(entries(keys).map(|(key, values)| (operator.clone(), key, values)));
    }
    edit(&mut conditions);
    let mut block = BTreeMap::<_, Map<_, _>>::new();
    for (operator, key, values) in conditions {
        block.entry(operator).or_default().insert(key, values);
    }
    if !block.is_empty() {
        members.insert("Condition".to_owned(), json!(block));
    }
}
