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

    /// Forgets the files of all other nodes. One that joins under an old number, as after a
    /// restore, may have a file of any age, which must not pass for an edit.
    pub fn keep_node_secrets_of(&mut self, staying: &BTreeSet<NodeId>) {
        let known: BTreeSet<_> = self.tables.node_secrets.keys().copied().collect();
        for node in known.difference(staying) {
            self.tables.node_secrets.remove(node);
        }
    }

    pub(crate) fn record_node_secrets(&mut self, node: NodeId, digests: &BTreeSet<[u8; 32]>) {
        if self.level() >= Level::RETIRED_SECRETS {
            self.tables.node_secrets.put(node, digests.clone());
        }
    }
}
