//! Translates policy statements and grants from one Region to another.
//!
//! Only what changes with the Region that serves a request is regional: the key's ARN, and the AWS
//! service that calls KMS with its resource. Encryption contexts, tags and the caller's attributes
//! are the same in every Region, whatever Region their values mention.

use kms_policy::{ConditionTest, Policy, PolicyKind};
use kms_types::{GrantOperation, Region};
use serde_json::{Value, json};
use std::{collections::BTreeSet, ops::Range};

use crate::{
    document::{VERSION, inputs, may_cover, policy_with_conditions},
    replicas::policy::{as_list, statements_mut},
};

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

/// Returns `true` if a request has other values for this condition key in each Region.
pub(crate) fn is_regional_key(key: &str) -> bool {
    REGIONAL_CONDITION_KEYS.contains(&key.to_lowercase().as_str())
}

/// Replaces one Region with another in a statement or the terms of a grant.
pub(crate) fn translate(element: &Value, from: &str, to: &str) -> Value {
    rewrite(element, |values, _| {
        values.iter().map(|value| moved(value, from, to)).collect()
    })
}

pub(crate) fn translate_policy(policy: &Value, from: &str, to: &str) -> Value {
    let mut policy = policy.clone();
    let statements = statements_mut(&mut policy);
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

/// Returns whether the body of a scoped statement may tell two Regions apart in a way that is
/// neither translated nor evaluated.
pub(crate) fn may_tell_apart(body: &Value, regions: [&str; 2]) -> bool {
    may_depend_on_region(body, regions) || depends_on_key_type(body)
}

/// Like [`may_tell_apart`], but ignores rules on how a primary or a replica is administered, such
/// as "never delete the primary". Those are meant to follow a promotion.
pub(crate) fn may_break_failover(body: &Value, regions: [&str; 2]) -> bool {
    may_depend_on_region(body, regions) || depends_on_key_type(body) && covers_client_action(body)
}

fn depends_on_key_type(body: &Value) -> bool {
    may_test(body, |test| {
        inputs(test).any(|key| key == "kms:multiregionkeytype")
    })
}

/// Returns `false` only if the engine reads the statement's conditions, and none is wanted.
fn may_test(statement: &Value, is_wanted: impl Fn(ConditionTest<'_>) -> bool) -> bool {
    statement.get("Condition").is_some_and(|block| {
        policy_with_conditions(VERSION, block).is_none_or(|it| it.tests(0).any(is_wanted))
    })
}

/// Returns whether a new Deny may lock clients out of only one replica, or could not be taken back
/// there.
pub(crate) fn may_lock_out(deny: &Value, regions: [&str; 2]) -> bool {
    may_break_failover(deny, regions)
        || depends_on_key_type(deny) && may_cover(deny, &["kms:PutKeyPolicy".into()])
}

/// Clients and AWS services can work with a grant alone, so its operations are those that they
/// need.
fn covers_client_action(statement: &Value) -> bool {
    let actions = GrantOperation::ALL.iter().map(|it| format!("kms:{it}"));
    may_cover(statement, &Vec::from_iter(actions))
}

fn may_depend_on_region(body: &Value, regions: [&str; 2]) -> bool {
    // A value that names its Region is translated, so only the others can tell Regions apart.
    let rest = rewrite(body, |values, _| {
        values.iter().map(|it| with_region(it, "none")).collect()
    });
    let mut own = rest.as_object().cloned().unwrap_or_default();
    own.retain(|name, _| matches!(name.as_str(), "Resource" | "NotResource" | "Condition"));
    if !own.contains_key("NotResource") {
        own.entry("Resource").or_insert("*".into());
    }
    own.extend([("Effect", "Deny"), ("Action", "*")].map(|(k, v)| (k.into(), v.into())));
    let document = json!({ "Version": VERSION, "Statement": own }).to_string();
    let policy = Policy::parse(PolicyKind::Identity, &document).ok();
    policy.is_none_or(|policy| policy.may_tell_apart(0, regions, is_regional_key))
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
            if is_regional_key(key) {
                visit(list, kms_policy::is_negated_operator(operator));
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
