//! Compares the replicas of a multi-Region key, for `key diff`, `key sync` and `status --if-lost`
//! (docs/reference/replicas.md).

pub mod access;
pub mod comparison;
pub mod difference;
pub mod gaps;
pub mod grant_copy;
pub mod policy;
mod probes;
pub mod settings;
pub(crate) mod substitution;
