//! CloudTrail-format records, durable before the answer leaves (G1), the append-only files that
//! hold them, and the search in these files.
//!
//! Does not decide what is recorded and for whom: `kms-node` builds one record per call.

mod active_file;
mod compressed;
mod copies;
mod error;
mod event;
mod full_file;
#[doc(hidden)]
pub mod fuzzing;
mod listing;
mod log;
mod members;
mod memory;
mod queue;
mod read_back;
mod record;
mod record_tree;
mod scrub;
mod search;
mod shared_event;
mod tree_file;
mod user_identity;
mod verify;
mod writer;

pub use active_file::ActiveTail;
pub use copies::{Copies, CopyError, Part};
pub use error::AuditError;
pub use event::{Event, ServiceEvent};
pub use full_file::{FullFile, MOST_FILE_BYTES, Retention, has_same_bytes};
pub use log::{AuditLog, AuditOptions, AuditStats};
pub use members::human_date;
pub use memory::{Memory, MemoryError};
pub use read_back::{DELETED, LogText, RememberedLog, find_record, logs_in};
pub use record::{Record, RecordBuilder, Source, TlsDetails};
pub use record_tree::Growth;
pub use scrub::Scrub;
pub use search::{
    Answer, CopiedLog, Coverage, Event as FoundEvent, Events, Filter, Gap, Holdings, Page,
    Position, Question, Search, Term, TermKind, Use, Uses, unanswered_logs,
};
pub use shared_event::as_delivered_to;
pub use user_identity::{SessionIssuer, UserIdentity};
pub use verify::{Problem, Verdict, verify};
