//! The record that retention writes when it deletes files.

use serde::Deserialize;

/// The event of a node that deletes its oldest records, as it was told to.
pub const DELETED: &str = "DeleteAuditRecords";

/// A record of [`DELETED`].
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Deletion {
    event_name: String,
    request_parameters: DeletedRecords,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct DeletedRecords {
    deleted_until: u64,
}

pub(crate) fn deletion(line: &[u8]) -> Option<u64> {
    memchr::memmem::find(line, DELETED.as_bytes())?;
    let said: Deletion = serde_json::from_slice(line).ok()?;
    (said.event_name == DELETED).then_some(said.request_parameters.deleted_until)
}
