//! Recovers Regions from backups, surviving disks and running peers (docs/adr/0035-backups.md).
//!
//! ```text
//!   survey ──► plan ──► (confirmation) ──► write ──► (nodes start) ──► verify
//! ```
//!
//! The survey reads every source. The planner does no I/O, and `write` carries out its result.

mod ancestry;
pub mod audit_import;
pub mod aws;
pub mod backup;
mod candidate;
mod carry;
mod choose;
mod client_check;
mod compare;
mod digests;
pub mod directories;
pub mod disk;
mod error;
mod findings;
pub mod journal;
pub mod kit;
pub mod merge;
pub mod new_node;
mod node_files;
pub mod plan;
pub mod profile;
mod rebuild;
pub mod recovered;
pub mod rehearsal;
pub mod request;
pub mod restore;
pub mod restrictions;
mod revocations;
pub mod seal;
pub mod select;
pub mod survey;
#[cfg(test)]
mod tests;
pub mod toml_file;
pub mod verify;
pub mod write;

pub use error::RecoveryError;
