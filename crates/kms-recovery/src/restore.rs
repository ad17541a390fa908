//! Restores one node from its configuration, without a recovery kit.

pub mod config_file;
pub mod surroundings;
