//! The part of a node's configuration that the engine uses.

use kms_raft::Peer;
use kms_state::{Directory, RegionClock};
use kms_transport::Release;
use kms_types::{DeploymentId, Incarnation, NodeId, Region};
use std::collections::BTreeMap;

/// Identifies a node and describes the Region that it founds or joins.
#[derive(Debug, Clone)]
pub struct EngineConfig {
    /// The deployment that the Region belongs to.
    pub deployment: DeploymentId,
    /// The node's Region.
    pub region: Region,
    /// The node's number in its Region.
    pub node: NodeId,
    /// The Region's incarnation.
    pub incarnation: Incarnation,
    /// Whether the node founds the Region without an operator's command.
    pub bootstrap: bool,
    /// The first members of the Raft group.
    pub members: BTreeMap<NodeId, Peer>,
    /// The voting Regions that the deployment starts with.
    pub directory: Directory,
    /// The Region that creates the identity key.
    pub identity_home: Option<Region>,
    /// `false` for a witness, which holds no key material.
    pub has_root_key: bool,
    /// The release that the node reports to others.
    pub release: Release,
    /// The clock that Region time follows.
    pub clock: RegionClock,
}

impl EngineConfig {
    /// Returns `true` for the node that founds the Region: one with `bootstrap`, or else the member
    /// with the lowest number.
    pub fn may_found(&self) -> bool {
        self.bootstrap || self.members.keys().all(|member| *member >= self.node)
    }
}
