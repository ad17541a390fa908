//! Calls on record, as CloudTrail's LookupEvents tells them.

use kms_types::{Region, Timestamp};
use serde_json::{Value, json};
use std::{collections::BTreeSet, time::Duration};
use tokio::time::Instant;

use crate::caller::{Caller, Refusal, USER_AGENT};

/// The most that LookupEvents gives at once.
const PAGE: usize = 50;
/// How far back it is looked for what people ask about.
const MOST_PAGES: usize = 8;
/// Enough to see who does what.
pub(crate) const ENOUGH: usize = 20;
/// Each page waits for a silent node, so an incomplete search stops paging after this time.
const MAX_PARTIAL_SEARCH: Duration = Duration::from_secs(2);

/// One call.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Event {
    pub(crate) id: String,
    pub(crate) request_id: Option<String>,
    pub(crate) at_ms: u64,
    /// For example `Decrypt`.
    pub(crate) operation: String,
    /// The caller's ARN, or the name of a service.
    pub(crate) who: String,
    pub(crate) region: String,
    /// Where it came from.
    pub(crate) from: String,
    /// The key's ARN.
    pub(crate) key: Option<String>,
    /// The members of the request, as JSON.
    pub(crate) parameters: String,
    /// Code and message of a refusal.
    pub(crate) refusal: Option<(String, String)>,
    /// This page looked.
    is_look: bool,
}

impl Event {
    /// A policy, or the want of one, refused it.
    pub(crate) fn is_denied(&self) -> bool {
        let refusal = self.refusal.as_ref();
        refusal.is_some_and(|(code, _)| code.starts_with("AccessDenied"))
    }
}

/// The result of a search for calls.
#[derive(Debug, Default)]
pub(crate) struct Search {
    pub(crate) events: Vec<Event>,
    /// Some records were not searched, so finding nothing does not mean that nothing happened.
    pub(crate) is_cut_off: bool,
    /// One sentence for each node whose records may be missing.
    pub(crate) warnings: BTreeSet<String>,
}

/// The last calls with this key, but for those by which this page looks at it.
pub(crate) async fn of_key(caller: &Caller, region: &Region, arn: &str) -> Result<Search, Refusal> {
    let mut found = Vec::new();
    let mut has_more = false;
    let mut warnings = BTreeSet::new();
    let began = Instant::now();
    let mut body = json!({
        "MaxResults": PAGE,
        "MeridianAllowPartial": "true",
        "LookupAttributes": [{ "AttributeKey": "ResourceName", "AttributeValue": arn }],
    });
    for _ in 0..MOST_PAGES {
        let answer = caller.lookup_events(region, body.clone()).await?;
        let events = answer.get("Events").and_then(Value::as_array);
        // The record itself is text in the entry.
        let record =
            |entry: &Value| serde_json::from_str(entry.get("CloudTrailEvent")?.as_str()?).ok();
        let events = events
            .into_iter()
            .flatten()
            .filter_map(|entry| read(&record(entry)?));
        found.extend(events.filter(|event| !event.is_look));
        let next = answer.get("NextToken").filter(|token| token.is_string());
        has_more = next.is_some();
        let listed = answer.get("MeridianWarnings").and_then(Value::as_array);
        warnings.extend(
            listed
                .into_iter()
                .flatten()
                .filter_map(|it| Some(it.as_str()?.to_owned())),
        );
        let has_time = warnings.is_empty() || began.elapsed() < MAX_PARTIAL_SEARCH;
        match (next, body.as_object_mut()) {
            (Some(next), Some(body)) if found.len() < ENOUGH && has_time => {
                body.insert("NextToken".into(), next.clone());
            }
            _ => break,
        }
    }
    found.truncate(ENOUGH);
    Ok(Search {
        events: found,
        is_cut_off: has_more || !warnings.is_empty(),
        warnings,
    })
}

pub(crate) fn read(record: &Value) -> Option<Event> {
    let text = |path: &str| {
        let text = record.pointer(path).and_then(Value::as_str);
        text.map(str::to_owned)
    };
    let at = text("/eventTime").and_then(|time| Timestamp::parse_iso(&time));
    Some(Event {
        id: text("/eventID")?,
        request_id: text("/requestID"),
        at_ms: at.map_or(0, Timestamp::as_millis),
        operation: text("/eventName")?,
        who: text("/userIdentity/arn")
            .or_else(|| text("/userIdentity/invokedBy"))
            .or_else(|| text("/userIdentity/accountId"))
            .unwrap_or_default(),
        region: text("/awsRegion").unwrap_or_default(),
        from: text("/sourceIPAddress").unwrap_or_default(),
        key: text("/resources/0/ARN").or_else(|| text("/requestParameters/keyId")),
        parameters: record
            .get("requestParameters")
            .map(Value::to_string)
            .unwrap_or_default(),
        refusal: text("/errorCode").map(|code| (code, text("/errorMessage").unwrap_or_default())),
        is_look: text("/userAgent").is_some_and(|agent| agent == USER_AGENT)
            && record.get("readOnly") == Some(&Value::Bool(true)),
    })
}
