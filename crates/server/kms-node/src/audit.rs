//! Writes, copies, countersigns and queries the audit log.

mod archive;
pub(crate) mod backups;
pub(crate) mod change;
pub(crate) mod completion;
pub(crate) mod copies;
pub(crate) mod countersigned;
pub(crate) mod feed;
pub(crate) mod files;
pub(crate) mod forwarded;
pub(crate) mod iam;
pub(crate) mod mirror;
pub(crate) mod outbox;
pub(crate) mod scrub;
pub(crate) mod search;
pub(crate) mod service_events;
