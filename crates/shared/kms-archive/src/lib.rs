//! Where backups are kept: a folder, or a bucket of S3 (docs/adr/0035-backups.md).
//!
//! ```text
//! us-east-1-20261223T170000Z-48211.backup                           a whole state, by Region time and log entry
//! us-east-1-20261223T170000Z-48211.20261223T170412Z-48377.changes   what came after it
//! ```
//!
//! What has a name here is whole. A file gets its name after it was read back. An object gets it
//! after S3 has verified its checksums, and is then read back.
//!
//! Deliberately absent: what is in a backup, when one is taken, and who may open it.

mod archive;
mod bucket;
mod error;
mod folder;
mod location;
mod name;
mod retention;

pub use archive::{Archive, Content, Kept, Stored};
pub use bucket::BucketOptions;
pub use error::{ArchiveError, BoxError};
pub use kms_client::AwsEnvironment;
pub use location::{Location, NotALocation};
pub use name::BackupName;
pub use retention::{Retention, outdated};
