//! `meridian audit watch`: follows the audit log of every node, and delivers the records that
//! match EventBridge event patterns. It is a client of the admin API, so nodes call nobody.

mod checkpoint;
mod command;
mod dead_letters;
mod envelope;
mod error;
mod format;
mod json_path;
mod lint;
mod pattern;
mod reader;
mod rules;
mod sink;
mod threshold;
mod topology;
mod watcher;
mod webhook;

pub use command::{EXAMPLES, WatchArgs, run};
pub use error::Error;
pub use topology::Discovery;
