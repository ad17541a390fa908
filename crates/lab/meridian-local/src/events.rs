//! What the supervisor waits for: the end of processes, delayed restarts, requests.

use std::{io, process::ExitStatus};
use tokio::sync::oneshot;

use crate::{
    node_key::NodeKey,
    protocol::{Reply, Request},
};

/// What the supervisor's task waits for.
pub enum Event {
    /// A node's process ended.
    Exited {
        /// The node.
        node: NodeKey,
        /// Which of its processes.
        generation: u64,
        /// How.
        status: io::Result<ExitStatus>,
    },
    /// A node has stopped as it was told to, and its process waits to start it again.
    Closed {
        /// The node.
        node: NodeKey,
        /// Which of its processes.
        generation: u64,
    },
    /// A delayed restart falls due.
    Restart {
        /// The node.
        node: NodeKey,
        /// The process that had ended.
        generation: u64,
    },
    /// A client asks.
    Request(Request, oneshot::Sender<Reply>),
}
