//! This node's standing in its Region and among the others: founding, the checks at startup,
//! readiness, and the directory of Regions.

mod catch_up;
mod clone_watch;
pub(crate) mod denials;
pub(crate) mod directory_watch;
pub(crate) mod failover_risks;
pub(crate) mod founding;
pub(crate) mod metrics;
pub(crate) mod peer_histories;
pub(crate) mod readiness;
pub(crate) mod rollback_check;
mod shared_digests;
pub(crate) mod startup_records;
