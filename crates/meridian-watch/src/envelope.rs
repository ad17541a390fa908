//! Wraps audit records and the watcher's own alerts in EventBridge's envelope.

use kms_audit::{FeedEntry, FeedGap};
use kms_os::system::{OsEntropy, now};
use kms_types::{Entropy, NodeId, RequestId};
use serde_json::{Value, json};

use crate::json_path::{InvalidValue, JsonNode};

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

/// An alert about the watcher's ability to see records. Rules do not filter these.
pub(crate) enum StatusAlert<'a> {
    Unreadable(&'a str),
    Readable,
    Gap(FeedGap),
    LogEnded,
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
        "AwsServiceEvent" => "AWS Service Event via CloudTrail",
        _ => "AWS API Call via CloudTrail",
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
            Self::Readable => ("Audit Log Readable", "reading has resumed"),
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
