//! Calls that concern more than one account: the caller's, and that of a key's owner.
//!
//! CloudTrail delivers one event to each account. The events have the same `sharedEventID`, and
//! each has its own `eventID` and `recipientAccountId`. The audit log stores only the caller's
//! event, so that a call is written and counted once; the owner's event is derived from it.

use kms_types::RequestId;
use serde_json::{Value, json};
use sha2::{Digest, Sha256};

/// The `sharedEventID` of the record with this `eventID`.
pub(crate) fn shared_event_id(event_id: RequestId) -> RequestId {
    derive_id(&[b"meridian/v1/shared-event", event_id.bytes()])
}

/// The `eventID` of the event that is delivered to the owner of a resource.
pub(crate) fn owner_event_id(shared_event_id: &str, owner: &str) -> RequestId {
    derive_id(&[
        b"meridian/v1/owner-event",
        shared_event_id.as_bytes(),
        owner.as_bytes(),
    ])
}

/// Returns the owner's event of a stored record, or `None` if `account` gets the record as it is
/// stored.
///
/// The owner learns the caller's account and principal id, but neither its name nor its access key.
pub fn as_delivered_to(record: &Value, account: &str) -> Option<Value> {
    let shared_id = record.get("sharedEventID")?.as_str()?;
    let caller_account = record.get("recipientAccountId").and_then(Value::as_str);
    if caller_account == Some(account) {
        return None;
    }
    let mut event = record.as_object()?.clone();
    event.insert("eventID".into(), json!(owner_event_id(shared_id, account)));
    event.insert("recipientAccountId".into(), account.into());
    if caller_account.is_some()
        && let Some(Value::Object(identity)) = event.get_mut("userIdentity")
    {
        identity.retain(|name, _| ["principalId", "accountId", "invokedBy"].contains(&&**name));
        identity.insert("type".into(), "AWSAccount".into());
    }
    Some(event.into())
}

fn derive_id(parts: &[&[u8]]) -> RequestId {
    let hash = Sha256::digest(parts.concat());
    RequestId::from_random(hash.first_chunk().copied().unwrap_or_default())
}
