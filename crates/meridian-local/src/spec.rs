//! What a new cluster is to be. Flags and drill definitions are turned into it; `generate` makes
//! it.

use kms_types::{NodeId, Region};

use crate::{emulator_flags::EmulatorArgs, error::SpecError};

/// One machine should not be asked for more.
const MOST_REGIONS: usize = 16;
/// See [`MOST_REGIONS`].
pub(crate) const MOST_NODES: NodeId = 9;

const REGIONS: [&str; 3] = ["us-east-1", "eu-west-1", "ap-southeast-2"];
/// Nodes of a data Region, unless somebody says otherwise: one may fail.
pub const NODES: NodeId = 3;

/// What a new cluster is to be.
#[derive(Debug, Clone)]
pub struct ClusterSpec {
    /// The data Regions.
    pub regions: Vec<Region>,
    /// A witness Region of one node.
    pub witness: Option<Region>,
    /// Nodes of each data Region in turn, or one number for all.
    pub nodes: Vec<NodeId>,
    /// The first port, or any free ones.
    pub port: Option<u16>,
    /// The gateway's port, if it is not to be the first of the block.
    pub gateway: Option<u16>,
    /// The emulator that serves the other AWS services.
    pub services: EmulatorArgs,
}

impl Default for ClusterSpec {
    /// Three Regions of three nodes, on any free ports.
    fn default() -> Self {
        let regions = REGIONS.iter().filter_map(|name| name.parse().ok());
        Self {
            regions: regions.collect(),
            witness: None,
            nodes: vec![NODES],
            port: None,
            gateway: None,
            services: EmulatorArgs::default(),
        }
    }
}

impl ClusterSpec {
    /// Refuses what no local cluster can be.
    pub(crate) fn check(&self) -> Result<(), SpecError> {
        if self.regions.is_empty() || self.nodes.is_empty() || self.nodes.contains(&0) {
            return Err(SpecError::Empty);
        }
        if self.regions.len() > MOST_REGIONS || self.nodes.iter().any(|nodes| *nodes > MOST_NODES) {
            return Err(SpecError::TooLarge);
        }
        if ![1, self.regions.len()].contains(&self.nodes.len()) {
            return Err(SpecError::NodeCounts(self.regions.len()));
        }
        let mut all: Vec<&Region> = self.regions.iter().chain(&self.witness).collect();
        all.sort();
        let twice = all.windows(2).find(|pair| pair.first() == pair.last());
        match twice.and_then(|pair| pair.first()) {
            Some(region) => Err(SpecError::NamedTwice((*region).clone())),
            None => Ok(()),
        }
    }

    /// How many nodes each data Region has.
    pub(crate) fn sizes(&self) -> impl Iterator<Item = NodeId> {
        let sizes = self.nodes.iter().copied().cycle();
        sizes.take(self.regions.len())
    }

    /// One for the gateway, one for each data Region, two for each node.
    pub(crate) fn port_count(&self) -> u16 {
        let regions = u16::try_from(self.regions.len()).unwrap_or(u16::MAX);
        let nodes = u16::try_from(self.sizes().sum::<NodeId>()).unwrap_or(u16::MAX);
        let witness = if self.witness.is_some() { 2 } else { 0 };
        1 + regions + 2 * nodes + witness
    }
}
