//! The `meridian` program as a library: command line, server, and operators' commands.
//!
//! Local clusters, drills and benchmarks are crates beside this one; nothing about keys is decided
//! here.

pub mod backup;
pub mod cert;
pub mod cli;
pub mod data_dir;
mod disturbances;
pub mod failure;
mod failure_result;
pub mod hsm;
pub mod init;
mod kit;
pub mod logging;
mod migrate;
pub mod opener;
pub mod operate;
mod recover;
mod reopen;
pub mod restore;
mod second_start;
pub mod server;
mod version;
