//! The `meridian` program as a library: command line, server, and operators' commands.
//!
//! Local clusters, drills and benchmarks are crates beside this one; nothing about keys is decided
//! here.

mod aws;
pub mod backup;
pub mod cert;
pub mod cli;
pub mod data_dir;
mod directories;
mod disturbances;
pub mod failure;
pub mod hsm;
pub mod init;
mod kit;
pub mod logging;
mod migrate;
pub mod opener;
pub mod operate;
mod profile;
mod recover;
pub mod recovery_error;
pub mod restore;
mod second_start;
pub mod server;
mod toml_file;
mod version;
