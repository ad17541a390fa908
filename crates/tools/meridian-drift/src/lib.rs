//! `meridian key diff` and `meridian key sync`: compare and align the settings that each Region of
//! a multi-Region key has for itself. Both use only the KMS API, with the caller's permissions.

mod access;
mod api;
mod comparison;
mod diff;
mod difference;
mod error;
mod failover;
mod grant_copy;
mod plan;
mod policy;
mod probes;
mod settings;
mod substitution;
mod sync;

pub use access::access_beyond;
pub use api::{ApiTarget, RegionEndpoints};
pub use comparison::KeyComparison;
pub use diff::{DIFF_EXAMPLES, DiffArgs, diff};
pub use error::Error;
pub use failover::{AccessGap, ReplicaComparer, ReplicaGap};
pub use plan::{PlanOptions, SyncPlan};
pub use settings::{KeySettings, SettingsByRegion};
pub use sync::{SYNC_EXAMPLES, SyncArgs, sync};
