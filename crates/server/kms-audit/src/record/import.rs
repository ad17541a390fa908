//! The record that a recovered node writes when it has imported the log of a lost one.

use kms_types::NodeId;
use serde::{Deserialize, Serialize};

/// The name of the event.
pub const IMPORTED: &str = "ImportAuditLog";

/// The parameters of an [`IMPORTED`] record.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ImportedLog {
    /// The node that wrote the log.
    pub node: NodeId,
    /// The id of the log.
    pub log_id: String,
    /// The leaf hash of the newest record that reached the backups, in hex.
    pub last_record: String,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct ImportRecord {
    event_name: String,
    request_parameters: ImportedLog,
}

pub(crate) fn imported_log(line: &[u8]) -> Option<ImportedLog> {
    memchr::memmem::find(line, IMPORTED.as_bytes())?;
    let record: ImportRecord = serde_json::from_slice(line).ok()?;
    (record.event_name == IMPORTED).then_some(record.request_parameters)
}
