//! What a node opens, in this order: keys and certificates, ports, the audit log, storage,
//! consensus. What is wrong with the first of them is said before anything is written.

use kms_admin::OperatorOrders;
use kms_archive::{Archive, ArchiveError};
use kms_audit::{AuditLog, AuditOptions, Copies, Memory, Retention, Search};
use kms_crypto::KeyPin;
use kms_engine::{
    clock::{Clock, SkewedClock, SystemClock},
    disturbance::Disturbances,
    entropy::OsEntropy,
    group::{Group, GroupParts, RegionInput, Rest},
    keyring::RegionKeyRing,
    signing_keys::SigningKeys,
};
use kms_http::ApiPort;
use kms_ops::Settings;
use kms_pki::{TlsError, api_tls::ApiTls};
use kms_raft::{Elections, LEASE, Storage, StorageOptions, Tuning, raft_config};
use kms_state::{RegionClock, State};
use kms_transport::{CurrentTls, Dialer, NodeClient, PeerLinks, RaftNetwork, TonicRegionLink};
use kms_types::Entropy;
use parking_lot::RwLock;
use std::{
    net::SocketAddr,
    path::{Path, PathBuf},
    sync::Arc,
};
use tokio::{
    net::TcpListener,
    sync::{mpsc, watch},
};

use super::{Inlets, Node, NodeError, mode};
use crate::{
    api::xks_proxy::Tenant,
    audit::{countersigned::RememberedLogs, forwarded::ForwardedChanges, scrub::AuditScrub},
    backup::BackupPlan,
    config::{NodeConfig, invitation::Invitation},
    host::{
        data_dir::{self, DataDirError},
        file_changes::UnusableFiles,
        space::Space,
    },
    keys::{
        certificates::{Certificates, load_identity, renew_own},
        key_stores::CustomKeyStores,
        root_key_files::RootKeyFiles,
        root_keys::KeyFiles,
        root_tokens::RootTokens,
        seal_status::SealStatus,
        seed_files::{SigningKeyFiles, read_recovery_key},
        tokens::Logins,
    },
    region::{
        founding::Founding, peer_histories::PeerHistories, readiness::Readiness,
        rollback_check::RollbackCheck, startup_records::StartupRecords,
    },
    telemetry::{
        task_alarms,
        traces::{Exporter, Traces},
    },
};

/// Messages of other Regions that may wait for the leader's machine; more are refused and resent by
/// their senders.
const REGION_INBOX: usize = 4096;
/// Of each remembered log: 64 million records in 2 GiB.
const REMEMBERED_FILES: usize = 64;
/// Audit files that a node of a local cluster keeps: nobody looks after its disk.
const LOCAL_AUDIT_MIB: u64 = 1024;
impl Node {
    pub(super) async fn open(
        config: NodeConfig,
        disturbances: Disturbances,
    ) -> Result<(Self, Inlets), NodeError> {
        // What the operator gave: keys, certificates, ports.
        let mut root_key = RootKeyFiles::open(&config)?;
        // An unusable file is refused before anything is written.
        root_key.as_ref().map(RootKeyFiles::keys).transpose()?;
        let signing_key = SigningKeyFiles::of(&config);
        let signing = Arc::new(signing_key.read()?);
        let tls_files = config.delivered.tls_files(&config.tls);
        let settings = read_settings(&config)?;
        let recovery = read_recovery_key(&config)?;
        // A node whose certificate ended while it was off would find nobody.
        if let Err(error) = renew_own(
            &config.region,
            &tls_files,
            &config.data_dir,
            SystemClock.now(),
        ) {
            tracing::warn!(%error, "this node cannot renew its own certificate");
        }
        let tls = load_identity(&tls_files, &config.data_dir)?;
        let tls = CurrentTls::from(tls);
        let operators = Arc::new(read_operators(&tls_files.ca)?);
        let api_tls = match config.clone().with_delivered_files().api_tls {
            Some(files) => Some(Arc::new(ApiTls::load(files).await?)),
            None => None,
        };
        let clock: Arc<dyn Clock> = match config.local {
            Some(_) => Arc::new(SkewedClock(disturbances.clone())),
            None => Arc::new(SystemClock),
        };
        let backups = BackupPlan::open(&config, clock.clone()).map_err(NodeError::Backup)?;
        let audit_archive = open_audit_archive(&config, clock.clone())?;
        let (traces, traced) = open_traces(&config).unzip();
        let api = listen(config.listen.api, "api").await?;
        let health = match config.listen.health {
            Some(address) => Some(listen(address, "health").await?),
            None => None,
        };
        let ready = watch::Sender::new(false);
        let xks_proxy = open_xks_proxy(&config, ready.subscribe()).await?;
        let cluster = listen(config.listen.cluster, "cluster").await?;
        // What this node has written before.
        let space = Space::of(&config.data_dir).map_err(|source| DataDirError::Io {
            path: config.data_dir.clone(),
            source,
        })?;
        let space = Arc::new(space);
        let audit = open_audit(&config, &space)?;
        let audit_copies = Arc::new(copies_of_others(&config, &space));
        let audit_search = Search::new(audit_directory(&config));
        let audit_search = Arc::new(audit_search.with_reserve(space.audit_reserve_bytes()));
        let options = StorageOptions {
            knows: config.release().knows,
            ..StorageOptions::default()
        };
        let storage = Storage::open_on(&config.data_dir, config.node, options)?;

        // The ways to other nodes, and consensus over them.
        let dialer = dialer(&config, &tls);
        let snapshots = storage.inbox.clone();
        let (region_inbox, region_messages) = mpsc::channel(REGION_INBOX);
        let link = Arc::new(TonicRegionLink::new(config.peer_regions(), &dialer));
        let outside = Outside {
            link: link.clone(),
            dialer: &dialer,
            key: tls.now().key(),
            clock: clock.clone(),
            region_inbox,
            audit: audit.clone(),
            search: audit_search.clone(),
            copies: audit_copies.clone(),
            memory: open_memory(&config, &space)?,
            signing: signing.clone(),
        };
        let group = join_group(&config, storage, outside).await?;
        // Only now is the log applied, and the stored state alone may be old or empty. The node
        // takes no part yet.
        let state = group.applied().state.clone();
        mode::check(&config, &group).await?;
        check_clock(&config, &state)?;
        // After both checks, so that a refused start records nothing.
        data_dir::record_mode(&config)?;
        let invitation = read_invitation(&config, &state)?;
        let newest = Some(signing.newest().verifying());
        let has_invited_key = invitation
            .iter()
            .all(|it| it.check(&config, newest).is_ok());
        let certificates =
            Certificates::new(&config, tls.clone(), operators.clone(), clock.clone());
        certificates.trust(&state);
        let rollback = Arc::new(RollbackCheck::new(group.clone()).await);
        let startup_records = StartupRecords::new(
            group.clone(),
            operators.clone(),
            &config,
            invitation.as_ref(),
        );
        let inlets = Inlets {
            api,
            api_tls,
            health,
            xks_proxy,
            cluster,
            tls,
            snapshots,
            traced,
            region_messages,
        };
        root_key
            .iter_mut()
            .for_each(|it| it.follow(&state.root_keys()));
        let roots = root_key.as_ref().map_or(Ok(None), RootKeyFiles::keys)?;
        let keyring = Arc::new(RegionKeyRing::new(roots, signing.clone()));
        let key_files = KeyFiles {
            group: group.clone(),
            keyring: keyring.clone(),
            seal: SealStatus::open(&config.data_dir, root_key.as_ref()),
            root_key: root_key.map(RwLock::new),
            signing_key,
            turn: Default::default(),
            unusable: UnusableFiles::default(),
        };
        let key_files = Arc::new(key_files);
        let logins = Arc::new(Logins {
            group: group.clone(),
            refused_here: config.data_dir.join("refused-pins"),
        });
        let key_stores = CustomKeyStores::open(&config, keyring.clone(), logins.clone());
        let readiness = Readiness::new(
            group.clone(),
            space.clone(),
            keyring.clone(),
            rollback.clone(),
            ready,
        );
        let node = Self {
            founding: Arc::new(Founding::new(
                config.clone(),
                group.clone(),
                link.clone(),
                has_invited_key,
            )),
            peer_histories: Arc::new(PeerHistories::new(group.clone(), link.clone(), rollback)),
            startup_records: Arc::new(startup_records),
            settings: Arc::new(settings),
            keyring,
            root_tokens: Arc::new(RootTokens::new(key_files.clone(), logins)),
            key_files,
            key_stores: Arc::new(key_stores.map_err(NodeError::KeyStores)?),
            invitation,
            readiness: Arc::new(readiness),
            space,
            usage: Arc::default(),
            link,
            config,
            group,
            audit_scrub: Arc::new(AuditScrub::new(audit.clone(), audit_copies.clone())),
            audit,
            audit_archive,
            audit_copies,
            audit_search,
            covered: Arc::default(),
            traces,
            clock,
            disturbances,
            signing,
            operators,
            certificates: Arc::new(certificates),
            backups: backups.map(Arc::new),
            recovery,
        };
        Ok((node, inlets))
    }
}

/// What the group needs beside its storage.
struct Outside<'a> {
    dialer: &'a Dialer,
    link: Arc<TonicRegionLink>,
    key: KeyPin,
    clock: Arc<dyn Clock>,
    region_inbox: mpsc::Sender<RegionInput>,
    audit: AuditLog,
    search: Arc<Search>,
    copies: Arc<Copies>,
    memory: Memory,
    signing: Arc<SigningKeys>,
}

/// Starts consensus on the storage. The node takes no part in it before it is admitted.
async fn join_group(
    config: &NodeConfig,
    storage: Storage,
    outside: Outside<'_>,
) -> Result<Group, NodeError> {
    let Outside {
        link,
        dialer,
        key,
        clock,
        region_inbox,
        audit,
        search,
        copies,
        memory,
        signing,
    } = outside;
    // Read before consensus takes the storage over and applies more.
    let covered = storage.applied.borrow().log_id;
    let nonce = (&mut OsEntropy as &mut dyn Entropy).array();
    let positions = storage.log.positions(covered, nonce);
    let own = positions.clone();
    let history = move || own.history();
    let links = PeerLinks::new(
        config.region.clone(),
        config.incarnation,
        history,
        dialer.clone(),
    );
    let leases = storage.log.leases(LEASE);
    let network = RaftNetwork::new(
        config.node,
        links.clone(),
        positions.clone(),
        leases.clone(),
    );
    let settings = raft_config(config.region.as_str(), Tuning::default())
        .map_err(|e| NodeError::Raft(e.to_string()))?;
    let settings = Arc::new(settings);
    let snapshots = storage.machine.snapshot_schedule();
    let raft = network
        .start(settings, storage.log, storage.machine)
        .await
        .map_err(|e| NodeError::Raft(e.to_string()))?;
    let recorder = ForwardedChanges {
        data_dir: config.data_dir.clone(),
        audit,
        remembered: Arc::new(RememberedLogs { memory, signing }),
        search,
        copies,
        region: config.region.clone(),
        applied: storage.applied.clone(),
        clock: clock.clone(),
    };
    Ok(Group::new(GroupParts {
        node: config.node,
        key,
        release: config.release(),
        levels: config.level_policy(),
        elections: Elections::new(raft.clone(), positions.clone(), config.election),
        regions: link,
        raft,
        positions,
        leases,
        asks: config.read_index_question(),
        applied: storage.applied,
        snapshots,
        client: Arc::new(NodeClient::new(links)),
        clock,
        rest: Rest::default(),
        region_inbox,
        records: Arc::new(recorder),
    }))
}

/// By whom operators' commands are certified.
fn read_operators(authority: &Path) -> Result<OperatorOrders, NodeError> {
    let text = kms_os::file::read(authority).map_err(|source| TlsError::File {
        path: authority.to_owned(),
        source,
    })?;
    Ok(OperatorOrders::from_pem(&text)?)
}

/// What decisions about calls depend on.
fn read_settings(config: &NodeConfig) -> Result<Settings, NodeError> {
    let root = config.attestation_root.as_deref();
    Ok(Settings {
        attestation_root: root.map(read_attestation_root).transpose()?,
        ..config.settings()
    })
}

/// A Region whose clock was moved by hand is never served by a normal node.
fn check_clock(config: &NodeConfig, state: &State) -> Result<(), NodeError> {
    let has = state.clock();
    let asked = config.clock();
    let differ = matches!(has, RegionClock::Real) != matches!(asked, RegionClock::Real);
    if state.is_bootstrapped() && differ {
        Err(NodeError::Clock { has, asked })
    } else {
        Ok(())
    }
}

/// The first certificate of a PEM file, in DER.
fn read_attestation_root(path: &Path) -> Result<Vec<u8>, NodeError> {
    let fail = |why: String| NodeError::AttestationRoot {
        path: path.to_owned(),
        why,
    };
    let text = kms_os::file::read(path).map_err(|e| fail(e.to_string()))?;
    kms_pki::certificate_from_pem(&text).ok_or_else(|| fail("no PEM certificate".into()))
}

pub(super) fn audit_directory(config: &NodeConfig) -> PathBuf {
    config.data_dir.join("audit")
}

/// How much of an audit log stays, this node's and each of which it has copies.
pub(super) fn audit_retention(config: &NodeConfig) -> Retention {
    let keep_mib = config
        .audit_keep_mib
        .or_else(|| config.local.as_ref().map(|_| LOCAL_AUDIT_MIB));
    Retention {
        most_bytes: keep_mib.map(|mib| mib << 20),
        days: config.audit_keep_days,
    }
}

/// What records of other nodes leave free. More than calls need: their own records come first.
fn reserve_of_others(space: &Space) -> u64 {
    2 * space.reserve_bytes()
}

fn copies_of_others(config: &NodeConfig, space: &Space) -> Copies {
    let directory = config.data_dir.join("audit-copies");
    Copies::new(directory, audit_retention(config), reserve_of_others(space))
}

fn open_memory(config: &NodeConfig, space: &Space) -> Result<Memory, NodeError> {
    let directory = config.data_dir.join("remembered");
    let opened = Memory::open(&directory, REMEMBERED_FILES, reserve_of_others(space));
    let failed = |source| DataDirError::Io {
        path: directory.clone(),
        source,
    };
    Ok(opened.map_err(failed)?)
}

fn open_audit_archive(
    config: &NodeConfig,
    clock: Arc<dyn Clock>,
) -> Result<Option<Archive>, NodeError> {
    let Some(archive) = &config.audit_archive else {
        return Ok(None);
    };
    let writer = format!("{}-audit-{}", config.region, config.node);
    let clock = Arc::new(move || clock.now());
    let opened = Archive::open(archive.to.clone(), &writer, &archive.bucket(), clock);
    let failed = |error: ArchiveError| NodeError::AuditArchive(error.into());
    opened.map(Some).map_err(failed)
}

/// Calls are answered without a collector as well.
fn open_traces(config: &NodeConfig) -> Option<(Traces, Exporter)> {
    let traces = config.traces.as_ref()?;
    let opened = Traces::open(traces, &config.region, config.node);
    opened
        .inspect_err(|error| task_alarms::never_started("export traces", error))
        .ok()
}

fn open_audit(config: &NodeConfig, space: &Space) -> Result<AuditLog, NodeError> {
    let dir = audit_directory(config);
    data_dir::private_dir(&dir)?;
    let options = AuditOptions {
        rotate_bytes: config.audit_file_mib << 20,
        reserve_bytes: space.audit_reserve_bytes(),
        new_id: (&mut OsEntropy as &mut dyn Entropy).array(),
        ..AuditOptions::default()
    };
    Ok(AuditLog::open_with(dir, config.node, options)?)
}

async fn open_xks_proxy(
    config: &NodeConfig,
    ready: watch::Receiver<bool>,
) -> Result<Option<(ApiPort, Vec<Tenant>)>, NodeError> {
    let Some(proxy) = &config.xks_proxy else {
        return Ok(None);
    };
    let failed = |why: String| NodeError::KeyStores(format!("[xks_proxy] {why}"));
    let tenants: Result<_, _> = proxy.tenants.iter().map(Tenant::open).collect();
    let tls = ApiTls::load(proxy.tls.clone()).await;
    let port = ApiPort {
        ready,
        tls: Some(Arc::new(tls.map_err(|error| failed(error.to_string()))?)),
        listener: listen(proxy.listen, "xks_proxy").await?,
        options: crate::api::file_budget::port_options(config),
        proxies: config.proxies(),
    };
    Ok(Some((port, tenants.map_err(failed)?)))
}

async fn listen(address: SocketAddr, what: &'static str) -> Result<TcpListener, NodeError> {
    kms_os::net::listen(address)
        .await
        .map_err(|source| NodeError::Listen {
            address,
            what,
            source,
        })
}

/// Connects directly, except in a local cluster that may disturb the connections between its nodes.
fn dialer(config: &NodeConfig, tls: &CurrentTls) -> Dialer {
    match config.local.as_ref().and_then(|local| local.exit) {
        Some(exit) => Dialer::through(tls.clone(), exit),
        None => Dialer::direct(tls.clone()),
    }
}

/// Needed for the first entry of the Region's life only.
fn read_invitation(config: &NodeConfig, state: &State) -> Result<Option<Invitation>, NodeError> {
    let Some(path) = &config.invitation else {
        return Ok(None);
    };
    match Invitation::read(path) {
        Ok(invitation) => {
            if !state.is_bootstrapped() {
                invitation.check(config, None)?;
            }
            Ok(Some(invitation))
        }
        Err(error) if state.is_bootstrapped() => {
            tracing::warn!(%error, "the invitation is not needed any more and cannot be read");
            Ok(None)
        }
        Err(error) => Err(error.into()),
    }
}
