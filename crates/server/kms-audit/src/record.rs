//! One CloudTrail record of KMS [KMS:logging-using-cloudtrail]: CloudTrail's names in CloudTrail's
//! order. Holds no secret: request and response members are reduced to what AWS shows of them.
//! Borrows from its call what the call has, and is written before that ends.

mod builder;
pub(crate) mod deletion;
pub(crate) mod event;
pub(crate) mod import;
pub(crate) mod members;
pub(crate) mod shared_event;
#[cfg(test)]
mod tests;
pub(crate) mod user_identity;

use kms_types::{AccountId, AliasArn, KeyArn, MaterialId, Region, RequestId, Timestamp};
use serde::{Serialize, Serializer};
use serde_json::{Map, Value, json};
use smallvec::SmallVec;
use std::net::IpAddr;

use crate::{AuditError, UserIdentity};
pub use builder::RecordBuilder;

/// A record, ready to be written.
#[derive(Debug, Clone, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Record<'a> {
    event_version: &'static str,
    user_identity: UserIdentity<'a>,
    #[serde(serialize_with = "in_seconds")]
    event_time: Timestamp,
    event_source: &'static str,
    event_name: &'static str,
    aws_region: Region,
    #[serde(rename = "sourceIPAddress")]
    source_ip_address: Source<'a>,
    user_agent: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    error_code: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    error_message: Option<String>,
    request_parameters: Value,
    response_elements: Value,
    #[serde(skip_serializing_if = "Additional::is_empty")]
    additional_event_data: Additional,
    #[serde(rename = "requestID", skip_serializing_if = "Option::is_none")]
    request_id: Option<RequestId>,
    #[serde(rename = "eventID")]
    event_id: RequestId,
    read_only: bool,
    #[serde(skip_serializing_if = "SmallVec::is_empty", serialize_with = "listed")]
    resources: SmallVec<Resource, 1>,
    event_type: &'static str,
    management_event: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    recipient_account_id: Option<AccountId>,
    #[serde(rename = "sharedEventID", skip_serializing_if = "Option::is_none")]
    shared_event_id: Option<RequestId>,
    event_category: &'static str,
    #[serde(skip_serializing_if = "Option::is_none")]
    service_event_details: Option<Value>,
    #[serde(skip_serializing_if = "Option::is_none")]
    tls_details: Option<TlsDetails<'a>>,
}

/// Where a call came from.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(untagged)]
pub enum Source<'a> {
    /// A client.
    Address(IpAddr),
    /// A service, by its name.
    Service(&'a str),
}

/// `additionalEventData`.
#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
struct Additional {
    #[serde(skip_serializing_if = "Option::is_none")]
    key_material_id: Option<MaterialId>,
    /// What few calls have.
    #[serde(flatten)]
    other: Map<String, Value>,
}

impl Additional {
    fn is_empty(&self) -> bool {
        self.key_material_id.is_none() && self.other.is_empty()
    }
}

fn in_seconds<S: Serializer>(time: &Timestamp, to: S) -> Result<S::Ok, S::Error> {
    to.serialize_str(&time.to_rfc3339())
}

fn listed<S: Serializer>(resources: &[Resource], to: S) -> Result<S::Ok, S::Error> {
    resources.serialize(to)
}

/// A key or alias that the event touches; CloudTrail types both as a key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
struct Resource {
    #[serde(rename = "accountId")]
    account_id: AccountId,
    #[serde(rename = "type")]
    kind: &'static str,
    #[serde(rename = "ARN")]
    arn: Arn,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(untagged)]
enum Arn {
    Key(KeyArn),
    Alias(AliasArn),
}

/// What the transport negotiated.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct TlsDetails<'a> {
    /// For example `TLSv1.3`.
    pub tls_version: &'a str,
    /// For example `TLS_AES_128_GCM_SHA256`.
    pub cipher_suite: &'a str,
    /// For example `X25519MLKEM768`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key_exchange: Option<&'a str>,
    /// The request's `Host`.
    pub client_provided_host_header: &'a str,
}

impl Record<'_> {
    /// The record as JSON, for [`AuditLog::append_json`](crate::AuditLog::append_json).
    pub fn to_json(&self) -> Result<String, AuditError> {
        serde_json::to_string(self).map_err(|source| AuditError::Encode {
            source: source.into(),
        })
    }

    /// When the event happened.
    pub(crate) fn time(&self) -> Timestamp {
        self.event_time
    }
}

/// CloudTrail's own bound of free text such as the user agent, in characters.
const MOST_TEXT_CHARS: usize = 1024;

/// Free text from outside, cut to CloudTrail's bound.
pub(crate) fn clip(text: &str) -> &str {
    if text.len() <= MOST_TEXT_CHARS {
        return text;
    }
    let end = text.char_indices().nth(MOST_TEXT_CHARS);
    end.map_or(text, |(at, _)| text.split_at(at).0)
}

/// CloudTrail's own bound of the members of a request or an answer, in bytes.
const MOST_MEMBERS_BYTES: usize = 100 * 1024;

/// Members from outside. Beyond CloudTrail's bound they are left out as a whole, with their size: a
/// part of them could pass for all.
pub(crate) fn bounded(members: Value) -> Value {
    match size(&members) {
        bytes if bytes > MOST_MEMBERS_BYTES => json!({"omitted": true, "originalSize": bytes}),
        _ => members,
    }
}

/// About how long a value is as text.
fn size(value: &Value) -> usize {
    match value {
        Value::Null | Value::Bool(_) | Value::Number(_) => 4,
        Value::String(text) => text.len() + 2,
        Value::Array(items) => items.iter().map(|item| size(item) + 1).sum(),
        Value::Object(members) => {
            let member = |(name, value): (&String, &Value)| name.len() + 4 + size(value);
            members.iter().map(member).sum()
        }
    }
}
