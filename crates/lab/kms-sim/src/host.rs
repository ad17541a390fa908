//! One machine: a disk and a clock that stay, and a node process that comes and goes. The process
//! is a tokio runtime of one thread with paused time; it runs only when the simulation gives it a
//! step, and a crash drops it where it stands.

use crate::address::{Address, Endpoint};
use crate::answer::answer;
use crate::clock::{NodeClock, WorldClock};
use crate::disk::SimDisk;
use crate::links::{Exit, MessageLink};
use crate::message::Request;
use crate::net::Net;
use kms_crypto::{KeyPin, RootKey, SigningKey};
use kms_engine::{
    EngineConfig,
    group::Group,
    simulation::{Parts, SimulatedNode},
};
use kms_raft::{
    Applied, LogWriter, NodeHistory, Peer, Raft, Storage, StorageError, StorageOptions, Tuning,
    raft_config,
};
use kms_state::{Directory, State};
use kms_transport::{CallError, NodeHandler};
use openraft::async_runtime::watch::WatchReceiver;
use std::any::Any;
use std::future::Future;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::runtime::{Builder, Runtime};
use tokio::sync::watch;

/// Where a node keeps everything on its disk.
const DATA_DIR: &str = "/data";
/// Small files, so that logs roll.
const SEGMENT_BYTES: u64 = 48 << 10;
/// Small, so that entries are read back from the disk.
const CACHE_BYTES: usize = 24 << 10;
/// Small numbers, so that logs are purged and those who were away get snapshots.
const TUNING: Tuning = Tuning {
    snapshot_every_entries: 80,
    kept_entries: 20,
    message_entries: 64,
    install_timeout_ms: 5_000,
};

/// One thread, and time that moves only when everybody waits. tokio's watch channels wake by random
/// numbers of the runtime, which can be seeded only under `--cfg tokio_unstable`.
fn paused_runtime() -> std::io::Result<Runtime> {
    let mut builder = Builder::new_current_thread();
    builder.enable_time().start_paused(true);
    #[cfg(tokio_unstable)]
    {
        let mut seed = [0; 8];
        kms_raft::simulation::fill(&mut seed);
        builder.rng_seed(tokio::runtime::RngSeed::from_bytes(&seed));
    }
    builder.build()
}

/// What a node is configured with.
pub(crate) struct Setup {
    pub(crate) config: EngineConfig,
    pub(crate) root: Option<Arc<RootKey>>,
    pub(crate) signing: Arc<SigningKey>,
    /// How many nodes each Region has.
    pub(crate) nodes: Vec<u64>,
    /// The directory that a Region comes in with.
    pub(crate) joining: Option<Directory>,
}

/// A machine.
pub(crate) struct Host {
    pub(crate) address: Address,
    pub(crate) disk: SimDisk,
    pub(crate) skew_ms: Arc<AtomicI64>,
    setup: Setup,
    world: WorldClock,
    net: Net,
    /// How long its serving leases last.
    lease: Duration,
    process: Option<Process>,
    life: u64,
    /// How many machines were at this address before: each has a certificate of its own.
    replaced: u64,
    /// Its disk is damaged: it is not started before it has another.
    pub(crate) broken: bool,
}

struct Process {
    runtime: Runtime,
    node: SimulatedNode,
    applied: watch::Receiver<Arc<Applied>>,
    failed: Arc<AtomicBool>,
    /// Why consensus ended although storage did not fail.
    ended: Arc<OnceLock<String>>,
}

/// Why a node does not start.
#[derive(Debug, thiserror::Error)]
pub(crate) enum StartError {
    /// Its storage does not open.
    #[error(transparent)]
    Storage(#[from] StorageError),
    /// Its runtime or consensus does not start.
    #[error("{0}")]
    Other(String),
    /// It panics, as openraft does on a log that contradicts itself.
    #[error("it panics: {0}")]
    Panicked(String),
}

async fn watch_consensus(
    group: Group,
    disk: SimDisk,
    failed: Arc<AtomicBool>,
    ended: Arc<OnceLock<String>>,
) {
    let why = group.consensus_end().await;
    // Storage that fails ends consensus as well. Only an end without that breaks a rule (H1).
    if !failed.swap(true, Ordering::Relaxed) && !disk.is_failing() {
        drop(ended.set(why));
    }
}

fn message_of(panic: &(dyn Any + Send)) -> String {
    let text = panic.downcast_ref::<String>().map(String::as_str);
    text.or_else(|| panic.downcast_ref::<&str>().copied())
        .unwrap_or("?")
        .to_owned()
}

fn other(error: impl std::fmt::Display) -> StartError {
    StartError::Other(error.to_string())
}

impl Host {
    pub(crate) fn new(
        address: Address,
        setup: Setup,
        disk: SimDisk,
        world: WorldClock,
        net: Net,
        lease: Duration,
    ) -> Self {
        Self {
            address,
            disk,
            skew_ms: Arc::default(),
            setup,
            world,
            net,
            lease,
            process: None,
            life: 0,
            replaced: 0,
            broken: false,
        }
    }

    /// Starts the process.
    pub(crate) fn start(&mut self) -> Result<(), StartError> {
        self.life += 1;
        let endpoint = self.endpoint();
        self.net.joined(endpoint);
        let runtime = paused_runtime().map_err(other)?;
        let failed = Arc::new(AtomicBool::new(false));
        let ended = Arc::default();
        // A process that panics while it starts has not started; what it leaves behind is dropped
        // with its runtime.
        let opening = AssertUnwindSafe(|| runtime.block_on(self.open(endpoint, failed.clone())));
        match catch_unwind(opening)
            .unwrap_or_else(|panic| Err(StartError::Panicked(message_of(&*panic))))
        {
            Ok((node, applied)) => {
                let group = node.group.clone();
                let disk = self.disk.clone();
                runtime.spawn(watch_consensus(
                    group,
                    disk,
                    failed.clone(),
                    Arc::clone(&ended),
                ));
                self.process = Some(Process {
                    runtime,
                    node,
                    applied,
                    failed,
                    ended,
                });
                Ok(())
            }
            Err(error) => {
                self.net.left(self.address);
                self.disk.detach();
                // As after a kill: what it had written is there, and its remains write no more.
                drop(runtime);
                self.disk.survive_kill();
                Err(error)
            }
        }
    }

    async fn open(
        &self,
        endpoint: Endpoint,
        failed: Arc<AtomicBool>,
    ) -> Result<(SimulatedNode, watch::Receiver<Arc<Applied>>), StartError> {
        let disk = self.disk.clone();
        let config = self.setup.config.clone();
        let options = StorageOptions {
            disk: Arc::new(disk.clone()),
            engine: Arc::new(disk.clone()),
            fatal: Arc::new(move |error| {
                tracing::info!(%error, "storage failed, the process ends");
                failed.store(true, Ordering::Relaxed);
            }),
            writer: LogWriter::Task {
                delay: Arc::new(move || disk.delay()),
            },
            rules: &kms_model::seeded::Bent,
            segment_bytes: SEGMENT_BYTES,
            cache_bytes: CACHE_BYTES,
            // Snapshots come more often than on a real disk.
            snapshot_records_per_entry: 8,
            knows: kms_state::Level::NEWEST,
        };
        let storage = Storage::open_on(Path::new(DATA_DIR), config.node, options)?;
        let Storage {
            log,
            machine,
            applied,
            inbox,
        } = storage;
        let mut nonce = [0; 16];
        kms_raft::simulation::fill(&mut nonce);
        let positions = log.positions(applied.borrow().log_id, nonce);
        let leases = log.leases(self.lease);
        let exit = Exit {
            net: self.net.clone(),
            from: endpoint,
            positions: positions.clone(),
            leases: leases.clone(),
        };
        let settings = Arc::new(raft_config(config.region.as_str(), TUNING).map_err(other)?);
        let raft = Raft::new(config.node, settings, exit.clone(), log, machine)
            .await
            .map_err(other)?;
        let node = SimulatedNode::start(Parts {
            config,
            key: endpoint.key,
            raft,
            applied: applied.clone(),
            positions,
            leases,
            inbox,
            client: Arc::new(exit.clone()),
            link: Arc::new(MessageLink::new(exit, self.setup.nodes.clone())),
            clock: Arc::new(NodeClock::new(
                self.world.clone(),
                self.skew_ms.clone(),
                self.address.node,
            )),
            root: self.setup.root.clone(),
            signing: self.setup.signing.clone(),
            joining: self.setup.joining.clone(),
        });
        Ok((node, applied))
    }

    /// Lets the process run for so long.
    pub(crate) fn step(&self, ms: u64) {
        if let Some(process) = &self.process {
            // Whenever all tasks wait, paused time moves to the next timer, at last to this one.
            process
                .runtime
                .block_on(async { tokio::time::sleep(Duration::from_millis(ms)).await });
        }
    }

    fn endpoint(&self) -> Endpoint {
        let incarnation = self.setup.config.incarnation;
        Endpoint {
            address: self.address,
            life: self.life,
            incarnation,
            key: KeyPin::of(format!("{} {}", self.address, self.replaced).as_bytes()),
        }
    }

    /// Hands a call to the process; false when none runs. Calls of another incarnation or history
    /// of its Region, and of nodes that are no members, are refused, as by the port of
    /// kms-transport.
    pub(crate) fn take(
        &self,
        sender: Endpoint,
        history: NodeHistory,
        call: u64,
        request: Request,
    ) -> bool {
        let Some(process) = &self.process else {
            return false;
        };
        let node = process.node.clone();
        let net = self.net.clone();
        let own = self.endpoint();
        let from = sender.address;
        // Messages between Regions say themselves whose they are (rule 13).
        let refused = if matches!(request, Request::RegionMessage(_) | Request::RegionEcho) {
            None
        } else if sender.incarnation != own.incarnation {
            Some(CallError::Refused("of another incarnation".to_owned()))
        } else if let Err(participation) = node.group.compare_history(history) {
            Some(CallError::OtherHistory(participation))
        } else if let Err(members) = NodeHandler::admits(&node.group, from.node, &sender.key) {
            Some(CallError::NotAMember(members))
        } else if request.is_raft() {
            node.group
                .join_history(history)
                .err()
                .map(CallError::Unreachable)
        } else {
            None
        };
        if let Some(refusal) = refused {
            net.reply(own, from, call, Err(refusal));
            return true;
        }
        process.runtime.spawn(async move {
            let answer = answer(node, from, request).await;
            net.reply(own, from, call, answer);
        });
        true
    }

    /// Runs a client's call on the node.
    pub(crate) fn spawn<F>(&self, work: impl FnOnce(SimulatedNode) -> F) -> bool
    where
        F: Future<Output = ()> + Send + 'static,
    {
        let Some(process) = &self.process else {
            return false;
        };
        process.runtime.spawn(work(process.node.clone()));
        true
    }

    /// True when storage failed, so that the process ends.
    pub(crate) fn has_failed(&self) -> bool {
        self.process
            .as_ref()
            .is_some_and(|process| process.failed.load(Ordering::Relaxed))
    }

    /// Why consensus ended by itself. A release build ends with it.
    pub(crate) fn consensus_end(&self) -> Option<&String> {
        self.process.as_ref()?.ended.get()
    }

    /// An empty disk, for a node that is to join its Region anew.
    pub(crate) fn replace_disk(&mut self) {
        self.drop_process();
        self.replaced += 1;
        self.disk.survive_kill();
        self.disk.wipe();
        self.disk.set_full(false);
        // The node joins a Region that has a history, and must not begin another one.
        self.setup.config.bootstrap = false;
        self.broken = false;
    }

    /// An empty disk and another configuration, for a Region that begins again.
    pub(crate) fn begin_again(&mut self, setup: Setup) {
        self.replace_disk();
        self.setup = setup;
    }

    /// The same for the first node of a Region that goes on from a backup (docs/adr/0035).
    pub(crate) fn go_on(
        &mut self,
        setup: Setup,
        index: u64,
        state: State,
    ) -> Result<(), StartError> {
        self.begin_again(setup);
        let peer = self.peer().ok_or_else(|| other("it is no member"))?;
        let applied = Applied::alone(self.address.node, peer, index, state);
        kms_raft::found_on(&Arc::new(self.disk.clone()), Path::new(DATA_DIR), &applied)?;
        Ok(())
    }

    /// How the other nodes of the Region reach it.
    pub(crate) fn peer(&self) -> Option<Peer> {
        self.setup.config.members.get(&self.address.node).cloned()
    }

    /// The process ends at once, whatever it was doing.
    pub(crate) fn kill(&mut self) {
        self.drop_process();
        self.disk.survive_kill();
    }

    /// The machine ends at once, and what no fsync covered may be gone.
    pub(crate) fn cut_power(&mut self) {
        self.drop_process();
        self.disk.survive_power_cut();
    }

    fn drop_process(&mut self) {
        // The network and the disk first: tasks that are dropped must not send or write any more.
        self.net.left(self.address);
        self.disk.detach();
        self.process = None;
    }

    pub(crate) fn is_up(&self) -> bool {
        self.process.is_some()
    }

    pub(crate) fn life(&self) -> u64 {
        self.life
    }

    pub(crate) fn node(&self) -> Option<&SimulatedNode> {
        self.process.as_ref().map(|process| &process.node)
    }

    /// The term in which the node leads its Region, by its own account. Asked after every step, so
    /// without the whole status of the node.
    pub(crate) fn term_as_leader(&self) -> Option<u64> {
        let group = &self.node()?.group;
        let metrics = group.raft().metrics();
        group
            .is_leader()
            .then(|| metrics.borrow_watched().current_term)
    }

    /// What the process has applied.
    pub(crate) fn applied(&self) -> Option<Arc<Applied>> {
        self.process
            .as_ref()
            .map(|process| process.applied.borrow().clone())
    }
}
