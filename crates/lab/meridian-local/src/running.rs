//! A local cluster that runs inside this process: lock, sockets, gateway, supervisor. Used by
//! `local up`, drills and benchmarks; decides nothing about how long it runs.

use futures::{FutureExt, future::BoxFuture};
use kms_os::system::OsEntropy;
use std::{
    fs::{File, OpenOptions, TryLockError},
    sync::Arc,
    time::{Duration, Instant},
};
use tokio::{
    sync::mpsc,
    task::{JoinHandle, JoinSet},
};
use tokio_util::sync::CancellationToken;

use crate::{
    attendants::Attendants,
    control,
    conventions::EmulatorStatus,
    emulator::{self, EmulatorProcess},
    env_files,
    error::{ClusterError, Error, io_error},
    events::Event,
    gateway::{self, Gateway, GatewayTls},
    generate,
    health::{self, HealthTable},
    layout::{Cluster, DataDir},
    links::{Carriage, Exit, Links},
    node_config,
    node_key::NodeKey,
    ports,
    probe::Probe,
    process::{Launcher, end_leftover},
    protocol::{Action, Reply, Request},
    readiness::readiness,
    report::Report,
    spec::ClusterSpec,
    supervisor::{Parts, Restart, Supervisor},
};

const POLL: Duration = Duration::from_millis(25);

/// A cluster whose nodes are children of this process. They end with it, whichever way it ends.
pub struct Running {
    /// Its directory.
    pub dir: DataDir,
    /// What it consisted of at its start; Regions and nodes may have come and gone since.
    pub cluster: Arc<Cluster>,
    events: mpsc::UnboundedSender<Event>,
    stop: CancellationToken,
    supervisor: JoinHandle<()>,
    tasks: JoinSet<()>,
    gateway: Arc<Gateway>,
    emulator: Option<EmulatorProcess>,
    /// Cancelled by [`Self::open`].
    closed: CancellationToken,
    /// Held to the end, so that there is never a second supervisor.
    lock: File,
}

/// Opens the cluster in `dir`, or makes the one of `spec`.
pub fn prepare(dir: &DataDir, spec: &ClusterSpec) -> Result<Cluster, Error> {
    match Cluster::load(dir)? {
        Some(cluster) => Ok(cluster),
        None => generate::create(dir, spec, &mut OsEntropy),
    }
}

/// Starts every node of `cluster`, with everything around them. Boxed, so that drills and
/// benchmarks do not compile supervisor and gateway once more.
#[inline(never)]
pub fn start(
    dir: &DataDir,
    cluster: Cluster,
    restart: Restart,
    carriage: Carriage,
) -> BoxFuture<'_, Result<Running, Error>> {
    Box::pin(start_with_status(dir, cluster, restart, carriage, None))
}

/// Like [`start`], and the gateway reports `status` from its first request.
pub(crate) async fn start_with_status(
    dir: &DataDir,
    cluster: Cluster,
    restart: Restart,
    carriage: Carriage,
    status: Option<Arc<EmulatorStatus>>,
) -> Result<Running, Error> {
    let mut running = start_closed(dir, cluster, restart, carriage, status.clone()).await?;
    let expected = running.cluster.serving.first_account();
    let opened = match running.await_emulator().await {
        // The nodes have the account in their configuration.
        Ok(cluster) if cluster.serving.first_account() != expected => {
            let emulator = running.emulator.take();
            let lock = running.stop().await;
            running = start_nodes(dir, cluster, restart, carriage, status, lock).await?;
            running.emulator = emulator;
            running.open()
        }
        awaited => awaited.and_then(|_| running.open()),
    };
    if let Err(error) = opened {
        running.stop().await;
        return Err(error);
    }
    Ok(running)
}

/// Starts the emulator and the nodes side by side. Clients are admitted by [`Running::open`].
pub(crate) async fn start_closed(
    dir: &DataDir,
    mut cluster: Cluster,
    restart: Restart,
    carriage: Carriage,
    status: Option<Arc<EmulatorStatus>>,
) -> Result<Running, Error> {
    let lock = lock(dir).await?;
    // Only who holds the lock may end them; and while they live, they have the ports.
    cluster.nodes().for_each(|(key, _)| end_leftover(dir, &key));
    ports::check(&cluster)?;
    let mut emulator = None;
    if !cluster.serving.emulator.is_run_by_owner {
        let front = cluster.endpoint();
        emulator = emulator::spawn(dir, &mut cluster, &front)?;
        // Nothing suggests the account of an emulator at a URL.
        if emulator.is_none() {
            emulator::await_account(dir, &mut cluster, None).await?;
        }
    }
    let running = start_nodes(dir, cluster, restart, carriage, status, lock).await?;
    Ok(Running {
        emulator,
        ..running
    })
}

async fn start_nodes(
    dir: &DataDir,
    cluster: Cluster,
    restart: Restart,
    carriage: Carriage,
    status: Option<Arc<EmulatorStatus>>,
    lock: File,
) -> Result<Running, Error> {
    env_files::write(dir, &cluster)?;
    generate::api_certificate(dir, &cluster.serving.certified())?;
    let cluster = Arc::new(cluster);
    let health = Arc::new(HealthTable::new(&cluster));
    let mut tasks = JoinSet::new();
    let mut attendants = Attendants::default();
    let probe = Probe::new();
    let nodes: Vec<NodeKey> = cluster.nodes().map(|(key, _)| key).collect();
    let links = Links::new(cluster.clone(), carriage);
    // Before the configurations, which name their ports.
    let exits = links.open(&nodes)?;
    let addresses = exits.iter().map(Exit::address).collect::<Result<_, _>>()?;
    node_config::write_all(dir, &cluster, &addresses)?;
    exits
        .into_iter()
        .for_each(|exit| attendants.of_node(&exit.node().clone(), exit.serve()));
    // What clients call: one port for all Regions, and one for each.
    let tls = GatewayTls::load(dir).await?;
    let gateway = Gateway::new(&cluster, &health, Some(tls));
    if cluster.serving.has_any_region() {
        gateway.add_regions_on_demand(dir);
    }
    if let Some(front) = gateway.open_services(dir, &cluster)? {
        tasks.spawn(front.run_background());
    }
    let closed = CancellationToken::new();
    if cluster.serving.emulator.drop_in && !cluster.serving.emulator.is_run_by_owner {
        let preparation = gateway.prepare_drop_in(dir.clone(), cluster.clone()).await;
        tasks.spawn(closed.clone().cancelled_owned().then(|()| preparation));
        // An emulator may have routes of these names.
        let default = || {
            cluster
                .serving
                .services
                .is_none()
                .then(EmulatorStatus::without_hooks)
        };
        if let Some(status) = status.or_else(default) {
            gateway.status.get_or_init(|| status);
        }
    }
    for region in cluster.data_regions() {
        if let Some(door) = gateway::region_door(&cluster.serving, region)? {
            attendants.of_region(&region.name, gateway.clone().serve(door));
        }
    }
    // Probes, by which the gateway chooses nodes and reports say who serves.
    for (key, node) in cluster.nodes() {
        attendants.of_node(
            &key,
            health::watch_node(probe.clone(), key.clone(), node.api(), health.clone()),
        );
    }
    // The supervisor comes last: whatever fails before it fails while no node runs.
    let (events, inbox) = mpsc::unbounded_channel();
    let stop = CancellationToken::new();
    let launcher = Launcher {
        has_services: cluster.serving.services.is_some(),
        program: meridian_runner::own_program()?,
        dir: dir.clone(),
    };
    let parts = Parts {
        cluster: cluster.clone(),
        launcher,
        restart,
        health,
        links,
        gateway: gateway.clone(),
        attendants,
    };
    let mut supervisor = Supervisor::new(parts, events.clone(), stop.clone());
    supervisor.start_all()?;
    let supervisor = tokio::spawn(supervisor.run(inbox));
    Ok(Running {
        dir: dir.clone(),
        cluster,
        events,
        stop,
        supervisor,
        tasks,
        gateway,
        emulator: None,
        closed,
        lock,
    })
}

/// Tries for a moment: whoever only looks whether the cluster runs holds the lock for an instant,
/// too.
async fn lock(dir: &DataDir) -> Result<File, Error> {
    let path = dir.lock_file();
    let file = OpenOptions::new()
        .create(true)
        .truncate(false)
        .write(true)
        .open(&path)
        .map_err(io_error("open", &path))?;
    for _ in 0..10 {
        match file.try_lock() {
            Ok(()) => return Ok(file),
            Err(TryLockError::WouldBlock) => tokio::time::sleep(Duration::from_millis(20)).await,
            Err(TryLockError::Error(source)) => return Err(io_error("lock", &path)(source)),
        }
    }
    Err(ClusterError::AlreadyRunning(dir.root().to_owned()).into())
}

/// True while some process supervises the cluster in `dir`.
pub fn is_supervised(dir: &DataDir) -> bool {
    matches!(
        File::open(dir.lock_file()).map(|file| file.try_lock()),
        Ok(Err(TryLockError::WouldBlock))
    )
}

impl Running {
    /// Waits for the emulator that [`start_closed`] has started, and returns the cluster with its
    /// true account.
    pub(crate) async fn await_emulator(&mut self) -> Result<Cluster, Error> {
        let mut cluster = Cluster::clone(&self.cluster);
        if let Some(process) = &mut self.emulator {
            emulator::await_account(&self.dir, &mut cluster, Some(process)).await?;
        }
        Ok(cluster)
    }

    /// Opens the gateway's port and the control socket.
    pub(crate) fn open(&mut self) -> Result<(), Error> {
        self.serve(gateway::main_door(&self.cluster)?);
        let socket = control::bind(&self.dir.socket(&self.cluster.deployment))?;
        self.tasks
            .spawn(control::serve(socket, self.events.clone()));
        self.closed.cancel();
        Ok(())
    }

    /// Serves one more port until the cluster stops.
    pub(crate) fn serve(&mut self, door: gateway::Door) {
        self.tasks.spawn(self.gateway.clone().serve(door));
    }

    pub(crate) fn gateway(&self) -> Arc<Gateway> {
        self.gateway.clone()
    }

    /// Asks the supervisor.
    pub async fn ask(&self, request: Request) -> Result<Reply, Error> {
        match control::ask(&self.events, request).await {
            Reply::Refused { message } => Err(ClusterError::SupervisorRefused(message).into()),
            reply => Ok(reply),
        }
    }

    /// What runs.
    pub async fn report(&self) -> Result<Report, Error> {
        match self.ask(Request::Status).await? {
            Reply::Status(report) => Ok(report),
            other => Err(ClusterError::UnexpectedReply(format!("{other:?}")).into()),
        }
    }

    /// Waits until every node serves; `progress` sees every report on the way.
    pub async fn serves(
        &self,
        wait: Duration,
        mut progress: impl FnMut(&Report),
    ) -> Result<(), Error> {
        let until = Instant::now() + wait;
        loop {
            let report = self.report().await?;
            progress(&report);
            match readiness(&self.dir, &report, until, wait) {
                Some(Ok(())) => return self.ask(Request::AwaitServices).await.map(drop),
                Some(result) => return result,
                None => tokio::time::sleep(POLL).await,
            }
        }
    }

    /// Cancelled when a `down` request arrives.
    pub fn stopping(&self) -> CancellationToken {
        self.stop.clone()
    }

    /// Kills every node, for a cluster whose data nobody will need, and returns when none is left.
    /// The lock as in `stop`.
    pub async fn kill(self) -> File {
        let report = self.report().await;

        let nodes = report.iter().flat_map(|report| {
            report
                .nodes()
                .map(|(region, node)| NodeKey::new(&region.name, node.id))
        });
        let nodes = nodes.collect();
        let _ = self
            .ask(Request::Fault {
                action: Action::Kill,
                nodes,
            })
            .await;
        self.stop().await
    }

    /// Stops every node and returns when none is left. `down`, in another process, waits for the
    /// lock that comes back: a process that has nothing else to do keeps it until the kernel takes
    /// it, so that nothing is left when `down` returns.
    pub async fn stop(mut self) -> File {
        self.stop.cancel();
        // The gateway and the control socket outlive the nodes: calls under way are answered, and
        // `status` shows who has not stopped yet.
        let _ = (&mut self.supervisor).await;
        self.tasks.shutdown().await;
        if let Some(emulator) = self.emulator {
            emulator.stop().await;
        }
        let _ = std::fs::remove_file(self.dir.socket(&self.cluster.deployment));
        self.lock
    }
}
