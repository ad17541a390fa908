//! The console of a local cluster: where it is, and what it shows and does there.

use kms_admin::{
    OperatorError,
    confirm::ASSUME_YES,
    node_file::Role,
    operator::{NodeView, Operator, PeerView},
};
use kms_client::AwsEnvironment;
use kms_os::system::{OsEntropy, now};
use kms_procedures::{outlook::Outlook, regions};
use kms_types::{Entropy, Region};
use meridian_console as shown;
use meridian_console::{Caller, Console, Deployment, Heartbeat, Refused, Reply, Token};
use meridian_runner::own_program;
use std::{fs, io, net::TcpListener, path::Path, process::Stdio, sync::Arc, thread};
use tokio::process::Command;
use tokio_util::sync::{CancellationToken, DropGuard};

use crate::{
    commands::remote::{self, RemoteTarget},
    console_address::Address,
    control,
    credentials::root_credential,
    error::{Error, RequestError, SpecError, io_error},
    fault::{Fault, FaultRecord},
    faults,
    layout::{Cluster, DataDir, loopback},
    links::{LinkFault, Way},
    node_fault::NodeFault,
    operator::LocalOperator,
    ports,
    report::ProcessState,
    status::{self, ClusterStatus, NodeStatus, RegionStatus},
};

/// Pages ask for many things at once.
const STACK_BYTES: usize = 16 << 20;

/// Whether a cluster has a console, and where.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Place {
    /// Where it was before, or on a free port.
    Any,
    /// On this port.
    Port(u16),
    /// Nowhere.
    None,
}

/// The console while it is served: until this is dropped.
pub struct Serving(#[expect(dead_code, reason = "its end is what counts")] DropGuard);

/// Serves the console; none if there is to be none.
pub fn start(dir: &DataDir, cluster: &Cluster, place: Place) -> Result<Option<Serving>, Error> {
    if place == Place::None {
        let _ = fs::remove_file(dir.console_file());
        return Ok(None);
    }
    let known = Address::load(dir)?;
    let listener = listen(place, known.as_ref())?;
    let port = listener.local_addr().map_or(0, |address| address.port());
    let entropy: &mut dyn Entropy = &mut OsEntropy;
    let drawn = hex::encode(entropy.array::<16>());
    let token = known.map_or(drawn, |known| known.token);
    let address = Address { port, token };
    address.save(dir)?;
    let console = Console {
        deployment: Arc::new(Local::new(dir.clone())),
        caller: caller(dir, cluster)?,
        token: Token::new(address.token),
        heartbeat: Heartbeat::Beats,
    };
    let stop = CancellationToken::new();
    let stopped = stop.clone();
    // A thread of its own, so that pages take no time from what passes between nodes, and with
    // room: one whose stack is full ends the process, and the cluster with it.
    let thread = thread::Builder::new()
        .name("console".into())
        .stack_size(STACK_BYTES)
        .spawn(move || serve(console, listener, &stopped));
    thread.map_err(io_error("start a thread for", Path::new("the console")))?;
    Ok(Some(Serving(stop.drop_guard())))
}

fn serve(console: Console, listener: TcpListener, stop: &CancellationToken) {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build();
    let served = runtime.and_then(|runtime| {
        runtime.block_on(async {
            let listener = tokio::net::TcpListener::from_std(listener)?;
            let serving = meridian_console::serve(console, listener);
            stop.run_until_cancelled(serving).await.unwrap_or(Ok(()))
        })
    });
    if let Err(error) = served {
        tracing::warn!(%error, "console");
    }
}

fn listen(place: Place, known: Option<&Address>) -> Result<TcpListener, Error> {
    if let Place::Port(port) = place {
        let taken = |_| SpecError::PortTaken {
            port,
            what: "the console".into(),
            remedy: "choose another with --console-port PORT",
        };
        return Ok(bind(port).map_err(taken)?);
    }
    // Somebody else may have taken it meanwhile, which is no reason to have no cluster.
    if let Some(listener) = known.and_then(|known| bind(known.port).ok()) {
        return Ok(listener);
    }
    let port = ports::choose(None, 1, &mut OsEntropy)?.start;
    bind(port).map_err(io_error("open a port for", Path::new("the console")))
}

fn bind(port: u16) -> io::Result<TcpListener> {
    let listener = TcpListener::bind(loopback(port))?;
    listener.set_nonblocking(true)?;
    Ok(listener)
}

/// The root of the first account, as `local env` has it.
fn caller(dir: &DataDir, cluster: &Cluster) -> Result<Caller, Error> {
    let root = root_credential(dir, cluster)?;
    let environment = AwsEnvironment::of([
        ("AWS_ACCESS_KEY_ID", root.access_key_id),
        ("AWS_SECRET_ACCESS_KEY", root.secret_access_key),
    ]);
    let caller = Caller::new(&cluster.endpoint(), environment, Arc::new(now));
    Ok(caller.map_err(|error| RequestError::Console(error.to_string()))?)
}

/// The cluster in a directory.
struct Local {
    dir: DataDir,
    connections: status::NodeConnections,
}

impl Local {
    fn new(dir: DataDir) -> Self {
        let connections = Default::default();
        Self { dir, connections }
    }
}

impl Deployment for Local {
    fn view(&self) -> Reply<'_, shown::View> {
        Box::pin(async {
            let report = control::report(&self.dir).await.map_err(refused)?;
            let status = status::collect(&self.dir, &report, &self.connections);
            let status = status.await.map_err(refused)?;
            let records = faults::list(&self.dir).await.map_err(refused)?;
            let others = records.iter().filter_map(unmapped_fault).collect();
            Ok(view(&status, others))
        })
    }

    fn drill_view<'a>(&'a self, dir: &'a Path) -> Reply<'a, shown::View> {
        Box::pin(async {
            let dir = DataDir::new(dir).map_err(refused)?;
            Self::new(dir).view().await
        })
    }

    fn removal_obstacle<'a>(
        &'a self,
        proposer: &'a shown::RegionView,
        region: &'a Region,
    ) -> Reply<'a, Option<String>> {
        let ask = async move {
            let cluster = Cluster::open(&self.dir)?;
            let mut nodes = (cluster.region(&proposer.name).into_iter()).flat_map(|it| &it.nodes);
            let leader = nodes.find(|it| Some(it.id) == proposer.leader);
            let leader = leader.ok_or_else(|| OperatorError::NoLeader(proposer.name.clone()))?;
            let operator = Operator::of_cluster(&self.dir)?;
            let leader = operator.connect(&leader.cluster().to_string()).await?;
            let obstacle = regions::removal_obstacle(leader, region).await?;
            Ok(obstacle.map(|it| it.to_string()))
        };
        Box::pin(async { ask.await.map_err(refused) })
    }

    fn flags(&self) -> Vec<String> {
        vec![format!("--data-dir={}", self.dir.root().display())]
    }

    fn perform(&self, words: Vec<String>) -> Reply<'_, String> {
        perform(RemoteTarget::Local(self.dir.clone()), words)
    }

    fn program(&self, words: &[String]) -> Result<Command, Refused> {
        let mut program = Command::new(own_program().map_err(|error| refused(error.into()))?);
        program
            .args(words)
            .env("MERIDIAN_DATA_DIR", self.dir.root())
            // It would lead elsewhere.
            .env_remove("MERIDIAN_OPERATOR")
            // A click must not destroy keys because of how the cluster was started.
            .env_remove(ASSUME_YES)
            .stdin(Stdio::null());
        Ok(program)
    }
}

/// Runs a command of the console, and returns its text.
pub fn perform(target: RemoteTarget, words: Vec<String>) -> Reply<'static, String> {
    Box::pin(async { Ok(remote::run(target, words).await.map_err(refused)?.text) })
}

fn refused(error: Error) -> Refused {
    Refused(error.explain())
}

/// Describes an active fault that the map does not draw.
fn unmapped_fault(record: &FaultRecord) -> Option<(u64, String)> {
    let what = &record.description;
    let text = match &record.fault {
        Fault::Call(_) => format!("request fault: {what} ({} hits)", record.hits?),
        Fault::Node { fault, .. } if NodeFault::DiskHang.overrides(*fault) => what.clone(),
        _ => return None,
    };
    record.active.then_some((record.id, text))
}

fn view(status: &ClusterStatus, other_faults: Vec<(u64, String)>) -> shown::View {
    let nodes = status.regions.iter().flat_map(|region| &region.nodes);
    let leaders = nodes
        .filter_map(|node| node.raft.as_ref())
        .filter(|view| view.is_leader());
    let outlook = Outlook::new(leaders.clone());
    // A Region that has just come back may not know yet that another took over.
    let newest = leaders.max_by_key(|view: &&NodeView| view.identity.sequence);
    shown::View {
        regions: (status.regions.iter())
            .filter_map(|it| region(it, &outlook))
            .collect(),
        links: status
            .links
            .iter()
            .map(|link| shown::LinkFault {
                what: match link.fault {
                    LinkFault::Partition => "cut".into(),
                    other => other.to_string(),
                },
                is_cut: link.fault == LinkFault::Partition,
                from: link.from.clone(),
                to: link.to.clone(),
                one_way: link.way == Way::OneWay,
            })
            .collect(),
        other_faults,
        clock_obstacle: (status
            .regions
            .iter()
            .any(|it| !it.nodes.iter().any(|it| node(it).serves)))
        .then(|| "Every Region must serve.".to_owned()),
        purpose: shown::Purpose::Rehearsal,
        identity_home: newest
            .and_then(|view| view.identity.home.as_ref())
            .and_then(|home| home.parse().ok()),
    }
}

fn region(region: &RegionStatus, outlook: &Outlook) -> Option<shown::RegionView> {
    Some(shown::RegionView {
        name: region.name.parse().ok()?,
        is_witness: region.role == Role::Witness,
        nodes: region.nodes.iter().map(node).collect(),
        revision: (region.nodes.iter().filter_map(|node| node.raft.as_ref()))
            .find(|view| Some(view.node) == region.leader)
            .and_then(|view| view.revision),
        leader: region.leader,
        availability: region.availability,
        alarms: region.alarms.clone(),
        peers: region.peers.iter().filter_map(peer).collect(),
        removal_proposer: (outlook.for_removal(&region.name).map(str::to_owned))
            .map_err(|it| it.to_string()),
        shared_obstacle: outlook
            .for_shared_change(&region.name)
            .map(|it| it.to_string()),
        promotion_obstacle: outlook.for_promotion(&region.name).map(|it| it.to_string()),
    })
}

/// Another Region as pages show it.
pub fn peer(peer: &PeerView) -> Option<shown::Peer> {
    Some(shown::Peer {
        region: peer.region.parse().ok()?,
        lag: peer.lag,
        silent_s: peer.last_heard_ms.map(|ms| ms / 1_000),
        alarms: peer.alarms.clone(),
    })
}

fn node(node: &NodeStatus) -> shown::Node {
    shown::Node {
        number: node.id,
        process: match &node.process {
            ProcessState::Running => shown::Process::Running,
            ProcessState::Paused => shown::Process::Frozen,
            ProcessState::Killed => shown::Process::Killed,
            ProcessState::Exited { how } => shown::Process::Died(how.clone()),
        },
        serves: node.ready && node.process == ProcessState::Running,
        disk_full: node.disk_full,
        skew_ms: node.skew_ms,
    }
}
