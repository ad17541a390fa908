//! The node's data directory, disk space and changing files.

pub mod data_dir;
pub(crate) mod file_changes;
pub(crate) mod hazards;
pub(crate) mod set_aside;
pub(crate) mod space;
pub(crate) mod state_watch;
