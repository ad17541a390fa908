//! Wraps audit records and the watcher's own alerts in EventBridge's envelope.

use kms_audit::{FeedEntry, FeedGap};
use kms_os::system::{OsEntropy, now};
use kms_types::{Entropy, NodeId, RequestId};
use serde_json::{Value, json};
use sha2::{Digest, Sha256};

use crate::json_path::{InvalidValue, JsonNode};

pub(crate) const API_CALL: &str = "AWS API Call via CloudTrail";
pub(crate) const SERVICE_EVENT: &str = "AWS Service Event via CloudTrail";
pub(crate) const LOG_READABLE: &str = "Audit Log Readable";
/// The `eventName` of each record for which KMS sends an event of its own, and its `detail-type`.
pub(crate) const KMS_EVENTS: [(&str, &str); 3] = [
    ("RotateKey", "KMS CMK Rotation"),
    ("DeleteKey", "KMS CMK Deletion"),
    (
        "DeleteExpiredKeyMaterial",
        "KMS Imported Key Material Expiration",
    ),
];

const FIELDS: [&str; 11] = [
    "version",
    "id",
    "detail-type",
    "source",
    "account",
    "time",
    "region",
    "resources",
    "detail",
    "replay-name",
    "meridian",
];

/// An alert about the watcher's ability to report records. Rules do not filter these.
pub(crate) enum StatusAlert<'a> {
    Unreadable(&'a str),
    Readable,
    Gap(FeedGap),
    LogEnded,
    /// The webhook has refused an alert.
    Refused(&'a str),
}

/// Rejects a dotted path that no event can have, because its rule would silently never match.
pub(crate) fn check_field(field: &str, node: &JsonNode<'_>) -> Result<(), InvalidValue> {
    match field
        .split('.')
        .next()
        .is_some_and(|name| FIELDS.contains(&name))
    {
        true => Ok(()),
        false => Err(node.invalid(format!(
            "events have no top-level field `{field}`; a record's fields are under `detail`"
        ))),
    }
}

pub(crate) fn record_event(entry: &FeedEntry, node: NodeId) -> serde_json::Result<Value> {
    let record: Value = serde_json::from_str(&entry.record)?;
    let text = |name: &str| record.get(name).and_then(Value::as_str).unwrap_or_default();
    let source = match text("eventSource").strip_suffix(".amazonaws.com") {
        Some(service) => format!("aws.{service}"),
        None => text("eventSource").to_owned(),
    };
    let detail_type = match text("eventType") {
        "AwsServiceEvent" => SERVICE_EVENT,
        _ => API_CALL,
    };
    Ok(json!({
        "version": "0",
        "id": text("eventID"),
        "detail-type": detail_type,
        "source": source,
        "account": text("recipientAccountId"),
        "time": text("eventTime"),
        "region": text("awsRegion"),
        "resources": [],
        "detail": record,
        "meridian": {"node": node, "caller": entry.caller, "keys": entry.keys},
    }))
}

/// Returns the event that KMS itself sends for the event of a record, if there is one.
pub(crate) fn kms_event(event: &Value) -> Option<Value> {
    let (_, detail_type) = KMS_EVENTS.iter().find(|(name, _)| {
        text_at(event, "/detail-type") == SERVICE_EVENT
            && text_at(event, "/detail/eventName") == *name
    })?;
    let arn = text_at(event, "/detail/resources/0/ARN");
    // Receivers deduplicate by id, so it differs from the record's and is the same in every run.
    let id = RequestId::from_random(*Sha256::digest(text_at(event, "/id")).first_chunk()?);
    let mut own = event.clone();
    *own.get_mut("id")? = id.to_string().into();
    *own.get_mut("detail-type")? = json!(detail_type);
    *own.get_mut("resources")? = json!([arn]);
    *own.get_mut("detail")? = json!({"key-id": arn.rsplit('/').next()});
    Some(own)
}

/// Returns the string at a JSON pointer, or an empty one.
pub(crate) fn text_at<'a>(event: &'a Value, pointer: &str) -> &'a str {
    event
        .pointer(pointer)
        .and_then(Value::as_str)
        .unwrap_or_default()
}

pub(crate) fn add_rule_names(event: &mut Value, names: &[&str]) {
    if let Some(Value::Object(extension)) = event.get_mut("meridian") {
        extension.insert("rules".to_owned(), names.into());
    }
}

impl StatusAlert<'_> {
    /// Without a node, the alert is about the whole Region.
    pub(crate) fn event(&self, region: &str, node: Option<NodeId>) -> Value {
        const GAP: &str = "Audit Log Gap";
        let (detail_type, reason) = match self {
            Self::Unreadable(reason) => ("Audit Log Unreadable", *reason),
            Self::Refused(reason) => ("Alert Refused", *reason),
            Self::Readable => (LOG_READABLE, "reading has resumed"),
            Self::Gap(FeedGap::DamagedRecords) => (GAP, "some records are damaged"),
            Self::Gap(FeedGap::MissingRecords) => (GAP, "an audit file is missing or incomplete"),
            Self::Gap(FeedGap::CursorLost) => (
                GAP,
                "the last record that was read has been deleted or rolled back",
            ),
            Self::LogEnded => (
                GAP,
                "the node was removed or lost its disk; only copied records can be read",
            ),
        };
        let entropy: &mut dyn Entropy = &mut OsEntropy;
        json!({
            "version": "0",
            "id": RequestId::from_random(entropy.array()).to_string(),
            "detail-type": detail_type,
            "source": "meridian.watch",
            "account": "",
            "time": now().to_rfc3339(),
            "region": region,
            "resources": [],
            "detail": {"reason": reason},
            "meridian": {"node": node, "rules": []},
        })
    }
}
