//! The backup of a Region as a file (docs/adr/0035-backups.md).
//!
//! ```text
//! "MERIDBAK" ‖ length (u32) ‖ header ‖ chunks of 64 KiB, each sealed, the last one shorter
//! "MERIDINC" ‖ length (u32) ‖ header and base ‖ the same
//! ```
//!
//! The first is a whole state. The second has what has changed since another backup, its base, and
//! is of use with that one alone (docs/adr/0035-backups.md).
//!
//! The header is readable by everybody, and proven once the content opens: it goes into the key
//! that seals the content. What the content is, kms-raft decides (`snapshot_format.rs`,
//! `applied_changes.rs`). A file of
//! any length is written and read in the memory of two chunks.
//!
//! Deliberately absent: files and clocks. Who may take a backup, and what becomes of one, is in
//! kms-node.

mod content;
mod error;
mod header;
mod provenance;

pub use content::{BackupReader, BackupWriter, SealedBackup};
pub use error::BackupError;
pub use header::{About, BackupId, Base, Header, SealedKey};
pub use provenance::{Lineage, Provenance, Trigger};
