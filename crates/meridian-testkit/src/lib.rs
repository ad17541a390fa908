//! Multi-Region Meridian clusters inside tests: real processes on free ports, ready AWS clients,
//! failures by name, everything gone when the [`Cluster`] is dropped. The README has an example to
//! paste.
//!
//! What it deliberately does not do: sleep for a while and hope. Every method returns when what it
//! names has happened, and [`wait_until`] waits for anything else. It knows nothing of Meridian's
//! insides either: it drives the `meridian` program with the commands that people type, so what
//! passes here passes by hand.

mod binary;
mod builder;
mod call_fault;
mod client;
mod cluster;
mod command;
mod error;
mod fault;
mod faults;
mod keys;
mod regions;
mod roles;
mod source_tree;
mod status;
mod supervisor;
mod verdict;
mod wait;

pub use aws_sdk_kms;
pub use builder::Builder;
pub use call_fault::CallFault;
pub use cluster::Cluster;
pub use error::Error;
pub use fault::{Fault, InjectedFault};
pub use status::{NodeStatus, RegionStatus, Status};
pub use verdict::SeenCall;
pub use wait::wait_until;
