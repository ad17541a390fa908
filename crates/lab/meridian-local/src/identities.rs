//! Waits until every data Region of a new cluster holds the identity key. Nodes serve before that,
//! but users and sessions cannot call the Region yet, and the Region cannot take over from a home
//! that is lost.

use futures::future::join_all;
use kms_admin::{OperatorError, operator::Operator};
use std::{
    collections::BTreeSet,
    time::{Duration, Instant},
};

use crate::{
    control,
    error::Error,
    layout::{Cluster, DataDir, RegionPlan},
    operator::LocalOperator,
};

const POLL: Duration = Duration::from_millis(50);

/// Returns when users can call every data Region; fails after `limit`, naming those where they
/// cannot.
pub async fn everywhere(dir: &DataDir, cluster: &Cluster, limit: Duration) -> Result<(), Error> {
    let operator = Operator::of_cluster(dir)?;
    let until = Instant::now() + limit;
    // One at a time: polling all Regions would take processor time from those that are joining.
    for region in cluster.data_regions() {
        while Instant::now() <= until && missing(&operator, region).await.is_some() {
            tokio::time::sleep(POLL).await;
        }
    }
    if Instant::now() <= until {
        return Ok(());
    }
    let asked = cluster
        .data_regions()
        .map(|region| missing(&operator, region));
    let missing: Vec<String> = join_all(asked).await.into_iter().flatten().collect();
    if missing.is_empty() {
        return Ok(());
    }
    let seconds = limit.as_secs();
    let regions = missing.join(", ");
    Err(OperatorError::NoIdentities { seconds, regions }.into())
}

/// Waits at most `limit` until the nodes of the data Regions have the same IAM changes.
pub(crate) async fn await_replication(dir: &DataDir, limit: Duration) -> Result<(), Error> {
    let cluster = Cluster::open(dir)?;
    let operator = Operator::of_cluster(dir)?;
    let nodes = cluster.data_regions().flat_map(|region| &region.nodes);
    let addresses: Vec<_> = nodes.map(|node| node.cluster().to_string()).collect();
    let until = Instant::now() + limit;
    loop {
        let views = join_all(addresses.iter().map(|address| operator.status(address))).await;
        let sequences: BTreeSet<_> = views
            .into_iter()
            .map(|view| Some(view.ok()?.identity.sequence))
            .collect();
        if sequences.len() == 1 || Instant::now() > until {
            return Ok(());
        }
        tokio::time::sleep(POLL).await;
    }
}

/// Returns the identity home if all its nodes have ended. A new Region would wait for it in vain.
pub(crate) async fn stopped_home(dir: &DataDir) -> Result<Option<String>, Error> {
    let mut stopped = control::report(dir).await?.regions;
    stopped.retain(|region| region.nodes.iter().all(|node| node.pid.is_none()));
    if stopped.is_empty() {
        return Ok(None);
    }
    let cluster = Cluster::open(dir)?;
    let operator = Operator::of_cluster(dir)?;
    let addresses: Vec<_> = cluster
        .nodes()
        .map(|(_, node)| node.cluster().to_string())
        .collect();
    let views = join_all(addresses.iter().map(|address| operator.status(address))).await;
    let home = views
        .into_iter()
        .flatten()
        .find_map(|view| view.identity.home);
    Ok(home.filter(|home| stopped.iter().any(|it| it.name.as_str() == home)))
}

/// The Region's name, unless one of its nodes says that it is ready.
async fn missing(operator: &Operator, region: &RegionPlan) -> Option<String> {
    let addresses: Vec<String> = region
        .nodes
        .iter()
        .map(|node| node.cluster().to_string())
        .collect();
    let views = join_all(addresses.iter().map(|address| operator.status(address))).await;
    let ready = views.into_iter().flatten().any(|view| view.identity.ready);
    (!ready).then(|| region.name.to_string())
}
