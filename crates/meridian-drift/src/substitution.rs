//! Translates policy statements and grants from one Region to another.
//!
//! Only what changes with the Region that serves a request is regional: the key's ARN, and the AWS
//! service that calls KMS with its resource. Encryption contexts, tags and the caller's attributes
//! are the same in every Region, whatever Region their values mention.

use kms_types::Region;
use serde_json::Value;
use std::{collections::BTreeSet, ops::Range};

use crate::policy::as_list;

/// Stands for a document's own Region in its canonical form.
const OWN_REGION: &str = "\0";
const SERVICE_DOMAINS: [&str; 2] = [".amazonaws.com", ".amazonaws.com.cn"];
/// The regional members of statements and grants.
const REGIONAL_MEMBERS: [&str; 9] = [
    "/Resource",
    "/NotResource",
    "/Principal/Service",
    "/NotPrincipal/Service",
    "/GranteePrincipal",
    "/GranteeServicePrincipal",
    "/RetiringPrincipal",
    "/RetiringServicePrincipal",
    "/Constraints/SourceArn",
];
const REGIONAL_CONDITION_KEYS: [&str; 12] = [
    "aws:calledvia",
    "aws:calledviafirst",
    "aws:calledvialast",
    "aws:principalservicename",
    "aws:principalservicenameslist",
    "aws:sourcearn",
    "kms:grantconstraintsourcearn",
    "kms:granteeprincipal",
    "kms:granteeserviceprincipal",
    "kms:retiringprincipal",
    "kms:retiringserviceprincipal",
    "kms:viaservice",
];

/// A normalized statement or the terms of a grant, without its own Region. Comparing these gives
/// the same result from either side.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct CanonicalForm {
    text: String,
    /// The same, as if every Region that it applies to were its own.
    localized: String,
}

/// The canonical forms of a key's statements or grants in one Region.
pub(crate) struct CanonicalSet(BTreeSet<String>);

impl CanonicalForm {
    pub(crate) fn new(element: &Value, region: &str) -> Self {
        let canonical = rewrite(element, |values, _| {
            let values: BTreeSet<_> = values
                .iter()
                .map(|value| moved(value, region, OWN_REGION))
                .collect();
            // A list may repeat a value for other Regions, so that one text serves them all.
            let is_repeated = |value: &&String| {
                let own = with_region(value, OWN_REGION);
                own != **value && values.contains(&own)
            };
            values
                .iter()
                .filter(|value| !is_repeated(value))
                .cloned()
                .collect()
        });
        let localized = rewrite(&canonical, |values, is_negated| match is_negated {
            true => values.to_vec(),
            false => {
                let own = values.iter().map(|value| with_region(value, OWN_REGION));
                Vec::from_iter(own.collect::<BTreeSet<_>>())
            }
        });
        Self {
            text: canonical.to_string(),
            localized: localized.to_string(),
        }
    }

    pub(crate) fn as_str(&self) -> &str {
        &self.text
    }
}

impl CanonicalSet {
    pub(crate) fn new(elements: impl IntoIterator<Item = Value>, region: &str) -> Self {
        Self(
            elements
                .into_iter()
                .map(|element| CanonicalForm::new(&element, region).text)
                .collect(),
        )
    }

    pub(crate) fn contains(&self, form: &CanonicalForm) -> bool {
        self.0.contains(&form.text)
    }

    /// Returns whether an element only repeats one of these for another Region.
    pub(crate) fn is_repeated_by(&self, form: &CanonicalForm) -> bool {
        form.localized != form.text && self.0.contains(&form.localized)
    }

    /// Also accepts an element of `own` that only repeats, for another Region, one that both have.
    pub(crate) fn covers(&self, form: &CanonicalForm, own: &Self) -> bool {
        self.contains(form) || self.is_repeated_by(form) && own.is_repeated_by(form)
    }
}

/// Replaces one Region with another in a statement or the terms of a grant.
pub(crate) fn translate(element: &Value, from: &str, to: &str) -> Value {
    rewrite(element, |values, _| {
        values.iter().map(|value| moved(value, from, to)).collect()
    })
}

pub(crate) fn translate_policy(policy: &Value, from: &str, to: &str) -> Value {
    let mut policy = policy.clone();
    let statements = match policy.get_mut("Statement") {
        Some(Value::Array(statements)) => statements.iter_mut().collect(),
        single => Vec::from_iter(single),
    };
    let written: BTreeSet<_> = statements
        .iter()
        .flat_map(|it| regional_values(it))
        .collect();
    for statement in statements {
        let is_deny = statement
            .get("Effect")
            .is_some_and(|effect| effect == "Deny");
        *statement = rewrite(statement, |values, is_negated| {
            let translate = |value: &String| match moved(value, from, to) {
                new if values.contains(&new) => vec![value.clone()],
                // Removing a value from this list could only widen access.
                new if is_deny != is_negated => vec![value.clone(), new],
                // The policy says elsewhere what holds in that Region, perhaps for other callers.
                new if written.contains(&new) => vec![value.clone()],
                new => vec![new],
            };
            values.iter().flat_map(translate).collect()
        });
    }
    policy
}

/// Returns whether a statement may tell two Regions apart in a way that is not translated.
pub(crate) fn depends_on_region(statement: &Value, regions: [&str; 2]) -> bool {
    let tests_region = crate::policy::conditions(statement).any(|(key, values)| {
        let [first, second] = regions.map(|region| values.iter().any(|value| value == region));
        let is_plain = values
            .iter()
            .all(|value| value.as_str().is_some_and(is_region));
        key.eq_ignore_ascii_case("aws:RequestedRegion") && (first != second || !is_plain)
    });
    let text = statement.to_string().to_lowercase();
    let has_variable = |key: &&str| text.contains(&format!("${{{key}"));
    tests_region
        || text.contains("kms:multiregionkeytype")
        || REGIONAL_CONDITION_KEYS
            .iter()
            .chain(&["aws:requestedregion"])
            .any(has_variable)
        || regional_values(statement)
            .iter()
            .any(|value| may_match_some_regions(value))
}

/// Recognizes patterns such as `s3.us-*.amazonaws.com` and `*east*`.
fn may_match_some_regions(value: &str) -> bool {
    let is_plain = |field: &str| field == "*" || !field.contains(['*', '?', '$']);
    let fields: Vec<_> = match value.starts_with("arn:") {
        true => value.split(':').take(4).collect(),
        false => value.split(['.', ':']).collect(),
    };
    let is_other_region =
        |field: &str| region_range(value).is_none() && is_region(&field.to_lowercase());
    fields
        .into_iter()
        .any(|field| !is_plain(field) || is_other_region(field))
}

fn regional_values(element: &Value) -> Vec<String> {
    let mut all = Vec::new();
    rewrite(element, |values, _| {
        all.extend_from_slice(values);
        values.to_vec()
    });
    all
}

/// Replaces each list of regional values. `replace` is also told whether the list is negated.
fn rewrite(element: &Value, mut replace: impl FnMut(&[String], bool) -> Vec<String>) -> Value {
    let mut visit = |list: &mut Value, is_negated: bool| {
        let strings = as_list(list)
            .iter()
            .map(|value| value.as_str().map(str::to_owned));
        let Some(old) = strings.collect::<Option<Vec<_>>>() else {
            return;
        };
        match replace(&old, is_negated).as_slice() {
            new if new == old => {}
            [only] if old.len() > 1 || list.is_string() => *list = only.as_str().into(),
            new => *list = new.into(),
        }
    };
    let mut element = element.clone();
    for member in REGIONAL_MEMBERS {
        if let Some(list) = element.pointer_mut(member) {
            visit(list, member.starts_with("/Not"));
        }
    }
    let operators = element.get_mut("Condition").and_then(Value::as_object_mut);
    for (operator, keys) in operators.into_iter().flatten() {
        for (key, list) in keys.as_object_mut().into_iter().flatten() {
            if REGIONAL_CONDITION_KEYS.contains(&key.to_lowercase().as_str()) {
                visit(list, crate::policy::is_negated(operator));
            }
        }
    }
    element
}

fn moved(value: &str, from: &str, to: &str) -> String {
    match region_range(value).and_then(|range| value.get(range)) == Some(from) {
        true => with_region(value, to),
        false => value.to_owned(),
    }
}

fn with_region(value: &str, region: &str) -> String {
    let mut value = value.to_owned();
    if let Some(range) = region_range(&value) {
        value.replace_range(range, region);
    }
    value
}

/// Finds the Region in an ARN or in the name of a service.
fn region_range(value: &str) -> Option<Range<usize>> {
    let (before, region) = if value.starts_with("arn:") {
        let end = value.match_indices(':').nth(3)?.0;
        value.get(..end)?.rsplit_once(':')?
    } else {
        SERVICE_DOMAINS
            .iter()
            .find_map(|domain| value.strip_suffix(domain))?
            .rsplit_once('.')?
    };
    let start = before.len() + 1;
    is_region(region).then_some(start..start + region.len())
}

fn is_region(text: &str) -> bool {
    text.parse::<Region>().is_ok()
}
