//! The removals of each node's key, and the operator's order that lets it sign backups again
//! (docs/adr/0035-backups.md).

use kms_crypto::KeyPin;
use kms_types::{Incarnation, Timestamp};
use serde::{Deserialize, Serialize};

use super::{State, table::Table};
use crate::{LeadershipId, Level, SignedOrder};

/// By the node's key, in hex.
pub(super) type Readmissions = Table<b'z', String, NodeKeyRecord>;

/// An operator's statement that a key belongs to a member, despite the removals that it lists.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeReadmission {
    /// The key of the node's certificate.
    pub key: KeyPin,
    /// The incarnation of the Region that the node has joined.
    pub incarnation: Incarnation,
    /// Oldest first. Those below [`Level::READMISSIONS`] are not recorded, and precede all others.
    removals: Vec<NodeRemoval>,
}

/// Identifies a removal. A counter would repeat in a history that was restored from before it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct NodeRemoval {
    leadership: Option<LeadershipId>,
    at: Timestamp,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct NodeKeyRecord {
    removals: Vec<NodeRemoval>,
    newest_order: Option<SignedOrder>,
}

impl State {
    /// Returns the statement that covers every removal of a key so far.
    pub fn readmission_to_sign(&self, key: KeyPin) -> Option<NodeReadmission> {
        Some(NodeReadmission {
            key,
            incarnation: self.incarnation()?,
            removals: self.node_key_record(&key).removals,
        })
    }

    /// Returns the newest order that readmitted a key. The key may have been removed again since.
    pub fn readmission_order(&self, key: &KeyPin) -> Option<SignedOrder> {
        self.node_key_record(key).newest_order
    }

    /// Returns `true` if a readmission came after every removal of its key that this state knows.
    pub fn accepts_readmission(&self, readmission: &NodeReadmission) -> bool {
        let known = self.node_key_record(&readmission.key).removals;
        // A recovery may have started from a backup between the removal and the readmission.
        readmission.removals.starts_with(&known) && !self.supersedes(readmission.incarnation)
    }

    pub(super) fn record_removal(&mut self, key: &KeyPin) {
        let removal = NodeRemoval {
            leadership: self.leadership(),
            at: self.region_time(),
        };
        self.change_node_key_record(key, |record| record.removals.push(removal));
    }

    pub(crate) fn record_readmission(&mut self, key: &KeyPin, order: &SignedOrder) {
        self.change_node_key_record(key, |record| record.newest_order = Some(order.clone()));
    }

    fn node_key_record(&self, key: &KeyPin) -> NodeKeyRecord {
        let row = self.tables.readmissions.get(&key.to_string());
        row.cloned().unwrap_or_default()
    }

    fn change_node_key_record(&mut self, key: &KeyPin, change: impl FnOnce(&mut NodeKeyRecord)) {
        if self.level() >= Level::READMISSIONS {
            let mut record = self.node_key_record(key);
            change(&mut record);
            self.tables.readmissions.put(key.to_string(), record);
        }
    }
}
