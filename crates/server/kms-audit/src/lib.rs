//! CloudTrail-format records, durable before the answer leaves (G1), the append-only files that
//! hold them, and the search in these files.
//!
//! Does not decide what is recorded and for whom: `kms-node` builds one record per call.
//!
//! Each module uses only those before it: `record`, `store`, `search`, `log`, `witness`, `feed`.

mod error;
mod escape;
mod feed;
#[doc(hidden)]
pub mod fuzzing;
mod log;
mod record;
mod search;
mod store;
mod witness;

pub use error::AuditError;
pub use escape::escape_json;
pub use feed::{
    Cursor, FeedBatch, FeedEntry, FeedGap, FeedQuery, FeedRequest, TagLookup, TaggedKey,
};
pub use log::active_file::ActiveTail;
pub use log::{AuditLog, AuditOptions, AuditStats};
pub use record::deletion::DELETED;
pub use record::event::{Event, ServiceEvent};
pub use record::import::{IMPORTED, LogEnd, LostLogChange};
pub use record::members::human_date;
pub use record::shared_event::as_delivered_to;
pub use record::user_identity::{SessionIssuer, UserIdentity};
pub use record::{Record, RecordBuilder, Source, TlsDetails};
pub use search::{
    Answer, CopiedLog, Coverage, Event as FoundEvent, Events, Filter, Holdings, Page, Position,
    Question, Requests, Search, Term, TermKind, Use, Uses, unanswered_logs,
};
pub use store::compare::Comparison;
pub use store::full_file::{FullFile, Lines, MOST_FILE_BYTES};
pub use store::gap::Gap;
pub use store::record_tree::Growth;
pub use store::scrub::Scrub;
pub use store::slice::{checksum_slice, compress_slice, decompress_slice};
pub use store::verify::{Problem, Verdict};
pub use witness::copies::{Copies, CopyError, Part};
pub use witness::memory::{Memory, MemoryError};
pub use witness::read_back::{LogText, RememberedLog, find_record, logs_in};

pub use log::retention::Retention;
