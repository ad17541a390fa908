//! An election that one step causes and a later one waits for.

use kms_types::NodeId;
use std::time::Instant;
use tokio::task::JoinSet;

/// The next leader of a Region, and since when it leads.
#[derive(Debug)]
pub struct Succession(pub(crate) JoinSet<(NodeId, Instant)>);

impl Succession {
    /// Ends when there is one.
    pub async fn leader(&mut self) -> Option<(NodeId, Instant)> {
        self.0.join_next().await?.ok()
    }
}
