//! The records by which a node says how much of a lost node's log it has.

use kms_types::NodeId;
use serde::{Deserialize, Serialize};

use super::deletion::DELETED;

/// The event of a recovered node that has imported a log from the backups.
pub const IMPORTED: &str = "ImportAuditLog";

/// The last record of another log that was imported, or that retention has deleted.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct LogEnd {
    /// The node that wrote the log.
    pub node: NodeId,
    /// The id of the log.
    pub log_id: String,
    /// The leaf hash of the record, in hex.
    pub last_record: String,
    /// Its `eventTime`, if the line is a record.
    pub last_event_time: Option<String>,
}

/// What a node has done with a lost log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum LostLogChange {
    /// It has the records up to this one.
    Imported(LogEnd),
    /// It has deleted the records up to this one.
    Deleted(LogEnd),
}

impl LogEnd {
    /// Describes a line, which has no line break.
    pub fn at(node: NodeId, log_id: String, line: &[u8]) -> Self {
        let record: serde_json::Value = serde_json::from_slice(line).unwrap_or_default();
        Self {
            node,
            log_id,
            last_record: hex::encode(kms_tlog::leaf(line)),
            last_event_time: record
                .get("eventTime")
                .and_then(|it| Some(it.as_str()?.to_owned())),
        }
    }
}

pub(crate) fn lost_log_change(line: &[u8]) -> Option<LostLogChange> {
    #[derive(Deserialize)]
    #[serde(rename_all = "camelCase")]
    struct ChangeRecord {
        event_name: String,
        request_parameters: LogEnd,
    }
    memchr::memmem::find(line, b"\"lastRecord\"")?;
    let record: ChangeRecord = serde_json::from_slice(line).ok()?;
    match record.event_name.as_str() {
        IMPORTED => Some(LostLogChange::Imported(record.request_parameters)),
        DELETED => Some(LostLogChange::Deleted(record.request_parameters)),
        _ => None,
    }
}
