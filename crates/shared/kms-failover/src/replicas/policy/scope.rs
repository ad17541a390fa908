//! Evaluates the conditions that have one result for every request to a replica: those on its
//! Region. `kms:MultiRegionKeyType` is not among them, because a promotion changes it.

use serde_json::{Map, Value, json};
use std::collections::BTreeMap;

use crate::replicas::{
    policy::{
        applies_within, as_list, is_at_most, may_overlap, normalize, statements, statements_mut,
    },
    settings::KeySettings,
    substitution::{may_lock_out, may_tell_apart, translate_policy},
};

/// A statement as one replica evaluates it.
#[derive(PartialEq)]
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
        let mut body = normalize("", statement);
        let (scope, is_active) = take_scope(&mut body, &replica.key.region);
        Self {
            scope,
            is_active,
            body,
        }
    }
}

/// Returns a policy without the conditions that always hold in the Region, and without the
/// statements that never apply there.
pub(crate) fn effective_policy(policy: &Value, region: &str) -> Value {
    let mut kept = statements(policy).to_vec();
    kept.retain_mut(|it| take_scope(it, region).1);
    let mut members = policy.as_object().cloned().unwrap_or_default();
    members.insert("Statement".to_owned(), kept.into());
    members.into()
}

/// Returns what the source's policy forbids only in the target, and the target's neither enforces
/// nor mirrors: the Denies that the target lacks, and the Allows that it still has.
pub(crate) fn unmet_restrictions(
    source: &KeySettings,
    target: &KeySettings,
) -> (Vec<Value>, Vec<Value>) {
    let (_, adapted) = copy_and_adapt(source, target);
    let [before, after] = [&target.policy, &adapted].map(|it| active(it, target));
    let unmet = statements(&adapted).iter().filter_map(|statement| {
        let [there, here] = [source, target].map(|it| ScopedStatement::new(statement, it));
        let is_unmet = match (is_deny(statement), there.is_active, here.is_active) {
            (true, false, true) => !has(&before, &here.body),
            (false, true, false) => has(&before, &here.body) && !has(&after, &here.body),
            _ => false,
        };
        is_unmet.then_some(here.body)
    });
    unmet.partition(is_deny)
}

/// Returns a plain copy of the source's policy, and one that keeps the target's conditions where
/// they mirror the source's: they have the same results with the two Regions swapped.
fn copy_and_adapt(source: &KeySettings, target: &KeySettings) -> (Value, Value) {
    let copy = translate_policy(&source.policy, &source.key.region, &target.key.region);
    let mut adapted = copy.clone();
    let mirrors = possible_mirrors(&copy, source, target);
    for statement in statements_mut(&mut adapted) {
        let [there, here] = [source, target].map(|it| ScopedStatement::new(statement, it));
        let counterpart = mirrors
            .iter()
            .filter(|it| it.is_active == there.is_active && applies_within(&here.body, &it.body))
            // A broader Deny that never applies must not disarm a new one.
            .filter(|it| it.is_active || it.body == here.body)
            .min_by_key(|it| it.body != here.body);
        // An Allow that the source has written for the target stays as it is.
        let needs_scope =
            there.is_active != here.is_active && (there.is_active || is_deny(statement));
        if let Some(counterpart) = counterpart.filter(|_| needs_scope) {
            take_scope(statement, &target.key.region);
            edit_conditions(statement, |it| it.extend(counterpart.scope.clone()));
        }
    }
    (copy, adapted)
}

/// Returns the target's statements that apply in only one of the Regions. One that applies only
/// in the source is no mirror if `copy` has it too.
fn possible_mirrors(
    copy: &Value,
    source: &KeySettings,
    target: &KeySettings,
) -> Vec<ScopedStatement> {
    let shared: Vec<_> = statements(copy)
        .iter()
        .map(|it| ScopedStatement::new(it, target))
        .collect();
    let own = statements(&target.policy).iter().filter_map(|statement| {
        let [there, here] = [source, target].map(|it| ScopedStatement::new(statement, it));
        (there.is_active != here.is_active && (here.is_active || !shared.contains(&here)))
            .then_some(here)
    });
    own.collect()
}

/// Returns the policy that a sync gives the target, or `None` if it could lock callers out.
pub(crate) fn policy_for(source: &KeySettings, target: &KeySettings) -> Option<Value> {
    let (copy, adapted) = copy_and_adapt(source, target);
    // A text that already serves both Regions is copied as it is.
    let copied = active(&copy, target);
    let wanted = active(&adapted, target);
    let is_shared =
        copied.iter().all(|it| wanted.contains(it)) && wanted.iter().all(|it| copied.contains(it));
    let chosen = [if is_shared { &copy } else { &adapted }, &copy]
        .into_iter()
        .find(|it| is_safe(it, &copy, source, target))?;
    // Exchanging conditions without any effect would make every sync write the policy again.
    let [own, bodies] = [&target.policy, chosen].map(|policy| {
        statements(policy)
            .iter()
            .map(|it| ScopedStatement::new(it, target).body)
    });
    let [old, new] = [&target.policy, chosen].map(|it| effective_policy(it, &target.key.region));
    let is_settled = bodies.eq(own) && is_at_most(&old, &new) && is_at_most(&new, &old);
    Some(if is_settled { &target.policy } else { chosen }.clone())
}

/// Returns `true` only if the statements of `copy` that tell the replicas apart neither lock a
/// caller out under `candidate`, nor let one in because their conditions were adapted.
fn is_safe(candidate: &Value, copy: &Value, source: &KeySettings, target: &KeySettings) -> bool {
    let [before, after] = [&target.policy, candidate].map(|it| active(it, target));
    let mirrors = possible_mirrors(copy, source, target);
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
        let regions = [source, target].map(|replica| replica.key.region.as_str());
        let is_new_deny = is_deny(body) && added.contains(&body);
        if there.is_active
            && (may_tell_apart(body, regions) && touches(&removed, is_deny(body))
                || is_new_deny && may_lock_out(body, regions))
        {
            return false;
        }
        match (is_deny(body), there.is_active, here.is_active) {
            (false, true, false) if has(&after, body) => {
                candidate == copy || !touches(&removed, true)
            }
            (false, true, false) => !touches(&removed, false),
            (true, true, false) => has(&after, body) || !touches(&removed, true),
            (true, false, true) if has(&after, body) => {
                // A Deny that names the target is meant for it, unless its mirror has drifted.
                let region = json!(target.key.region);
                has(&before, body)
                    || here.scope.iter().any(|it| as_list(&it.2).contains(&region))
                        && !mirrors.iter().any(|it| {
                            is_deny(&it.body) && !it.is_active && may_overlap(&it.body, body)
                        })
            }
            (true, false, true) => !touches(&removed, true) && !touches(&added, false),
            _ => true,
        }
    })
}

fn has(all: &[Value], one: &Value) -> bool {
    all.iter().any(|it| applies_within(one, it))
}

/// Removes the conditions that the Region decides. Returns them, and whether all of them hold.
fn take_scope(statement: &mut Value, region: &str) -> (Vec<(String, String, Value)>, bool) {
    let mut scope = Vec::new();
    let mut is_active = true;
    edit_conditions(statement, |conditions| {
        conditions.retain(|(operator, key, values)| {
            let result = crate::document::holds_in(region, operator, key, values);
            is_active &= result != Some(false);
            scope.extend(result.map(|_| (operator.clone(), key.clone(), values.clone())));
            result.is_none()
        });
    });
    (scope, is_active)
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
