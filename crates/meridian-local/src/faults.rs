//! Puts faults in force in a running cluster, and ends them, by name: processes, links, disks and
//! clocks. The commands and drills use the same functions.

use kms_admin::operator::Operator;
use std::time::{Duration, Instant};

use crate::{
    control,
    error::{Error, RequestError},
    layout::{Cluster, DataDir},
    links::{LinkFault, Sides, Way},
    node_fault::NodeFault,
    node_key::NodeKey,
    operator::LocalOperator,
    protocol::{Action, Request},
    readiness::readiness,
    target::{Selector, Side, Target},
};

/// Does `action` to the nodes of `target` in the running cluster in `dir`; the answer is which.
pub async fn apply(dir: &DataDir, action: Action, target: &Target) -> Result<Vec<NodeKey>, Error> {
    let nodes = target_nodes(dir, &Cluster::open(dir)?, target).await?;
    let request = Request::Fault {
        action,
        nodes: nodes.clone(),
    };
    control::request(dir, &request).await?;
    Ok(nodes)
}

/// Puts a fault of `side`'s nodes in force, or ends it, in the running cluster in `dir`; the answer
/// is which nodes.
pub async fn disturb_nodes(
    dir: &DataDir,
    fault: NodeFault,
    side: &Side,
) -> Result<Vec<NodeKey>, Error> {
    let nodes = nodes(dir, &Cluster::open(dir)?, side).await?;
    let request = Request::Node {
        fault,
        nodes: nodes.clone(),
    };
    control::request(dir, &request).await?;
    Ok(nodes)
}

/// Puts a fault of links in force in the running cluster in `dir`.
pub async fn disturb(dir: &DataDir, fault: LinkFault, sides: Sides, way: Way) -> Result<(), Error> {
    let request = Request::Link { fault, sides, way };
    control::request(dir, &request).await.map(drop)
}

/// Cuts `side` off from every other node, in both directions.
pub async fn cut_off(dir: &DataDir, side: &Side) -> Result<(), Error> {
    let cluster = Cluster::open(dir)?;
    let from = nodes(dir, &cluster, side).await?;
    let all = cluster.nodes().map(|(key, _)| key);
    let to: Vec<NodeKey> = all.filter(|key| !from.contains(key)).collect();
    if to.is_empty() {
        return Err(RequestError::WholeCluster(side.to_string()).into());
    }
    disturb(dir, LinkFault::Partition, Sides { from, to }, Way::Both).await
}

/// Ends the faults between the sides; without sides, all that `meridian local faults` lists but for
/// killed and paused nodes.
pub async fn mend(dir: &DataDir, sides: Option<Sides>) -> Result<(), Error> {
    control::request(dir, &Request::Heal { sides })
        .await
        .map(drop)
}

/// Which nodes of the running cluster in `dir` are meant by the two sides.
pub async fn resolve(dir: &DataDir, a: &Side, b: &Side) -> Result<Sides, Error> {
    let cluster = Cluster::open(dir)?;
    let from = nodes(dir, &cluster, a).await?;
    let mut to = nodes(dir, &cluster, b).await?;
    // A node of both sides counts for the first: `us-east-1/leader us-east-1` is the leader and the
    // rest of its Region.
    to.retain(|node| !from.contains(node));
    if to.is_empty() {
        let a = a.to_string();
        let b = b.to_string();
        return Err(RequestError::SameSides { a, b }.into());
    }
    Ok(Sides { from, to })
}

/// The nodes that `side` means.
async fn nodes(dir: &DataDir, cluster: &Cluster, side: &Side) -> Result<Vec<NodeKey>, Error> {
    let mut found = Vec::new();
    for target in &side.0 {
        found.extend(target_nodes(dir, cluster, target).await?);
    }
    Ok(found)
}

/// The nodes that `target` means. Only for a leader somebody has to be asked.
async fn target_nodes(
    dir: &DataDir,
    cluster: &Cluster,
    target: &Target,
) -> Result<Vec<NodeKey>, Error> {
    let leader = match target.nodes {
        Selector::Leader => {
            let operator = Operator::of_cluster(dir)?;
            operator.leader(cluster, &target.region).await
        }
        Selector::All | Selector::Id(_) => None,
    };
    Ok(target.resolve(cluster, leader)?)
}

/// Starts or resumes every node, and returns when all serve.
pub async fn start_all(dir: &DataDir, wait: Duration) -> Result<(), Error> {
    let nodes = Cluster::open(dir)?.nodes().map(|(key, _)| key).collect();
    control::request(
        dir,
        &Request::Fault {
            action: Action::Start,
            nodes,
        },
    )
    .await?;
    let until = Instant::now() + wait;
    loop {
        match readiness(dir, &control::report(dir).await?, until, wait) {
            Some(result) => return result,
            None => tokio::time::sleep(Duration::from_millis(10)).await,
        }
    }
}
