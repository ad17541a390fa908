//! Carries audit queries and copies of audit files to the other nodes of the Region. Their content
//! is opaque here.

use bytes::Bytes;
use kms_raft::NodeIncarnation;
use kms_transport::KeepAuditRequest;
use kms_types::NodeId;
use std::{collections::BTreeMap, io, time::Duration};

use super::{AuditRecords, Group, leader::Leader};

impl Group {
    /// Returns this node's audit log.
    pub fn audit_records(&self) -> &dyn AuditRecords {
        &*self.core.records
    }

    /// Sends an encoded query to the audit log of `node`, which may be this node.
    pub async fn search_audit(
        &self,
        node: NodeId,
        query: Bytes,
        limit: Duration,
    ) -> Result<Bytes, String> {
        // Not about leading: it tells this node from one that has to be called.
        match self.core.find_leader(Some(node)) {
            None => Err("it is no longer a member".to_owned()),
            Some(Leader::Here) => self.core.records.search(query).await,
            Some(Leader::There(id, peer)) => {
                let response = self.core.client.search_audit(id, &peer, query, limit);
                response.await.map_err(|error| error.to_string())
            }
        }
    }

    /// Sends a piece of an audit file to `node`. Returns how many bytes of the file it then has.
    pub async fn send_audit_copy(
        &self,
        node: NodeId,
        piece: KeepAuditRequest,
        limit: Duration,
    ) -> io::Result<u64> {
        let peer = self.core.peer(node).ok_or(io::ErrorKind::NotFound)?;
        let response = self.core.client.keep_audit(node, &peer, piece, limit);
        response.await.map_err(io::Error::other)
    }

    /// The nodes of this Region, in the order of their numbers.
    pub fn member_ids(&self) -> Vec<NodeId> {
        self.core.members().into_keys().collect()
    }

    /// The same, each with its present life: a node that was replaced has another.
    pub fn member_incarnations(&self) -> BTreeMap<NodeId, NodeIncarnation> {
        let members = self.core.members().into_iter();
        members
            .map(|(node, peer)| (node, peer.incarnation))
            .collect()
    }
}
