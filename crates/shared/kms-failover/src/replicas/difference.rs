//! Finds the differences between the settings of a key in two Regions.

use kms_os::table::escape_text;
use serde::Serialize;
use serde_json::Value;
use std::{collections::BTreeSet, fmt};

use crate::replicas::{
    grant_copy::{OriginalGrant, OriginalGrants},
    policy::{
        elements,
        scope::{ScopedStatement, effective_policy, policy_for, unmet_restrictions},
        uncovered,
    },
    settings::{Grant, KeySettings, ReplicaName},
    substitution::{
        CanonicalForm, CanonicalSet, may_break_failover, may_tell_apart, translate,
        translate_policy,
    },
};

/// How a Region differs from the reference Region. Expected values have their Region substituted.
#[derive(Clone, PartialEq, Serialize)]
#[serde(tag = "kind", rename_all = "snake_case")]
pub enum Difference {
    State {
        expected: String,
        actual: String,
    },
    ExtraTag {
        name: String,
        actual: String,
    },
    Tag {
        name: String,
        expected: String,
        actual: Option<String>,
    },
    MissingAlias {
        name: String,
    },
    AliasTarget {
        name: String,
        actual: String,
    },
    ExtraAlias {
        name: String,
    },
    MissingGrant {
        name: String,
        terms: Value,
        /// Set if the reference Region's grant is itself a copy.
        original: Option<OriginalGrant>,
        /// `None` if the grant names this Region, so that a copy would mean something else.
        #[serde(skip)]
        name_of_copy: Option<String>,
    },
    ExtraGrant {
        id: String,
        terms: Value,
        /// Set if the grant is a copy.
        original: Option<OriginalGrant>,
    },
    Policy {
        expected: Value,
        missing: Vec<Value>,
        extra: Vec<Value>,
        #[serde(skip)]
        actual: Value,
        #[serde(skip)]
        key: ReplicaName,
        /// Set if `expected` is a plain copy that must not be applied.
        #[serde(skip)]
        may_lock_out: bool,
    },
}

/// Returns the differences in the order in which they are corrected. The policy is last, because
/// the new one may not allow the other changes, and its lockout check must see the final tags.
pub fn differences(
    key_id: &str,
    source: &KeySettings,
    target: &KeySettings,
    originals: &OriginalGrants<'_>,
) -> Vec<Difference> {
    let state = (source.state != target.state).then(|| Difference::State {
        expected: source.state.clone(),
        actual: target.state.clone(),
    });
    state
        .into_iter()
        .chain(tags(source, target))
        .chain(aliases(key_id, source, target))
        .chain(grants(source, target, originals))
        .chain(key_policy(source, target))
        .collect()
}

/// Returns the statements that may decide differently in the target, even after a sync.
pub fn region_dependent_statements(source: &KeySettings, target: &KeySettings) -> Vec<Value> {
    let to = target.key.region.as_str();
    let from = source.key.region.as_str();
    let translated =
        policy_for(source, target).unwrap_or_else(|| translate_policy(&source.policy, from, to));
    let mut found = [elements(&source.policy), elements(&translated)].concat();
    if key_policy(source, target).is_none() {
        found.extend(elements(&target.policy));
    }
    found.retain(|statement| {
        let [there, here] = [source, target].map(|it| ScopedStatement::new(statement, it));
        there.is_active != here.is_active || may_tell_apart(&here.body, [from, to])
    });
    found.extend(uncovered((&source.policy, from), (&translated, to)));
    found.extend(uncovered((&translated, to), (&source.policy, from)));
    found.sort_by_cached_key(Value::to_string);
    found.dedup();
    found
}

/// Returns whether policies without a difference may still decide differently.
pub fn is_undecidable(source: &KeySettings, target: &KeySettings) -> bool {
    let mut active = [source, target]
        .into_iter()
        .flat_map(|it| elements(&effective_policy(&it.policy, &it.key.region)));
    active.any(|it| may_break_failover(&it, [&source.key.region, &target.key.region]))
}

fn tags(source: &KeySettings, target: &KeySettings) -> Vec<Difference> {
    let mut found = Vec::new();
    // Removals come first, to make room under the limit for tags.
    for (name, actual) in target.tags.clone() {
        if !source.tags.contains_key(&name) {
            found.push(Difference::ExtraTag { name, actual });
        }
    }
    for (name, expected) in source.tags.clone() {
        let actual = target.tags.get(&name).cloned();
        if actual.as_ref() != Some(&expected) {
            found.push(Difference::Tag {
                name,
                expected,
                actual,
            });
        }
    }
    found
}

fn aliases(key_id: &str, source: &KeySettings, target: &KeySettings) -> Vec<Difference> {
    let names = |settings: &KeySettings| -> BTreeSet<String> {
        let own = settings.aliases.iter().filter(|(_, key)| *key == key_id);
        own.map(|(name, _)| name.clone()).collect()
    };
    let expected = names(source);
    let actual = names(target);
    let missing =
        (&expected - &actual)
            .into_iter()
            .map(|name| match target.aliases.get(&name).cloned() {
                Some(actual) => Difference::AliasTarget { name, actual },
                None => Difference::MissingAlias { name },
            });
    let extra = (&actual - &expected)
        .into_iter()
        .map(|name| Difference::ExtraAlias { name });
    missing.chain(extra).collect()
}

fn grants(
    source: &KeySettings,
    target: &KeySettings,
    originals: &OriginalGrants<'_>,
) -> Vec<Difference> {
    let from = &source.key.region;
    let to = &target.key.region;
    // The copy of a revoked grant matches nothing, not even another such copy.
    let [expected, actual] = [source, target].map(|settings| {
        let region = &settings.key.region;
        let live = settings
            .grants
            .iter()
            .filter(|it| originals.of(it, region) != Some(OriginalGrant::Revoked));
        CanonicalSet::new(live.map(Grant::terms), region)
    });
    let mut grants: Vec<_> = source
        .grants
        .iter()
        .map(|it| (originals.of(it, from), it))
        .collect();
    // Of several grants with the same terms, an original is copied.
    grants.sort_by_key(|(original, _)| *original);
    let mut seen = BTreeSet::new();
    let mut found = Vec::new();
    for (original, grant) in grants {
        let form = CanonicalForm::new(&grant.terms(), from);
        let terms = translate(&grant.terms(), from, to);
        let is_equivalent = CanonicalForm::new(&terms, to) == form;
        // The copy of the grant that this one repeats will stand for both.
        if !is_equivalent
            && expected.is_repeated_by(&form)
            && original != Some(OriginalGrant::Revoked)
        {
            continue;
        }
        if !is_matched(&form, original, &expected, &actual) && seen.insert(form) {
            found.push(Difference::MissingGrant {
                name: grant.name.clone(),
                terms,
                original,
                name_of_copy: is_equivalent.then(|| originals.name_of_copy(grant, from)),
            });
        }
    }
    for grant in &target.grants {
        let terms = grant.terms();
        let original = originals.of(grant, to);
        if !is_matched(
            &CanonicalForm::new(&terms, to),
            original,
            &actual,
            &expected,
        ) {
            found.push(Difference::ExtraGrant {
                id: grant.grant_id.clone(),
                terms,
                original,
            });
        }
    }
    found
}

/// The copy of a revoked grant is a difference even if it only repeats a grant for another Region.
fn is_matched(
    form: &CanonicalForm,
    original: Option<OriginalGrant>,
    own: &CanonicalSet,
    other: &CanonicalSet,
) -> bool {
    match original {
        Some(OriginalGrant::Revoked) => other.contains(form),
        _ => other.covers(form, own),
    }
}

fn key_policy(source: &KeySettings, target: &KeySettings) -> Option<Difference> {
    let from = &source.key.region;
    let to = &target.key.region;
    let [theirs, own] = [source, target].map(|it| effective_policy(&it.policy, &it.key.region));
    let mut missing = uncovered((&theirs, from), (&own, to));
    let mut extra = uncovered((&own, to), (&theirs, from));
    if missing.is_empty() && extra.is_empty() {
        (missing, extra) = unmet_restrictions(source, target);
    }
    if missing.is_empty() && extra.is_empty() {
        return None;
    }
    let expected = policy_for(source, target);
    Some(Difference::Policy {
        may_lock_out: expected.is_none(),
        expected: expected.unwrap_or_else(|| translate_policy(&source.policy, from, to)),
        missing: missing.iter().map(|it| translate(it, from, to)).collect(),
        extra,
        actual: target.policy.clone(),
        key: target.key.clone(),
    })
}

impl Difference {
    pub fn is_copy_of_revoked_grant(&self) -> bool {
        matches!(
            self,
            Self::ExtraGrant {
                original: Some(OriginalGrant::Revoked),
                ..
            }
        )
    }
}

impl fmt::Display for Difference {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let summary = match self {
            Self::State { expected, actual } => format!("state is {actual}, not {expected}"),
            Self::ExtraTag { name, actual } => format!("extra tag {name}={actual}"),
            Self::Tag {
                name,
                expected,
                actual,
            } => match actual {
                Some(actual) => format!("tag {name} is `{actual}`, not `{expected}`"),
                None => format!("missing tag {name}={expected}"),
            },
            Self::MissingAlias { name } => format!("missing {name}"),
            Self::AliasTarget { name, actual } => format!("{name} points to another key, {actual}"),
            Self::ExtraAlias { name } => format!("extra {name}"),
            Self::MissingGrant { terms, .. } => format!("missing grant {terms}"),
            Self::ExtraGrant { id, terms, .. } if self.is_copy_of_revoked_grant() => {
                format!("extra grant {id}, a copy of a revoked grant: {terms}")
            }
            Self::ExtraGrant { id, terms, .. } => format!("extra grant {id} {terms}"),
            Self::Policy { .. } => "policy differs".to_owned(),
        };
        f.write_str(&escape_text(&summary))?;
        if let Self::Policy { missing, extra, .. } = self {
            for (label, elements) in [("missing", missing), ("extra", extra)] {
                for element in elements {
                    write!(f, "\n      {label} {}", escape_text(&element.to_string()))?;
                }
            }
        }
        Ok(())
    }
}
