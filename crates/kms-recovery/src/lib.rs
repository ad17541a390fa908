//! Recovers Regions from backups, surviving disks and running peers (docs/adr/0035-backups.md).
//!
//! ```text
//!   survey ──► plan ──► (confirmation) ──► write ──► (nodes start) ──► verify
//! ```
//!
//! The survey reads every source. The planner does no I/O, and `write` carries out its result.

pub mod aws;
mod choose;
pub mod directories;
pub mod disk;
mod error;
mod findings;
pub mod journal;
pub mod kit;
pub mod merge;
pub mod plan;
pub mod profile;
mod rebuild;
pub mod rehearsal;
pub mod request;
pub mod restore;
pub mod select;
pub mod survey;
pub mod toml_file;
pub mod verify;
pub mod write;

pub use error::RecoveryError;
