//! Whole deployments in memory: real machines, real states, a network that the test controls.

#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    clippy::indexing_slicing,
    reason = "helpers of tests"
)]

mod delivery;
mod directory;
mod failure_cases;
mod hints;
mod identity;
mod identity_failover;
mod imports;
mod many_keys;
mod renewal;
mod rules;
mod spreading;
mod stranded;
mod takeovers;
mod unfinished;
mod unheld;
mod world;
