//! The secrets that each node's file had at its last start, by which an edit is told from an old
//! file (docs/adr/0013-identity-records.md).

use kms_types::NodeId;
use std::collections::BTreeSet;

use super::{State, table::Table};
use crate::Level;

pub(super) type NodeSecrets = Table<b'n', NodeId, BTreeSet<[u8; 32]>>;

impl State {
    /// Returns the digests of a node's configured secrets, or `None` if it has never reported them.
    pub fn node_secrets(&self, node: NodeId) -> Option<&BTreeSet<[u8; 32]>> {
        self.tables.node_secrets.get(&node)
    }

    pub(crate) fn record_node_secrets(&mut self, node: NodeId, digests: &BTreeSet<[u8; 32]>) {
        if self.level() >= Level::RETIRED_SECRETS {
            self.tables.node_secrets.put(node, digests.clone());
        }
    }
}
