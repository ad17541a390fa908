//! What a new cluster is to be. Flags and drill definitions are turned into it; `generate` makes
//! it.

use kms_types::{NodeId, Region};

use crate::{emulator_flags::EmulatorArgs, error::SpecError};

/// One machine should not be asked for more.
pub(crate) const MAX_REGIONS: usize = 36;
/// See [`MAX_REGIONS`].
pub(crate) const MOST_NODES: NodeId = 9;

const REGIONS: [&str; 3] = ["us-east-1", "eu-west-1", "ap-southeast-2"];
/// The Regions that AWS enables in every account: those launched before 20 March 2019.
const AWS_DEFAULT_REGIONS: [&str; 17] = [
    "us-east-1",
    "us-east-2",
    "us-west-1",
    "us-west-2",
    "ca-central-1",
    "sa-east-1",
    "eu-west-1",
    "eu-west-2",
    "eu-west-3",
    "eu-central-1",
    "eu-north-1",
    "ap-south-1",
    "ap-northeast-1",
    "ap-northeast-2",
    "ap-northeast-3",
    "ap-southeast-1",
    "ap-southeast-2",
];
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
        if self.regions.len() > MAX_REGIONS || self.nodes.iter().any(|nodes| *nodes > MOST_NODES) {
            return Err(SpecError::TooLarge(MAX_REGIONS, MOST_NODES));
        }
        if ![1, self.regions.len()].contains(&self.nodes.len()) {
            return Err(SpecError::NodeCounts(self.regions.len()));
        }
        let mut all: Vec<&Region> = self.regions.iter().chain(&self.witness).collect();
        all.sort();
        let twice = all.windows(2).find(|pair| pair.first() == pair.last());
        match twice.and_then(|pair| pair.first()) {
            Some(region) if self.witness.as_ref() == Some(region) => {
                Err(SpecError::WitnessHoldsData((*region).clone()))
            }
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

pub(crate) fn aws_default_regions() -> Vec<Region> {
    let names = AWS_DEFAULT_REGIONS.iter();
    names.filter_map(|name| name.parse().ok()).collect()
}

pub(crate) fn warn_if_large(data_regions: usize) {
    if let Some(warning) = size_warning(data_regions) {
        kms_os::say_err!("meridian: warning: {warning}");
    }
}

fn size_warning(data_regions: usize) -> Option<String> {
    (data_regions > AWS_DEFAULT_REGIONS.len()).then(|| {
        format!(
            "{data_regions} Regions may overload this machine, because each connects to all \
             others; if they do not start in time, raise --wait"
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn more_than_17_regions_get_a_warning_and_more_than_36_an_error() {
        for (count, is_warned, is_valid) in [
            (17, false, true),
            (18, true, true),
            (36, true, true),
            (37, true, false),
        ] {
            let more = ('a'..='z').map(|it| format!("x{it}-east-1").parse().unwrap());
            let regions = aws_default_regions()
                .into_iter()
                .chain(more)
                .take(count)
                .collect();
            let spec = ClusterSpec {
                regions,
                ..ClusterSpec::default()
            };
            assert_eq!(spec.check().is_ok(), is_valid, "{count}");
            assert_eq!(size_warning(count).is_some(), is_warned, "{count}");
        }
        assert_eq!(aws_default_regions().len(), 17);
    }
}
