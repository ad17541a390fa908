//! Answers one question for every tool: which requests fail without a Region, why, and what fixes
//! that. It does no I/O, and evaluates policies with the engine that a node uses.
//!
//! ```text
//!   audit records ─► record, grouping ─► traffic ─┐
//!                                                 ├─► judge ─► a cause ─► mend
//!   AWS, or a deployment's nodes ─────► account ──┘
//! ```
//!
//! The twin uses the judge directly, `status --if-lost` through [`callers`], and drills and
//! `meridian test` through [`explain`] and [`outage`].

pub mod account;
pub mod callers;
pub mod deployment;
pub mod document;
mod explain;
pub mod grouping;
pub mod json;
pub mod judge;
pub mod mend;
pub mod outage;
pub mod record;
pub mod replicas;
pub mod risk;
pub mod service_name;
pub mod tested;
pub mod traffic;
pub mod words;

pub use explain::{RefusedRequest, explain};
pub use judge::cause::Cause;

#[cfg(test)]
mod tests;
