//! The status of a local cluster: what the supervisor sees of the processes, joined with what each
//! node says of its Region.

use futures::future::try_join_all;
use kms_admin::{
    AdminClient, OperatorError,
    health::Observations,
    node_file::Role,
    operator::{NodeView, Operator, PeerView},
};
use kms_types::{Availability, Region};
use meridian_services::ServicesReport;
use parking_lot::Mutex;
use serde::Serialize;
use std::{
    collections::{BTreeMap, HashMap},
    net::SocketAddr,
};
use tokio::sync::OnceCell;

use crate::{
    console_address,
    error::Error,
    layout::DataDir,
    links::LinkReport,
    operator::LocalOperator,
    report::{NodeReport, ProcessState, RegionReport, Report},
};

/// The whole cluster.
#[derive(Debug, Clone, Serialize)]
pub struct ClusterStatus {
    /// Its directory.
    pub data_dir: std::path::PathBuf,
    /// The supervisor's process id.
    pub supervisor_pid: u32,
    /// For each Region, the KMS requests of clients other than the pytest plugin's process.
    pub unmarked_requests: BTreeMap<Region, u64>,
    /// The deployment.
    pub deployment: String,
    /// The endpoint that serves all Regions.
    pub endpoint: String,
    /// The address of the console, with what opens it.
    pub console: Option<String>,
    /// The Regions.
    pub regions: Vec<RegionStatus>,
    /// Faults of the connections between nodes.
    pub links: Vec<LinkReport>,
    /// Everything that is wrong on purpose, a line each.
    pub faults: Vec<String>,
    /// The emulator of `--services`, and what was not checked.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub services: Option<Box<ServicesReport>>,
}

/// One Region, as its leader sees it, or else the node that knows most.
#[derive(Debug, Clone, Serialize)]
pub struct RegionStatus {
    /// Its name.
    pub name: String,
    /// Data or witness.
    pub role: Role,
    /// Its own endpoint.
    pub endpoint: Option<String>,
    /// Whether it serves requests.
    pub availability: Availability,
    /// What needs attention.
    pub alarms: Vec<String>,
    /// The node that leads, if any is known to.
    pub leader: Option<u64>,
    /// Raft term.
    pub term: Option<u64>,
    /// Last applied index.
    pub applied: Option<u64>,
    /// Members of the Raft group.
    pub members: Vec<u64>,
    /// Keys in the Region.
    pub keys: Option<u64>,
    /// The other Regions as seen from here.
    pub peers: Vec<PeerView>,
    /// Its nodes.
    pub nodes: Vec<NodeStatus>,
}

/// One node.
#[derive(Debug, Clone, Serialize)]
pub struct NodeStatus {
    /// Its number.
    pub id: u64,
    /// Running or how it ended.
    #[serde(flatten)]
    pub process: ProcessState,
    /// Its process id.
    pub pid: Option<u32>,
    /// True if it answers its readiness probe.
    pub ready: bool,
    /// Restarts after dying by itself.
    pub restarts: u32,
    /// True if its disk is full on purpose.
    pub disk_full: bool,
    /// How far its clock is ahead of the machine's on purpose, in milliseconds.
    pub skew_ms: i64,
    /// The address of its API.
    pub api: String,
    /// What it says of itself, if it answers.
    pub raft: Option<NodeView>,
}

/// Connections to the nodes. Their handshakes would be most of the cost of each status.
#[derive(Default)]
pub struct NodeConnections(Mutex<HashMap<SocketAddr, AdminClient>>);

impl NodeConnections {
    /// Asks every running node, and returns the responses by address.
    async fn views(&self, dir: &DataDir, report: &Report) -> Result<NodeViews, Error> {
        let mut kept = std::mem::take(&mut *self.0.lock());
        let loaded = &OnceCell::new();
        let ask = async |address: SocketAddr, kept: Option<AdminClient>| {
            if let Some(mut client) = kept {
                match client.view().await {
                    Ok(view) => return Ok(Some((address, client, view))),
                    Err(OperatorError::Silent { .. }) => return Ok(None),
                    // The node may have started again since the last status.
                    Err(_) => {}
                }
            }
            let operator = loaded.get_or_try_init(async || Operator::of_cluster(dir));
            let Ok(mut client) = operator.await?.connect(&address.to_string()).await else {
                return Ok(None);
            };
            let view = client.view().await.ok();
            Ok::<_, Error>(view.map(|view| (address, client, view)))
        };
        let mut requests = Vec::new();
        for node in report.regions.iter().flat_map(|it| &it.nodes) {
            // A frozen process accepts connections, and asking it would take the whole timeout.
            if node.process == ProcessState::Running {
                requests.push(ask(node.cluster, kept.remove(&node.cluster)));
            }
        }
        let mut views = NodeViews::new();
        for (address, client, view) in try_join_all(requests).await?.into_iter().flatten() {
            self.0.lock().insert(address, client);
            views.insert(address, view);
        }
        Ok(views)
    }
}

type NodeViews = HashMap<SocketAddr, NodeView>;

/// Asks every running node; who does not answer is shown as silent.
pub async fn collect(
    dir: &DataDir,
    report: &Report,
    connections: &NodeConnections,
) -> Result<ClusterStatus, Error> {
    let mut views = connections.views(dir, report).await?;
    let regions = report.regions.iter();
    let regions = regions.map(|it| region_status(it, &mut views)).collect();
    Ok(ClusterStatus {
        data_dir: report.data_dir.clone(),
        supervisor_pid: report.pid,
        unmarked_requests: report.unmarked_requests.clone(),
        deployment: report.deployment.to_string(),
        endpoint: report.endpoint.clone(),
        console: console_address::address(dir),
        regions,
        links: report.links.clone(),
        faults: report.faults(),
        services: report.services.clone(),
    })
}

fn region_status(region: &RegionReport, views: &mut NodeViews) -> RegionStatus {
    let nodes = region.nodes.iter();
    let nodes = Vec::from_iter(nodes.map(|it| node_status(it, views.remove(&it.cluster))));
    let seen = Observations {
        views: nodes.iter().filter_map(|node| node.raft.clone()).collect(),
        is_local: true,
        ..Observations::default()
    };
    let health = seen.judge(region.name.as_str());
    let best = seen.best_view(region.name.as_str());
    RegionStatus {
        availability: health.availability,
        alarms: health.alarms,
        name: region.name.to_string(),
        role: region.role,
        endpoint: region.endpoint.clone(),
        leader: best.and_then(|view| {
            if view.is_leader() {
                Some(view.node)
            } else {
                view.leader
            }
        }),
        term: best.map(|view| view.term),
        applied: best.and_then(|view| view.applied),
        members: best
            .map(|view| view.members.iter().map(|m| m.node).collect())
            .unwrap_or_default(),
        keys: best.map(|view| view.keys),
        peers: best.map(|view| view.peers.clone()).unwrap_or_default(),
        nodes,
    }
}

fn node_status(node: &NodeReport, raft: Option<NodeView>) -> NodeStatus {
    NodeStatus {
        id: node.id,
        process: node.process.clone(),
        pid: node.pid,
        // The supervisor's last probe may be seconds old.
        ready: node.ready && raft.as_ref().is_none_or(|view| view.ready != Some(false)),
        restarts: node.restarts,
        disk_full: node.disk_full,
        skew_ms: node.skew_ms,
        api: node.api.to_string(),
        raft,
    }
}
