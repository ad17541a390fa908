//! The request and the response of a sequential read, which travel as JSON.

use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

use crate::CopiedLog;

/// Wraps a request, so that `SearchAudit` can tell it from a [`Question`](crate::Question).
#[derive(Debug, Serialize, Deserialize)]
pub enum FeedQuery {
    /// Requests a [`FeedBatch`].
    Feed(FeedRequest),
}

/// A request for the next records of a log.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct FeedRequest {
    /// Reads the node's copy of this log instead of its own log.
    pub copy: Option<CopiedLog>,
    /// The position to continue from. A cursor of another log is ignored.
    pub after: Option<Cursor>,
    /// Without a cursor, reading starts at the first record from this Unix time on.
    pub since_s: u32,
}

/// The position after a line of a log. Followers store it, so a new field needs a default.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Cursor {
    /// See [`AuditLog::id`](crate::AuditLog::id).
    pub log_id: String,
    /// The Unix time of the last record that was read.
    pub time_s: u32,
    pub(super) file: String,
    pub(super) offset_bytes: u64,
    /// The length and the checksum of the line reveal a log that was rolled back.
    pub(super) line_bytes: u64,
    pub(super) line_crc32c: u32,
    /// The number of the next record reveals a missing file.
    pub(super) next_record: Option<u64>,
    /// How often the node has started with fewer records than it had written.
    pub(super) losses: usize,
}

/// Consecutive records of one log.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct FeedBatch {
    /// The log that was read.
    pub log_id: String,
    /// The records, in the order in which they were written.
    pub entries: Vec<FeedEntry>,
    /// Why records before or between the entries could not be read.
    pub gaps: BTreeSet<FeedGap>,
    /// The position for the next request; `None` until a line has been read.
    pub cursor: Option<Cursor>,
    /// Whether the batch ended because of its size limit.
    pub has_more: bool,
    /// The logs of other nodes of which this node has a copy.
    pub copies: Vec<CopiedLog>,
}

/// A record with the facts that the node adds to it.
#[derive(Debug, Serialize, Deserialize)]
pub struct FeedEntry {
    /// The CloudTrail record as JSON.
    pub record: String,
    /// The caller as `audit who` shows it: for a session, the ARN of its role.
    pub caller: String,
    /// The keys that the request used or was denied.
    pub keys: Vec<TaggedKey>,
    /// The position after this record.
    pub cursor: Cursor,
}

/// A key that a record refers to.
#[derive(Debug, Serialize, Deserialize)]
pub struct TaggedKey {
    /// The key ARN.
    pub arn: String,
    /// The tags at the time of reading.
    pub tags: BTreeMap<String, String>,
}

/// The reason why a follower may have missed records.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum FeedGap {
    /// The cursor's record is gone, so reading continued shortly before its time.
    CursorLost,
    /// A file, or the end of one, is missing.
    MissingRecords,
    /// Some lines are not valid records.
    DamagedRecords,
}
