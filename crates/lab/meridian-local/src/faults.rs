//! Injects, lists and heals the faults of a running cluster, for commands and drills.

mod keys;

use kms_admin::operator::Operator;
use kms_os::verdict::Checks;
use std::{
    net::SocketAddr,
    time::{Duration, Instant},
};

pub use keys::resolve_keys;

use crate::{
    control,
    error::{ClusterError, Error, RequestError},
    fault::{Action, Fault, FaultRecord},
    fault_meter::FaultId,
    layout::{Cluster, DataDir},
    links::{LinkFault, Sides, Way},
    node_key::NodeKey,
    operator::LocalOperator,
    protocol::{AwaitedState, Reply, Request},
    readiness::readiness,
    report::ProcessState,
    target::{Selector, Side, Target},
};

/// Injects a fault. Without a seed, the supervisor draws one.
pub async fn inject(dir: &DataDir, fault: Fault, seed: Option<u64>) -> Result<FaultRecord, Error> {
    one_record(dir, &Request::Inject { fault, seed }).await
}

/// Ends one fault. Nodes that it has killed or paused are started, and not waited for.
pub async fn heal_one(dir: &DataDir, id: FaultId) -> Result<FaultRecord, Error> {
    one_record(dir, &Request::HealOne { id }).await
}

/// Lists the active faults, and those that have ended most recently.
pub async fn list(dir: &DataDir) -> Result<Vec<FaultRecord>, Error> {
    records(dir, &Request::Faults).await
}

async fn one_record(dir: &DataDir, request: &Request) -> Result<FaultRecord, Error> {
    let record = records(dir, request).await?.pop();
    Ok(record.ok_or(ClusterError::UnexpectedReply("no fault".to_owned()))?)
}

async fn records(dir: &DataDir, request: &Request) -> Result<Vec<FaultRecord>, Error> {
    match control::request(dir, request).await? {
        Reply::Faults { faults } => Ok(faults),
        other => Err(ClusterError::UnexpectedReply(format!("{other:?}")).into()),
    }
}

/// Returns the partition between these nodes and all others.
pub fn isolation(cluster: &Cluster, from: Vec<NodeKey>) -> Result<Fault, Error> {
    let all = cluster.nodes().map(|(key, _)| key);
    let to: Vec<NodeKey> = all.filter(|key| !from.contains(key)).collect();
    if to.is_empty() {
        return Err(RequestError::WholeCluster(crate::fault::names(cluster, &from)).into());
    }
    Ok(Fault::Link {
        fault: LinkFault::Partition,
        sides: Sides { from, to },
        way: Way::Both,
    })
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
pub(crate) async fn nodes(
    dir: &DataDir,
    cluster: &Cluster,
    side: &Side,
) -> Result<Vec<NodeKey>, Error> {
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

/// Returns when each of `nodes` responds, and fails if one ends first, as with a taken port or a
/// bad file. It does not wait until they serve, for which a node may need others.
pub(crate) async fn await_start(dir: &DataDir, nodes: &[NodeKey]) -> Result<(), Error> {
    const START_LIMIT: Duration = Duration::from_secs(60);

    let began = Instant::now();
    let operator = Operator::of_cluster(dir)?;
    let mut starting = nodes.to_vec();
    let mut checks = Checks::default();
    while !starting.is_empty() && began.elapsed() < START_LIMIT {
        for (region, node) in control::report(dir).await?.nodes() {
            let key = NodeKey::new(&region.name, node.id);
            match &node.process {
                _ if !starting.contains(&key) => continue,
                ProcessState::Exited { how } => {
                    checks = checks.fail_if(true, format!("{key} failed to start ({how})"));
                }
                ProcessState::Running if !node.ready => {
                    if !has_started(&operator, node.cluster, began.elapsed()).await {
                        continue;
                    }
                }
                ProcessState::Running | ProcessState::Paused | ProcessState::Killed => {}
            }
            starting.retain(|it| *it != key);
        }
        if !starting.is_empty() {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }
    let silent = Vec::from_iter(starting.iter().map(ToString::to_string)).join(", ");
    let why = format!("{silent} did not respond after its start; see `meridian local logs`");
    Ok(checks.skip_if(!starting.is_empty(), why).conclude()?)
}

async fn has_started(operator: &Operator, address: SocketAddr, run_time: Duration) -> bool {
    /// A node that responds may still find a fault in its files.
    const MIN_RUN_TIME: Duration = Duration::from_millis(500);
    /// A node with an expired certificate only accepts connections. So does another program that
    /// has its port, but then the node ends.
    const MIN_RUN_TIME_WITHOUT_TLS: Duration = Duration::from_secs(5);

    match run_time >= MIN_RUN_TIME_WITHOUT_TLS {
        true => tokio::net::TcpStream::connect(address).await.is_ok(),
        false => run_time >= MIN_RUN_TIME && operator.connect(&address.to_string()).await.is_ok(),
    }
}

/// Returns when `nodes` serve, whatever the other nodes do.
pub(crate) async fn await_serving(
    dir: &DataDir,
    nodes: &[NodeKey],
    wait: Duration,
) -> Result<(), Error> {
    let until = Instant::now() + wait;
    loop {
        let mut report = control::report(dir).await?;
        for region in &mut report.regions {
            region
                .nodes
                .retain(|it| nodes.contains(&NodeKey::new(&region.name, it.id)));
        }
        match readiness(dir, &report, until, wait) {
            Some(result) => return result,
            None => tokio::time::sleep(Duration::from_millis(50)).await,
        }
    }
}

/// Starts or resumes every node, and returns when all serve that are still members.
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
    let mut asked_at = Instant::now();
    loop {
        let mut report = control::report_when(dir, AwaitedState::Ready).await?;
        if asked_at.elapsed() > Duration::from_secs(1) {
            asked_at = Instant::now();
            let status = crate::status::collect(dir, &report, &Default::default()).await?;
            for (region, status) in report.regions.iter_mut().zip(status.regions) {
                let is_member = |id| status.leader.is_none() || status.members.contains(&id);
                region.nodes.retain(|node| is_member(node.id));
            }
        }
        match readiness(dir, &report, until, wait) {
            Some(result) => return result,
            None => tokio::time::sleep(Duration::from_millis(10)).await,
        }
    }
}
