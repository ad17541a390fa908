//! What every Meridian program needs from the operating system.
//!
//! This crate has no Cargo features: most crates depend on it, and each would be compiled once for
//! every set of features.

pub mod build_info;
pub mod error;
pub mod file;
pub mod net;
pub mod platform;
pub mod say;
pub mod signal;
pub mod slots;
pub mod span;
pub mod staleness;
pub mod stdin;
pub mod system;
pub mod table;
pub mod verdict;
pub mod write_monitor;
