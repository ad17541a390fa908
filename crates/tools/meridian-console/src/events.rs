//! Calls on record, as CloudTrail's LookupEvents tells them: who used a key, and who was refused.

use futures::future::join_all;
use kms_types::{Region, Timestamp};
use serde_json::{Value, json};
use std::{collections::BTreeSet, time::Duration};
use tokio::time::Instant;

use crate::caller::{Caller, Refusal, USER_AGENT};

/// The most that LookupEvents gives at once.
const PAGE: usize = 50;
/// How far back it is looked for what people ask about.
const MOST_PAGES: usize = 8;
const MOST_USERS: usize = 16;
/// Enough to see who does what.
const ENOUGH: usize = 20;
/// Each page waits for a silent node, so an incomplete search stops paging after this time.
const MAX_PARTIAL_SEARCH: Duration = Duration::from_secs(2);

/// One call.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Event {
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
    /// The encryption context, as condition keys.
    pub(crate) context: Vec<(String, String)>,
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
    let attribute = json!([{ "AttributeKey": "ResourceName", "AttributeValue": arn }]);
    find(caller, region, &attribute, |event| !event.is_look).await
}

/// The last calls that were denied. Each user is asked about as well: beside a busy application,
/// and beside the heartbeat of this page, the last few hundred calls are a matter of seconds.
pub(crate) async fn denied(caller: &Caller, region: &Region) -> Result<Search, Refusal> {
    let mut found = find(caller, region, &Value::Null, Event::is_denied).await?;
    // These further searches matter only if the first was cut off, which its result says.
    let names = caller.user_names(region).await.unwrap_or_default();
    let asked = names.iter().take(MOST_USERS).map(async |name| {
        let attribute = json!([{ "AttributeKey": "Username", "AttributeValue": name }]);
        find(caller, region, &attribute, Event::is_denied).await
    });
    let events = &mut found.events;
    for search in join_all(asked).await.into_iter().flatten() {
        events.extend(search.events);
        found.warnings.extend(search.warnings);
    }
    events.sort_by(|a, b| b.at_ms.cmp(&a.at_ms).then_with(|| a.who.cmp(&b.who)));
    events.dedup();
    events.truncate(ENOUGH);
    Ok(found)
}

async fn find(
    caller: &Caller,
    region: &Region,
    attributes: &Value,
    is_wanted: impl Fn(&Event) -> bool,
) -> Result<Search, Refusal> {
    let mut found = Vec::new();
    let mut has_more = false;
    let mut warnings = BTreeSet::new();
    let began = Instant::now();
    let mut body = json!({ "MaxResults": PAGE, "MeridianAllowPartial": "true" });
    if let (false, Some(body)) = (attributes.is_null(), body.as_object_mut()) {
        body.insert("LookupAttributes".into(), attributes.clone());
    }
    for _ in 0..MOST_PAGES {
        let answer = caller.lookup_events(region, body.clone()).await?;
        let events = answer.get("Events").and_then(Value::as_array);
        let events = events.into_iter().flatten().filter_map(read);
        found.extend(events.filter(|event| is_wanted(event)));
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

/// The record itself is text in the entry.
fn read(entry: &Value) -> Option<Event> {
    let record: Value = serde_json::from_str(entry.get("CloudTrailEvent")?.as_str()?).ok()?;
    let text = |path: &str| {
        let text = record.pointer(path).and_then(Value::as_str);
        text.map(str::to_owned)
    };
    let context = record
        .pointer("/requestParameters/encryptionContext")
        .and_then(Value::as_object);
    let pair = |(name, value): (&String, &Value)| {
        let value = value.as_str()?.to_owned();
        Some((format!("kms:EncryptionContext:{name}"), value))
    };
    let at = text("/eventTime").and_then(|time| Timestamp::parse_iso(&time));
    Some(Event {
        at_ms: at.map_or(0, Timestamp::as_millis),
        operation: text("/eventName")?,
        who: text("/userIdentity/arn")
            .or_else(|| text("/userIdentity/invokedBy"))
            .or_else(|| text("/userIdentity/accountId"))
            .unwrap_or_default(),
        region: text("/awsRegion").unwrap_or_default(),
        from: text("/sourceIPAddress").unwrap_or_default(),
        key: text("/resources/0/ARN").or_else(|| text("/requestParameters/keyId")),
        context: context.into_iter().flatten().filter_map(pair).collect(),
        refusal: text("/errorCode").map(|code| (code, text("/errorMessage").unwrap_or_default())),
        is_look: text("/userAgent").is_some_and(|agent| agent == USER_AGENT)
            && record.get("readOnly") == Some(&Value::Bool(true)),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_record_is_read() {
        let record = json!({
            "eventTime": "2026-02-03T10:00:00Z", "eventName": "Decrypt", "awsRegion": "eu-west-1",
            "userIdentity": { "arn": "arn:aws:iam::000000000000:user/ann" },
            "requestParameters": { "encryptionContext": { "Tenant": "blue" } },
            "resources": [{ "ARN": "arn:aws:kms:eu-west-1:000000000000:key/1" }],
            "errorCode": "AccessDenied", "errorMessage": "User: ann", "userAgent": "Boto3",
        });
        let event = read(&json!({ "CloudTrailEvent": record.to_string() })).unwrap();
        assert!(event.is_denied() && !event.is_look);
        assert_eq!(
            event.context,
            [("kms:EncryptionContext:Tenant".to_owned(), "blue".to_owned())]
        );
        assert_eq!(
            Timestamp::from_millis(event.at_ms).to_rfc3339(),
            "2026-02-03T10:00:00Z"
        );
    }
}
