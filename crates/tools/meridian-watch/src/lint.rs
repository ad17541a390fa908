//! Finds rules that are valid but cannot match any event that the watcher produces.

use kms_types::Operation;

use crate::{
    envelope::{API_CALL, KMS_EVENTS, SERVICE_EVENT},
    pattern::{Combination, Condition},
    rules::Rule,
};

const SOURCES: [&str; 5] = [
    "aws.kms",
    "aws.iam",
    "aws.sts",
    "aws.cloudtrail",
    "meridian",
];
const COMMON_FIELDS: [&str; 10] = [
    "version",
    "id",
    "detail-type",
    "source",
    "account",
    "time",
    "region",
    "meridian.node",
    "meridian.caller",
    "meridian.keys.arn",
];
const RECORD_FIELDS: &[&str] = &[
    "additionalEventData",
    "awsRegion",
    "errorCode",
    "errorMessage",
    "eventCategory",
    "eventID",
    "eventName",
    "eventSource",
    "eventTime",
    "eventType",
    "eventVersion",
    "managementEvent",
    "readOnly",
    "recipientAccountId",
    "requestID",
    "requestParameters",
    "resources",
    "responseElements",
    "serviceEventDetails",
    "sharedEventID",
    "sourceIPAddress",
    "tlsDetails",
    "userAgent",
    "userIdentity",
];

#[derive(Clone, Copy)]
enum EventKind {
    Record { source: &'static str },
    OfKms,
}

/// Returns at most one warning for the rule's pattern, and one for a field that never exists.
pub(crate) fn warnings(rule: &Rule) -> impl Iterator<Item = String> {
    let combinations = rule.pattern.combinations();
    let dead: Vec<_> = combinations.iter().filter_map(why_impossible).collect();
    let subject = if dead.len() == combinations.len() {
        "it"
    } else {
        "a branch of its `$or`"
    };
    let impossible = dead
        .first()
        .map(|why| format!("{subject} cannot match, because {why}"));
    let tested = combinations
        .iter()
        .flatten()
        .filter(|it| it.accepts(None))
        .map(|it| &it.field);
    let mut fields = tested.chain(rule.threshold.iter().flat_map(|it| &it.group_by));
    let absent = fields.find(|field| !kinds().any(|kind| kind.has_field(field)));
    let absent = absent.map(|field| format!("no event has the field `{field}`"));
    impossible
        .into_iter()
        .chain(absent)
        .map(|text| format!("rule `{}`: {text}", rule.name))
}

fn why_impossible(conditions: &Combination) -> Option<String> {
    let mut kinds: Vec<_> = kinds().collect();
    // The fields that select a kind come first, so that the warning names the one at odds with it.
    let mut conditions: Vec<_> = conditions.iter().collect();
    conditions.sort_by_key(|it| (it.field != "source", it.field != "detail-type"));
    for condition in conditions {
        let field = &condition.field;
        let has_field = kinds.iter().any(|kind| kind.has_field(field));
        kinds.retain(|kind| kind.may_meet(condition));
        if kinds.is_empty() {
            let what = if has_field {
                "such a value in"
            } else {
                "the field"
            };
            return Some(format!("none of its events has {what} `{field}`"));
        }
    }
    None
}

fn kinds() -> impl Iterator<Item = EventKind> {
    SOURCES
        .map(|source| EventKind::Record { source })
        .into_iter()
        .chain([EventKind::OfKms])
}

impl EventKind {
    fn has_field(self, field: &str) -> bool {
        let in_detail = field
            .strip_prefix("detail.")
            .and_then(|rest| rest.split('.').next());
        COMMON_FIELDS.contains(&field)
            || field.starts_with("meridian.keys.tags.")
            || match self {
                Self::Record { .. } => in_detail.is_some_and(|name| RECORD_FIELDS.contains(&name)),
                Self::OfKms => matches!(field, "resources" | "detail.key-id"),
            }
    }

    fn may_meet(self, condition: &Condition) -> bool {
        let values = match (condition.field.as_str(), self) {
            (field, _) if !self.has_field(field) => return condition.accepts(None),
            ("source", Self::Record { source }) => vec![source],
            ("source", Self::OfKms) => vec!["aws.kms"],
            ("detail-type", Self::Record { .. }) => vec![API_CALL, SERVICE_EVENT],
            ("detail-type", Self::OfKms) => KMS_EVENTS.map(|(_, name)| name).into(),
            ("detail.eventName", Self::Record { source: "aws.kms" }) => {
                let operations = Operation::ALL.iter().map(|operation| operation.name());
                let own = KMS_EVENTS.map(|(name, _)| name);
                operations
                    .chain(own)
                    .chain(["SynchronizeMultiRegionKey"])
                    .collect()
            }
            _ => return true,
        };
        values
            .into_iter()
            .any(|value| condition.accepts(Some(&value.into())))
    }
}
