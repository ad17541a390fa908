//! The node's data directory, founding ticket, disk space and changing files.

pub(crate) mod data_dir;
pub(crate) mod file_changes;
pub(crate) mod founding_ticket;
pub(crate) mod space;
