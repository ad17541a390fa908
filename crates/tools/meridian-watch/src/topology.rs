//! Derives the Regions and nodes to follow from the status that nodes report.

use kms_admin::operator::{NodeView, Operator};
use kms_types::NodeId;
use std::collections::{BTreeMap, BTreeSet};

/// The result of asking a deployment for its nodes.
pub struct Discovery {
    /// The identity with which nodes are read.
    pub operator: Operator,
    /// The status of each node that responded.
    pub views: Vec<NodeView>,
}

impl Discovery {
    /// Returns the deployment's Regions, including those that did not respond. Returns `None` if no
    /// node knows them yet.
    pub(crate) fn regions(&self) -> Option<BTreeSet<String>> {
        let directories = self.views.iter().filter_map(|view| view.directory.as_ref());
        let newest = directories.max_by_key(|directory| directory.generation)?;
        let responding = self.views.iter().map(|view| &view.region);
        Some(newest.voters.iter().chain(responding).cloned().collect())
    }

    /// Returns the status of the Region's most up-to-date node.
    pub(crate) fn newest_view(&self, region: &str) -> Option<&NodeView> {
        let views = self.views.iter().filter(|view| view.region == region);
        let members = views.filter(|view| view.not_admitted.is_none() && !view.members.is_empty());
        members.max_by_key(|view| view.applied)
    }

    /// Returns the cluster address of each member, or `None` if the Region did not respond.
    pub(crate) fn members(&self, region: &str) -> Option<BTreeMap<NodeId, String>> {
        let members = self.newest_view(region)?.members.iter();
        Some(
            members
                .map(|member| (member.node, member.cluster.clone()))
                .collect(),
        )
    }
}
