//! Finds the differences between the settings of a key in two Regions.

use kms_os::table::escape_text;
use serde::Serialize;
use serde_json::{Value, json};
use std::{collections::BTreeSet, fmt};

use crate::{
    policy,
    settings::{Grant, KeySettings},
    substitution::RegionSubstitution,
};

/// How a Region differs from the reference Region. Expected values have their Region substituted.
#[derive(Clone, PartialEq, Serialize)]
#[serde(tag = "kind", rename_all = "snake_case")]
pub(crate) enum Difference {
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
    },
    ExtraGrant {
        id: String,
        terms: Value,
    },
    Policy {
        expected: Value,
        missing: Vec<Value>,
        extra: Vec<Value>,
    },
}

/// Returns the differences in the order in which they are corrected. The policy is last, because
/// the new one may not allow the other changes, and its lockout check must see the final tags.
pub(crate) fn differences(
    key_id: &str,
    source: &KeySettings,
    target: &KeySettings,
) -> Vec<Difference> {
    let state = (source.state != target.state).then(|| Difference::State {
        expected: source.state.clone(),
        actual: target.state.clone(),
    });
    state
        .into_iter()
        .chain(tags(source, target))
        .chain(aliases(key_id, source, target))
        .chain(grants(source, target))
        .chain(key_policy(source, target))
        .collect()
}

fn tags(source: &KeySettings, target: &KeySettings) -> Vec<Difference> {
    let document = json!(source.tags);
    let substitution = RegionSubstitution::new(&source.key.region, &target.key.region, &document);
    let mut found = Vec::new();
    // Removals come first, to make room under the limit for tags.
    for (name, actual) in target.tags.clone() {
        if !source.tags.contains_key(&name) {
            found.push(Difference::ExtraTag { name, actual });
        }
    }
    for (name, value) in source.tags.clone() {
        let expected = substitution.apply_to_text(&value);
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

fn grants(source: &KeySettings, target: &KeySettings) -> Vec<Difference> {
    let document = source.grants.iter().map(Grant::terms).collect();
    let substitution = RegionSubstitution::new(&source.key.region, &target.key.region, &document);
    let actual: BTreeSet<_> = target
        .grants
        .iter()
        .map(|grant| grant.terms().to_string())
        .collect();
    let mut expected = BTreeSet::new();
    let mut found = Vec::new();
    for grant in &source.grants {
        let terms = substitution.apply(&grant.terms());
        if expected.insert(terms.to_string()) && !actual.contains(&terms.to_string()) {
            found.push(Difference::MissingGrant {
                name: grant.name.clone(),
                terms,
            });
        }
    }
    for grant in &target.grants {
        let terms = grant.terms();
        if !expected.contains(&terms.to_string()) {
            found.push(Difference::ExtraGrant {
                id: grant.grant_id.clone(),
                terms,
            });
        }
    }
    found
}

fn key_policy(source: &KeySettings, target: &KeySettings) -> Option<Difference> {
    let expected = RegionSubstitution::new(&source.key.region, &target.key.region, &source.policy)
        .apply(&source.policy);
    let only_in = |one, other| {
        let other = policy::elements(other);
        let mut elements = policy::elements(one);
        elements.retain(|element| !other.contains(element));
        elements
    };
    let missing = only_in(&expected, &target.policy);
    let extra = only_in(&target.policy, &expected);
    let differs = !missing.is_empty() || !extra.is_empty();
    differs.then_some(Difference::Policy {
        expected,
        missing,
        extra,
    })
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
            Self::ExtraGrant { id, terms } => format!("extra grant {id} {terms}"),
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
