//! Decides whether replacing one policy by another can only take access away.

use crate::{
    Effect, Policy,
    policy::{Clause, Statement},
};

/// Returns `true` if `new` allows nothing that `old` does not, and denies all that `old` denies.
/// `None` is an absent policy. Patterns are compared as written, so some narrower policies are
/// not recognized.
pub fn only_takes_away(old: Option<&Policy>, new: Option<&Policy>) -> bool {
    let is_covered = |effect, inner: Option<&Policy>, outer: Option<&Policy>| {
        statements(inner, effect)
            .all(|inner| statements(outer, effect).any(|outer| is_within(inner, outer)))
    };
    is_covered(Effect::Allow, new, old) && is_covered(Effect::Deny, old, new)
}

fn statements(policy: Option<&Policy>, effect: Effect) -> impl Iterator<Item = &Statement> {
    let all = policy.into_iter().flat_map(|policy| &policy.statements);
    all.filter(move |statement| statement.effect == effect)
}

/// Returns `true` if `outer` applies to every request that `inner` applies to.
fn is_within(inner: &Statement, outer: &Statement) -> bool {
    is_subset(&inner.principals, &outer.principals)
        && is_subset(&inner.actions, &outer.actions)
        && is_subset(&inner.resources, &outer.resources)
        && (outer.conditions.iter()).all(|condition| inner.conditions.contains(condition))
}

fn is_subset<T: PartialEq>(inner: &Option<Clause<T>>, outer: &Option<Clause<T>>) -> bool {
    match (inner, outer) {
        (Some(Clause::In(inner)), Some(Clause::In(outer))) => {
            inner.iter().all(|member| outer.contains(member))
        }
        _ => inner == outer,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::PolicyKind;

    #[test]
    fn fewer_allows_and_more_denies_take_access_away() {
        let one = r#""Action":"kms:Decrypt""#;
        let two = r#""Action":["kms:Encrypt","kms:Decrypt"]"#;
        let conditional =
            r#""Action":"kms:Decrypt","Condition":{"Bool":{"aws:SecureTransport":true}}"#;
        let policy = |effect: &str, part: Option<&str>| {
            let text = format!(
                r#"{{"Statement":{{"Effect":"{effect}","Resource":"*",{}}}}}"#,
                part?
            );
            Some(Policy::parse(PolicyKind::Identity, &text).unwrap())
        };
        let ascending = [None, Some(conditional), Some(one), Some(two)];
        for (old_size, old) in ascending.into_iter().enumerate() {
            for (new_size, new) in ascending.into_iter().enumerate() {
                let judge = |effect| {
                    only_takes_away(policy(effect, old).as_ref(), policy(effect, new).as_ref())
                };
                assert_eq!(judge("Allow"), new_size <= old_size);
                assert_eq!(judge("Deny"), new_size >= old_size);
            }
        }
        let others = policy("Allow", Some(r#""NotAction":"kms:Decrypt""#));
        assert!(!only_takes_away(
            policy("Allow", Some(two)).as_ref(),
            others.as_ref()
        ));
    }
}
