//! The request bodies that receivers of alerts expect.
//!
//! Callers of KMS choose parts of an event, so its text is escaped and shortened for each receiver.

use kms_audit::escape_json;
use kms_os::table::escape_text;
use kms_types::Timestamp;
use serde_json::{Value, json};

use crate::{
    envelope::{LOG_READABLE, text_at},
    pattern::values_at,
};

/// Within PagerDuty's 1,024 characters, and within Slack's 3,000 even if each becomes an entity.
const MAX_SUMMARY_BYTES: usize = 560;
/// Well within PagerDuty's 512 KB, even after escaping.
const MAX_EVENT_BYTES: usize = 64 << 10;
/// Alertmanager's default of five minutes can end an alert before its group is next notified.
const FIRING_MS: u64 = 3_600_000;

pub(crate) enum AlertFormat {
    EventBridge,
    Alertmanager,
    Slack,
    PagerDuty { routing_key: String },
}

impl AlertFormat {
    pub(crate) fn body(&self, event: &Value, now: Timestamp) -> String {
        let body = match self {
            Self::EventBridge => event,
            Self::Alertmanager => &alertmanager(event, now),
            Self::Slack => &slack(event),
            Self::PagerDuty { routing_key } => &pager_duty(event, routing_key),
        };
        escape_json(&format!("{body}\n"))
    }
}

/// Describes an alert in one line without control characters.
pub(crate) fn summary(event: &Value) -> String {
    let what = ["/detail/eventName", "/detail/reason", "/detail-type"].map(|at| text_at(event, at));
    let what = what
        .into_iter()
        .find(|text| !text.is_empty())
        .unwrap_or_default();
    let mut text = format!(
        "{}: {what} in {}",
        names(event).join(", "),
        text_at(event, "/region")
    );
    for (label, field) in [
        ("node", "meridian.node"),
        ("error", "detail.errorCode"),
        ("key", "meridian.keys.arn"),
        ("replica", "detail.requestParameters.replicaRegion"),
        ("caller", "meridian.caller"),
    ] {
        for value in values_at(event, field)
            .into_iter()
            .filter(|value| !value.is_null())
        {
            let value = value
                .as_str()
                .map_or_else(|| value.to_string(), str::to_owned);
            text += &format!(", {label} {value}");
        }
    }
    shortened(escape_text(&text), MAX_SUMMARY_BYTES)
}

pub(crate) fn shortened(mut text: String, max_bytes: usize) -> String {
    if text.len() > max_bytes {
        text.truncate(text.floor_char_boundary(max_bytes));
        text.push('…');
    }
    text
}

fn alertmanager(event: &Value, now: Timestamp) -> Value {
    // Alertmanager's templates pass text on to chat services as it is.
    let inert = |text: &str| text.replace('<', "\\u003c").replace('>', "\\u003e");
    let alert = |name| {
        json!({
            "labels": {
                "alertname": inert(&escape_text(name)),
                "severity": severity(event),
                "service": "meridian",
                "region": text_at(event, "/region"),
                // Alerts with the same labels replace each other.
                "event_id": text_at(event, "/id"),
            },
            "annotations": {
                "summary": inert(&summary(event)),
                "event": inert(&escape_json(&bounded(event).to_string())),
            },
            // By the event's own time, an alert from a backlog would arrive resolved.
            "startsAt": now.to_rfc3339(),
            "endsAt": now.plus_millis(FIRING_MS).to_rfc3339(),
        })
    };
    names(event).into_iter().map(alert).collect()
}

fn slack(event: &Value) -> Value {
    let text = format!(
        "{}\n{}, event {}",
        summary(event),
        text_at(event, "/time"),
        text_at(event, "/id")
    );
    let text = text
        .replace('&', "&amp;")
        .replace('<', "&lt;")
        .replace('>', "&gt;");
    json!({
        "text": text,
        "mrkdwn": false,
        "blocks": [{"type": "section", "text": {"type": "plain_text", "text": text, "emoji": false}}],
    })
}

fn pager_duty(event: &Value, routing_key: &str) -> Value {
    json!({
        "routing_key": routing_key,
        "event_action": "trigger",
        "dedup_key": text_at(event, "/id"),
        "payload": {
            "summary": summary(event),
            "source": format!("meridian/{}", text_at(event, "/region")),
            "severity": severity(event),
            "timestamp": text_at(event, "/time"),
            "custom_details": bounded(event),
        },
    })
}

/// Returns the rules that matched, or the type of one of the watcher's own alerts.
fn names(event: &Value) -> Vec<&str> {
    match values_at(event, "meridian.rules").as_slice() {
        [] => vec![text_at(event, "/detail-type")],
        rules => rules.iter().filter_map(|name| name.as_str()).collect(),
    }
}

fn severity(event: &Value) -> &'static str {
    match text_at(event, "/detail-type") {
        LOG_READABLE => "info",
        _ => "critical",
    }
}

fn bounded(event: &Value) -> Value {
    match event.to_string().len() {
        ..=MAX_EVENT_BYTES => event.clone(),
        _ => json!({"id": event.get("id"), "omitted": "the event is too large; see the audit log"}),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::{prelude::*, sample::select};

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(48))]

        #[test]
        fn no_text_of_a_caller_is_markup_or_exceeds_a_limit(
            piece in "(<!channel>|<http://a\\|b>|&|\"|\n|\u{202e}|\u{9b}|ä|😀){1,3}",
            count in select(&[1, 1, 700, 20_000]),
        ) {
            let event = json!({"id": "1", "meridian": {"caller": piece.repeat(count), "rules": ["a", "b"]}});
            let body = |format: AlertFormat| -> Value {
                format.body(&event, Timestamp::default()).parse().unwrap()
            };
            let unsafe_characters = ['<', '>', '\u{202e}', '\u{9b}'];

            let slack = body(AlertFormat::Slack);
            let text = text_at(&slack, "/blocks/0/text/text");
            assert!(text.len() <= 3000 && text.lines().count() == 2);
            assert!(!slack.to_string().contains(unsafe_characters));

            let page = body(AlertFormat::PagerDuty { routing_key: "k".into() });
            assert!((1..=1024).contains(&text_at(&page, "/payload/summary").len()));
            assert!(page.to_string().len() <= 512_000);

            let alerts = body(AlertFormat::Alertmanager);
            assert!(!alerts.to_string().contains(unsafe_characters));
            let copy: Value = text_at(&alerts, "/1/annotations/event").parse().unwrap();
            assert!(copy == event || count == 20_000 && copy["id"] == "1");
        }
    }
}
