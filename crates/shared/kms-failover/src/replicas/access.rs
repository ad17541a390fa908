//! Finds who gains or loses access through a change.

use kms_os::table::escape_text;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::{collections::BTreeMap, fmt};

use crate::replicas::{
    difference::Difference,
    policy::{as_list, is_at_most, scope::effective_policy, uncovered},
    probes::newly_allowed,
    settings::ReplicaName,
    substitution::translate_policy,
};

/// Who gains and who loses by a change.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct AccessEffect {
    pub widens: AccessVerdict,
    pub narrows: AccessVerdict,
    pub gains: Vec<AffectedCaller>,
    pub losses: Vec<AffectedCaller>,
}

#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum AccessVerdict {
    /// There is an example.
    Yes,
    /// There is a proof.
    No,
    Unknown,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct AffectedCaller {
    pub principal: String,
    pub actions: Vec<String>,
    /// The condition keys of an example request, or the constraints of a grant.
    pub when: BTreeMap<String, Value>,
    /// The example holds if the caller's IAM policies allow the actions.
    pub needs_iam: bool,
}

impl AccessEffect {
    /// Returns the effect of removing one of a Region's differences.
    pub fn of(difference: &Difference, all: &[Difference]) -> Self {
        // `None` means that there is provably nobody.
        let (gains, losses) = match difference {
            Difference::MissingGrant { terms, .. } if all.iter().any(|it| narrows(terms, it)) => {
                (None, None)
            }
            Difference::MissingGrant { terms, .. } => (Some(vec![grantee(terms)]), None),
            Difference::ExtraGrant { terms, .. } => (None, Some(vec![grantee(terms)])),
            Difference::Policy {
                expected,
                actual,
                key,
                ..
            } => return Self::of_policy(key, expected, actual),
            // IAM policies can test tags and aliases, and the KMS API does not show them.
            _ => (Some(Vec::new()), Some(Vec::new())),
        };
        Self::new(gains, losses)
    }

    /// Returns the effect of replacing a key's policy, over all actions.
    pub fn of_policy(key: &ReplicaName, new: &Value, old: &Value) -> Self {
        let examples = |new, old| {
            (!is_at_most(new, old)).then(|| newly_allowed(key, new, old).unwrap_or_default())
        };
        Self::new(examples(new, old), examples(old, new))
    }

    fn new(gains: Option<Vec<AffectedCaller>>, losses: Option<Vec<AffectedCaller>>) -> Self {
        let verdict = |examples: &Option<Vec<_>>| match examples.as_deref() {
            None => AccessVerdict::No,
            Some([]) => AccessVerdict::Unknown,
            Some(_) => AccessVerdict::Yes,
        };
        Self {
            widens: verdict(&gains),
            narrows: verdict(&losses),
            gains: gains.unwrap_or_default(),
            losses: losses.unwrap_or_default(),
        }
    }
}

/// Describes who a key's policy allows although another Region's or history's policy does not. Each
/// policy comes with its Region. Returns `None` if there is provably nobody.
pub fn access_beyond(arn: &str, own: (&str, &str), other: (&str, &str)) -> Option<String> {
    let unknown = || Some("who gains is unknown".to_owned());
    let (Ok(actual), Ok(theirs)) = (own.0.parse::<Value>(), other.0.parse::<Value>()) else {
        return unknown();
    };
    let actual = effective_policy(&actual, own.1);
    let theirs = effective_policy(&theirs, other.1);
    let is_same = uncovered((&actual, own.1), (&theirs, other.1)).is_empty()
        && uncovered((&theirs, other.1), (&actual, own.1)).is_empty();
    let expected = translate_policy(&theirs, other.1, own.1);
    // Within one Region, a statement about another Region is no mere repetition.
    if is_same && own.1 != other.1 || is_at_most(&actual, &expected) {
        return None;
    }
    let key = ReplicaName {
        arn: arn.to_owned(),
        region: own.1.to_owned(),
    };
    let callers = newly_allowed(&key, &actual, &expected).unwrap_or_default();
    let example = callers
        .first()
        .map(|caller| format!("for example {caller}"));
    example.or_else(unknown)
}

/// Returns whether a new grant only has fewer operations than one that the Region has.
fn narrows(new: &Value, other: &Difference) -> bool {
    let Difference::ExtraGrant { terms: old, .. } = other else {
        return false;
    };
    let [(new_operations, new), (old_operations, old)] = [new, old].map(|terms| {
        let mut rest = terms.as_object().cloned().unwrap_or_default();
        (rest.remove("Operations").unwrap_or_default(), rest)
    });
    new == old
        && as_list(&new_operations)
            .iter()
            .all(|it| as_list(&old_operations).contains(it))
}

fn grantee(terms: &Value) -> AffectedCaller {
    let principal = terms
        .get("GranteePrincipal")
        .or(terms.get("GranteeServicePrincipal"));
    let operations = terms.get("Operations").map(as_list).unwrap_or_default();
    let constraints = terms.get("Constraints").and_then(Value::as_object);
    AffectedCaller {
        principal: principal
            .and_then(Value::as_str)
            .unwrap_or_default()
            .to_owned(),
        actions: operations
            .iter()
            .filter_map(Value::as_str)
            .map(|name| format!("kms:{name}"))
            .collect(),
        when: constraints.cloned().into_iter().flatten().collect(),
        needs_iam: false,
    }
}

/// Continues the line of a change.
impl fmt::Display for AccessEffect {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if [self.widens, self.narrows] == [AccessVerdict::Unknown; 2] {
            return f.write_str("\n      gains and loses: unknown");
        }
        for (verb, verdict, callers) in [
            ("gains", self.widens, &self.gains),
            ("loses", self.narrows, &self.losses),
        ] {
            match verdict {
                AccessVerdict::No => write!(f, "\n      {verb}: nobody")?,
                AccessVerdict::Unknown => write!(f, "\n      {verb}: unknown")?,
                AccessVerdict::Yes => {}
            }
            for caller in callers {
                write!(f, "\n      {verb}: {}", escape_text(&caller.to_string()))?;
            }
        }
        Ok(())
    }
}

impl fmt::Display for AffectedCaller {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.principal, self.actions.join(", "))?;
        for (key, value) in &self.when {
            write!(f, ", with {key}={value}")?;
        }
        f.write_str(if self.needs_iam {
            ", if IAM allows it"
        } else {
            ""
        })
    }
}
