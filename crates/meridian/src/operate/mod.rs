//! Operators' commands against a Region: `meridian region`, `key`, `rotation`, `node`,
//! `root-key`, `domain-key`, `authz` and `audit`.
//! Passes them on; the nodes decide.

pub mod audit;
pub mod authz;
pub mod console;
pub(crate) mod forecast;
mod grouping;
mod journal_file;
pub mod key;
pub mod key_error;
pub mod key_list;
pub mod key_stop;
pub mod key_target;
pub mod node;
pub(crate) mod patience;
mod progress_marker;
pub mod query_error;
pub mod region;
pub mod rescue;
pub mod root_key;
pub mod rotation;
pub mod safe_to_delete;
pub(crate) mod secrets;
pub mod target;
