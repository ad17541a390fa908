//! Checks whether a program could repeat the use of a key in another Region of a local cluster.
//! Drills and `meridian test` share it.
//!
//! A real request decides whether it could. `kms-failover` only explains a refusal.

mod checker;
mod request;

pub use checker::ReplicaChecker;
pub use request::{Decryption, RegionAccess};
