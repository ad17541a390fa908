//! Finds the operator's certificate and the leaders of a local cluster.

use kms_admin::{
    AdminClient, OperatorError,
    access::{Access, Contact},
    operator::{NodeView, Operator},
};
use kms_types::{NodeId, Region};

use crate::{
    error::Error,
    layout::{Cluster, DataDir, RegionPlan},
};

/// What an [`Operator`] can do with the plan of a local cluster.
pub trait LocalOperator: Sized {
    /// Loads the operator's certificate from the cluster's directory.
    fn of_cluster(dir: &DataDir) -> Result<Self, Error>;

    /// Returns the node that leads a Region, if one responds.
    fn leader(
        &self,
        cluster: &Cluster,
        region: &Region,
    ) -> impl Future<Output = Option<NodeId>> + Send;

    /// Connects to the node that leads a Region.
    fn connect_leader(
        &self,
        region: &RegionPlan,
    ) -> impl Future<Output = Result<AdminClient, Error>> + Send;
}

impl LocalOperator for Operator {
    fn of_cluster(dir: &DataDir) -> Result<Self, Error> {
        Ok(Self::load(
            &dir.ca(),
            &dir.operator_cert(),
            &dir.operator_key(),
        )?)
    }

    async fn leader(&self, cluster: &Cluster, region: &Region) -> Option<NodeId> {
        leader_of(self, cluster.region(region)?).await
    }

    async fn connect_leader(&self, region: &RegionPlan) -> Result<AdminClient, Error> {
        let none = || OperatorError::NoLeader(region.name.clone());
        let leader = leader_of(self, region).await.ok_or_else(none)?;
        let node = region
            .nodes
            .iter()
            .find(|node| node.id == leader)
            .ok_or_else(none)?;
        Ok(self.connect(&node.cluster().to_string()).await?)
    }
}

/// Returns the operator's access to these Regions of a local cluster.
pub fn access(dir: &DataDir, regions: &[RegionPlan]) -> Result<Access, Error> {
    let operator = Operator::of_cluster(dir)?;
    let dir = dir.root().to_owned();
    Ok(Access::of_local(operator, contacts(regions), dir))
}

/// Returns the cluster addresses of these Regions.
pub fn contacts(regions: &[RegionPlan]) -> Vec<Contact> {
    let contact = |plan: &RegionPlan| Contact {
        region: plan.name.clone(),
        role: plan.role,
        nodes: Vec::from_iter(plan.nodes.iter().map(|it| it.cluster().to_string())),
    };
    regions.iter().map(contact).collect()
}

async fn leader_of(operator: &Operator, region: &RegionPlan) -> Option<NodeId> {
    let addresses: Vec<String> = region
        .nodes
        .iter()
        .map(|node| node.cluster().to_string())
        .collect();
    let views =
        futures::future::join_all(addresses.iter().map(|address| operator.status(address))).await;
    let leaders = views.into_iter().flatten().filter(NodeView::is_leader);
    // One that is cut off may still take itself for the leader, in an older term.
    leaders.max_by_key(|view| view.term).map(|view| view.node)
}
