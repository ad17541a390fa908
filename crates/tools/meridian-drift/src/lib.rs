//! `meridian key diff` and `meridian key sync`: compare and align the settings that each Region of
//! a multi-Region key has for itself. Both use only the KMS API, with the caller's permissions.

mod api;
mod comparison;
mod diff;
mod error;
mod plan;
mod settings;
mod sync;

pub use api::{ApiTarget, RegionEndpoints};
pub use diff::{DIFF_EXAMPLES, DiffArgs, diff};
pub use error::Error;
pub use plan::{PlanOptions, SyncPlan};
pub use sync::{SYNC_EXAMPLES, SyncArgs, sync};
