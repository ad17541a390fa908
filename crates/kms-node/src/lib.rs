//! One running node: it drives the pure core with a clock, randomness, keys, a log and a network.
//!
//! Deliberately absent: decisions about keys (kms-ops), about agreement between Regions
//! (kms-region), and wire formats.

mod access_keys;
mod admin;
mod audit_change;
mod audit_files;
mod audit_mirror;
mod audit_outbox;
mod audit_scrub;
pub mod backup;
mod bootstrap;
mod calls;
mod certificates;
pub mod clock;
pub mod config;
mod countersigned;
mod credentials;
mod data_dir;
mod decide;
pub mod disturbance;
mod domain_keys;
pub mod entropy;
mod events;
mod file_changes;
mod forwarded;
mod founding;
pub mod group;
mod heavy;
mod iam_audit;
mod invitation;
mod key_stores;
mod keyring;
mod metrics;
mod node;
mod opened;
mod peer_histories;
pub mod rates;
mod readiness;
pub mod region_driver;
mod regions;
pub mod restore;
mod root_keys;
pub mod root_tokens;
mod rounds;
#[cfg(feature = "seeded-bugs")]
pub mod seeded;
mod service;
mod service_events;
mod signing_keys;
#[cfg(feature = "simulation")]
pub mod simulation;
mod space;
#[cfg(feature = "simulation")]
pub mod thief;
mod timers;
mod tokens;
mod traces;
mod unidentified;
mod usage;
mod web_identity;
mod xks_proxy;

// The bugs that kms-sim looks for must not be in what serves: features of a workspace add up in
// one build.
const _: () = assert!(
    !kms_raft::SEEDED_BUGS || cfg!(feature = "simulation"),
    "build without the feature `seeded-bugs`: it is for kms-sim alone"
);

pub use config::{ConfigError, NodeConfig};
pub use keyring::RegionKeyRing;
pub use kms_raft::is_opening_state;
pub use node::{NodeError, run_node};
pub use signing_keys::SigningKeys;
