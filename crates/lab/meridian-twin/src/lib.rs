//! The twin of an account at AWS: would its calls of KMS survive the loss of a Region?
//!
//! ```text
//!   AWS ── read ──────────► account ─┐              ┌─ judge ─► mend ─► report
//!                                    ├─ one file ───┤
//!   CloudTrail ── calls ──► traffic ─┘              └─ up ─► a local cluster
//! ```
//!
//! Deliberately absent: any call that changes or decrypts something at AWS (`aws/action.rs` has all
//! that are made), and any knowledge of where data lies. docs/adr/0053 has the reasons.

mod aws;
mod calls;
mod commands;
mod encoding;
mod error;
mod read;
mod report;
mod twin_file;
mod up;

pub use commands::{EXAMPLES, TwinCommand, lose::percentage, run};
pub use error::Error;
