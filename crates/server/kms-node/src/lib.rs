//! One running node: the services around `kms-engine`.
//!
//! `node` opens the data directory and starts the tasks of the other modules. Decisions about keys
//! are in `kms-ops`, agreement between Regions in `kms-region`, and wire formats in `kms-http` and
//! `kms-transport`.

mod admin;
mod api;
mod audit;
pub mod backup;
pub mod config;
pub mod host;
pub mod keys;
mod node;
pub mod rates;
mod region;
mod telemetry;

pub use config::{ConfigError, NodeConfig, invitation::Hex};
pub use kms_raft::is_opening_state;
pub use node::{NodeError, run_node};
