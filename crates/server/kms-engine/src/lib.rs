//! Runs one node's part of a Region: its Raft group, the protocol between Regions, timers, and the
//! path of a request from a linearizable view to its response.
//!
//! This is exactly the code that `kms-sim` runs. It opens no socket or file itself: `kms-node` and
//! the simulation supply storage, network and clock.

pub mod bootstrap;
mod change_queue;
pub mod clock;
mod config;
pub mod decide;
pub mod disturbance;
pub mod entropy;
pub mod group;
pub mod heavy;
pub mod keyring;
mod private_key_cache;
pub mod region_driver;
pub mod request_trace;
pub mod rounds;
#[cfg(feature = "seeded-bugs")]
pub mod seeded;
pub mod signing_keys;
#[cfg(feature = "simulation")]
pub mod simulation;
pub mod stop_orders;
pub mod timers;
pub mod usage;

// The bugs that kms-sim looks for must not be in what serves: features of a workspace add up in
// one build.
const _: () = assert!(
    !kms_raft::SEEDED_BUGS || cfg!(feature = "simulation"),
    "build without the feature `seeded-bugs`: it is for kms-sim alone"
);

pub use config::EngineConfig;
