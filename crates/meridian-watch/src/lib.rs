//! `meridian audit watch`: follows the audit log of every node, and delivers the records that
//! match EventBridge event patterns. It is a client of the admin API, so nodes call nobody.

mod checkpoint;
mod command;
mod envelope;
mod error;
mod json_path;
mod pattern;
mod reader;
mod rules;
mod sink;
mod threshold;
mod topology;
mod watcher;

pub use command::{EXAMPLES, WatchArgs, run};
pub use error::Error;
pub use topology::Discovery;
