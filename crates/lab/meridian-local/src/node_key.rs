//! The name of a node within a deployment: its Region and its number.

use kms_types::{NodeId, Region};
use serde::{Deserialize, Serialize};
use std::fmt;

/// A node by Region and number, written `eu-west-1/2`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct NodeKey {
    /// The Region.
    pub region: Region,
    /// The number.
    pub id: NodeId,
}

impl NodeKey {
    /// Node `id` of `region`.
    pub fn new(region: &Region, id: NodeId) -> Self {
        Self {
            region: region.clone(),
            id,
        }
    }
}

impl fmt::Display for NodeKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.region, self.id)
    }
}
