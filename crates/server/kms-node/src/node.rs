//! One node from start to end: run it, hand over the lead, stop in order.
//!
//! What is opened, and in which order, is in `node/open.rs`; which tasks run is in `node/tasks.rs`.

mod mode;
mod open;
mod tasks;

use futures::future::BoxFuture;
use kms_admin::OperatorOrders;
use kms_archive::Archive;
use kms_audit::{AuditError, AuditLog, Copies, Search};
use kms_crypto::{RecoveryKey, SelfTestError, self_test};
use kms_engine::{
    bootstrap::{BootstrapError, bootstrap},
    clock::Clock,
    disturbance::{Disturbance, Disturbances},
    group::{Group, RegionInput},
    keyring::RegionKeyRing,
    signing_keys::SigningKeys,
    usage::{self, UsageLog},
};
use kms_http::ApiPort;
use kms_ops::Settings;
use kms_os::platform::{ServiceState, notify_service_manager};
use kms_pki::{
    TlsError,
    api_tls::{ApiTls, ApiTlsError},
};
use kms_raft::{SnapshotInbox, StorageError};
use kms_rootkey::RootKeyError;
use kms_state::RegionClock;
use kms_transport::{CurrentTls, ServeError, TonicRegionLink};
use kms_types::{ModeMismatch, NodeId, RegionMode};
use std::{io, net::SocketAddr, path::PathBuf, sync::Arc, time::Duration};
use tokio::{net::TcpListener, sync::mpsc};
use tokio_util::{sync::CancellationToken, task::AbortOnDropHandle};

use crate::{
    api::xks_proxy::Tenant,
    audit::{countersigned::Covered, scrub::AuditScrub},
    backup::{BackupPlan, BoxError},
    config::{
        ConfigError, NodeConfig,
        invitation::{Invitation, InvitationError},
    },
    host::{
        data_dir::{self, DataDirError},
        space::{self, Space},
    },
    keys::{
        certificates::Certificates, key_stores::CustomKeyStores, root_keys::KeyFiles,
        root_tokens::RootTokens, seed_files::SeedFileError,
    },
    region::{
        founding::Founding, peer_histories::PeerHistories, readiness::Readiness,
        startup_records::StartupRecords,
    },
    telemetry::{
        task_alarms,
        traces::{Exporter, Traces},
    },
};

/// Longest wait for another node to take over the lead before this one stops.
const HANDOVER: Duration = Duration::from_secs(3);
/// Longest wait of a node that stops for its stored state, which snapshot and log can replace.
const STORING: Duration = Duration::from_secs(30);

/// Why a node cannot run.
#[derive(Debug, thiserror::Error)]
pub enum NodeError {
    /// The configuration contradicts itself.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// The cryptography does not compute what it should.
    #[error("self-test failed")]
    SelfTest(#[from] SelfTestError),
    /// The data directory belongs to another node.
    #[error(transparent)]
    DataDir(#[from] DataDirError),
    /// The Region cannot join with its invitation.
    #[error(transparent)]
    Invitation(#[from] InvitationError),
    /// The root key cannot be read.
    #[error("root key")]
    RootKey(#[from] RootKeyError),
    /// The signing key, or the recovery key of a local cluster, cannot be read.
    #[error(transparent)]
    SigningKey(#[from] SeedFileError),
    /// The root certificate of attestation documents cannot be read.
    #[error("attestation root `{}`: {why}", path.display())]
    AttestationRoot {
        /// The file.
        path: PathBuf,
        /// Why.
        why: String,
    },
    /// The place for backups, or whoever can open them.
    #[error("[backup]")]
    Backup(#[source] BoxError),
    /// The place for full audit files.
    #[error("[audit_archive]")]
    AuditArchive(#[source] BoxError),
    /// The certificates cannot be used.
    #[error("tls")]
    Tls(#[from] TlsError),
    /// The API port cannot speak TLS.
    #[error("api_tls")]
    ApiTls(#[from] ApiTlsError),
    /// A file of a cluster or a proxy cannot be used.
    #[error("{0}")]
    KeyStores(String),
    /// The storage cannot be opened.
    #[error("storage")]
    Storage(#[from] StorageError),
    /// The audit log cannot be opened.
    #[error("audit log")]
    Audit(#[from] AuditError),
    /// A port cannot be used.
    #[error("cannot listen on {address} ({what})")]
    Listen {
        /// The address.
        address: SocketAddr,
        /// Which port it is.
        what: &'static str,
        /// Why.
        #[source]
        source: io::Error,
    },
    /// The consensus library refuses its settings or its storage.
    #[error("raft: {0}")]
    Raft(String),
    /// The data directory is of a Region with another kind of clock.
    #[error(
        "the Region was created with {} clock, but this node is configured for {} clock",
        kind(*has),
        kind(*asked)
    )]
    Clock {
        /// The Region's.
        has: RegionClock,
        /// The configuration's.
        asked: RegionClock,
    },
    /// The data directory is of a Region in the other mode.
    #[error(transparent)]
    Mode(#[from] ModeMismatch),
    /// The data directory records no mode, and a member runs in the other one.
    #[error(
        "node {node} of this Region runs in {} mode, and this node would not: a Region's nodes \
         must all have [local], or none. Correct this configuration. If that of node {node} is \
         wrong instead, stop that node, start this one, and then replace that node",
        mode.as_str()
    )]
    MemberMode {
        /// The member.
        node: NodeId,
        /// Its mode.
        mode: RegionMode,
    },
    /// The Region cannot be created.
    #[error(transparent)]
    Bootstrap(#[from] BootstrapError),
    /// The cluster port failed.
    #[error(transparent)]
    Serve(#[from] ServeError),
    /// Consensus ended by itself: without it a node would look alive, and take no part.
    #[error("consensus stopped: {0}")]
    ConsensusEnded(String),
    /// A task ended that should not have.
    #[error("a task of the node ended unexpectedly")]
    TaskEnded,
}

fn kind(clock: RegionClock) -> &'static str {
    match clock {
        RegionClock::Real => "a real",
        RegionClock::Virtual { .. } => "a virtual",
    }
}

/// Runs a node until `stop` completes, then hands over the lead and shuts down in order.
/// `disturbances` are what a cluster for tests does to the node; one that is not configured as part
/// of such a cluster ignores them.
///
/// Neither generic nor `async`, so that a node is compiled in this crate, and not in each one that
/// runs it.
pub fn run_node(
    config: NodeConfig,
    disturbances: Disturbances,
    mut stop: BoxFuture<'static, ()>,
) -> BoxFuture<'static, Result<(), NodeError>> {
    Box::pin(async move {
        let disturbances = match config.local {
            Some(_) => disturbances,
            None => Disturbance::none(),
        };
        task_alarms::clear_all();
        config.check()?;
        config.check_api_is_encrypted()?;
        // Before a key is touched (E5). A local supervisor tests this program once for all of its
        // nodes, because the test is a third of a start.
        if config.needs_self_test(std::env::var_os("MERIDIAN_SELF_TESTED").as_deref()) {
            self_test()?;
        }
        data_dir::check_writable(&config.data_dir)?;
        data_dir::check_persistent(&config)?;
        data_dir::make_private(&config.data_dir)?;
        // Before anything is opened: what is half written on a full disk looks damaged.
        tokio::select! {
            room = space::until_room(&config.data_dir) => room.map_err(|source| DataDirError::Io {
                path: config.data_dir.clone(),
                source,
            })?,
            () = &mut stop => return Ok(()),
        }
        data_dir::claim(&config)?;
        let extending = AbortOnDropHandle::new(tokio::spawn(extend_start_timeout()));
        let opened = Node::open(config, disturbances).await;
        drop(extending);
        if let Err(NodeError::Storage(error @ StorageError::Gap { .. })) = &opened {
            // Starting again brings nothing back: only another node has what is missing.
            tracing::error!(
                %error,
                "this node cannot rebuild its state: remove it from its Region, empty its data \
                 directory, and add it again"
            );
            // A service manager that waits for the start must learn that it has failed.
            if !kms_os::platform::is_start_awaited() {
                stop.await;
            }
            return opened.map(drop);
        }
        let (node, inlets) = opened?;
        node.run(inlets, stop).await
    })
}

/// Loading a large state may outlast the service manager's timeout. A load that hangs must
/// still fail the start, so this ends after half an hour.
async fn extend_start_timeout() {
    const PERIOD: Duration = Duration::from_secs(10);
    for _ in 0..180 {
        notify_service_manager(ServiceState::Starting(6 * PERIOD));
        tokio::time::sleep(PERIOD).await;
    }
    tracing::warn!(
        "still loading the state; under systemd, raise `TimeoutStartSec=` to wait longer"
    );
}

/// What is open while a node runs, shared by its tasks.
struct Node {
    config: NodeConfig,
    settings: Arc<Settings>,
    group: Group,
    founding: Arc<Founding>,
    peer_histories: Arc<PeerHistories>,
    startup_records: Arc<StartupRecords>,
    keyring: Arc<RegionKeyRing>,
    key_files: Arc<KeyFiles>,
    root_tokens: Arc<RootTokens>,
    key_stores: Arc<CustomKeyStores>,
    invitation: Option<Invitation>,
    audit: AuditLog,
    audit_archive: Option<Archive>,
    audit_copies: Arc<Copies>,
    audit_search: Arc<Search>,
    audit_scrub: Arc<AuditScrub>,
    covered: Arc<Covered>,
    traces: Option<Traces>,
    space: Arc<Space>,
    readiness: Arc<Readiness>,
    usage: Arc<UsageLog>,
    clock: Arc<dyn Clock>,
    disturbances: Disturbances,
    signing: Arc<SigningKeys>,
    recovery: Option<Arc<RecoveryKey>>,
    link: Arc<TonicRegionLink>,
    operators: Arc<OperatorOrders>,
    certificates: Arc<Certificates>,
    backups: Option<Arc<BackupPlan>>,
}

/// The order in which a node ends.
#[derive(Default)]
struct Ending {
    /// No more calls are taken.
    calls: CancellationToken,
    /// The last call has its answer.
    calls_ended: CancellationToken,
    /// Every task ends.
    all: CancellationToken,
}

/// Where calls and messages come in; one task takes over each.
struct Inlets {
    api: TcpListener,
    api_tls: Option<Arc<ApiTls>>,
    health: Option<TcpListener>,
    xks_proxy: Option<(ApiPort, Vec<Tenant>)>,
    cluster: TcpListener,
    tls: CurrentTls,
    snapshots: SnapshotInbox,
    traced: Option<Exporter>,
    /// Messages of other Regions and questions to them, while this node leads.
    region_messages: mpsc::Receiver<RegionInput>,
}

impl Node {
    async fn run(self, inlets: Inlets, stop: BoxFuture<'static, ()>) -> Result<(), NodeError> {
        let config = &self.config;
        tracing::info!(
            region = %config.region,
            node = config.node,
            api = %config.listen.api,
            cluster = %config.listen.cluster,
            "node opened"
        );
        let ending = Ending::default();
        let mut tasks = self.start(inlets, &ending);
        // This cannot wait for a quorum: the other nodes may be started after this one.
        notify_service_manager(ServiceState::Ready);
        let ended = tokio::select! {
            () = stop => Ok(()),
            error = self.create_region() => Err(error),
            error = tasks.first_end() => Err(error),
        };
        notify_service_manager(ServiceState::Stopping);
        // New calls are sent elsewhere first, and those under way end with their answers. They need
        // the cluster port and, where this node leads, its lead: these go only then.
        self.readiness.refuse();
        ending.calls.cancel();
        ending.calls_ended.cancelled().await;
        usage::flush(&self.group, &self.usage).await;
        hand_over(&self.group).await;
        ending.all.cancel();
        tasks.all_end().await;
        self.group.shutdown().await;
        until_stored(&self.group).await;
        if tokio::time::timeout(STORING, self.audit.close())
            .await
            .is_err()
        {
            tracing::warn!("the audit log will be recovered from its journal at the next start");
        }
        tracing::info!("node stopped");
        ended
    }

    /// Creates the Region if that is this node's part; completes only if it cannot.
    async fn create_region(&self) -> NodeError {
        let invitation = self.invitation.clone();
        let joining = invitation.map(|invitation| invitation.directory);
        let config = match self.config.engine() {
            Ok(config) => config,
            Err(error) => return error.into(),
        };
        match bootstrap(&config, &self.group, &self.keyring, joining).await {
            Ok(()) => std::future::pending().await,
            Err(error) => error.into(),
        }
    }
}

/// Consensus does not wait for its state machine, which writes the stored state as it ends.
async fn until_stored(group: &Group) {
    let mut applied = group.watch_applied();
    let ended = async { while applied.changed().await.is_ok() {} };
    if tokio::time::timeout(STORING, ended).await.is_err() {
        tracing::warn!("the stored state is incomplete: the next start will take longer");
    }
}

/// A leader that stops lets another voter take over first, so that writes pause for milliseconds
/// and not for an election.
async fn hand_over(group: &Group) {
    if !group.is_leader() {
        return;
    }
    let handed = tokio::select! {
        handed = tokio::time::timeout(HANDOVER, group.transfer_leader(None)) => handed,
        // The whole Region is being stopped.
        () = group.until_majority_is_gone() => return tracing::info!("no quorum for a handover"),
    };
    match handed {
        Ok(Ok(to)) => tracing::info!(to, "transferred leadership"),
        Ok(Err(error)) => tracing::warn!(%error, "cannot transfer leadership"),
        Err(_) => tracing::warn!("the leadership transfer timed out"),
    }
}
