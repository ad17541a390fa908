//! Groups of real nodes in this process: loopback TCP, real certificates, real storage in temporary
//! directories.

use crate::{
    clock::Clock,
    entropy::OsEntropy,
    group::{
        AuditRecords, Group, GroupParts, RegionInput, Rest, run_admission, run_pinning,
        run_raft_timers,
    },
};
use kms_admin::{AdminError, AdminHandler, BackupParts, admin_messages as admin};
use kms_pki::{TlsIdentity, authority::Authority};
use kms_raft::{FatalHook, Peer, Storage, Tuning, exit_process, raft_config};
use kms_state::{Command, Directory, Origin, Outcome, Proposal};
use kms_transport::{
    Access, ClusterServer, Dialer, KnownRegions, NodeClient, PeerLinks, RaftNetwork, Services,
    async_trait,
};
use kms_types::{DeploymentId, Entropy, Incarnation, NodeId, ProposalId, Region, Timestamp};
use openraft::async_runtime::watch::WatchReceiver;
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::Duration,
};
use tempfile::TempDir;
use tokio::{
    net::TcpListener,
    sync::{Mutex, MutexGuard, mpsc, watch},
    task::JoinHandle,
    time::{Instant, sleep},
};

/// Two cores and fsync: clusters of different tests take turns.
static TURN: Mutex<()> = Mutex::const_new(());

pub(super) const NOW: Timestamp = Timestamp::from_millis(1_770_000_000_000);
const PATIENCE: Duration = Duration::from_secs(20);

/// Of which incarnation the cluster's Region is.
pub(super) fn history() -> Incarnation {
    Incarnation::from_random([3; 16])
}

/// A clock that a test sets.
#[derive(Debug, Default)]
pub(super) struct TestClock {
    pub(super) calendar_ms: AtomicU64,
    /// Where its time since the boot stands still; that runs while this is zero.
    pub(super) stopped_ms: AtomicU64,
}

impl Clock for TestClock {
    fn now(&self) -> Timestamp {
        Timestamp::from_millis(self.calendar_ms.load(Ordering::Relaxed))
    }

    fn since_boot(&self) -> Duration {
        match self.stopped_ms.load(Ordering::Relaxed) {
            0 => crate::clock::SystemClock.since_boot(),
            stopped_ms => Duration::from_millis(stopped_ms),
        }
    }
}

/// Keeps who handed in which change; refuses them while it is told to.
#[derive(Debug, Default)]
pub(super) struct Forwarded {
    pub(super) seen: parking_lot::Mutex<Vec<(NodeId, &'static str)>>,
    pub(super) refuses: AtomicBool,
}

#[async_trait]
impl AuditRecords for Forwarded {
    async fn record(&self, from: NodeId, proposal: &Proposal) -> bool {
        self.seen.lock().push((from, proposal.command.name()));
        !self.refuses.load(Ordering::Relaxed)
    }
}

pub(super) struct TestNode {
    pub(super) group: Group,
    pub(super) peer: Peer,
    pub(super) clock: Arc<TestClock>,
    pub(super) inbox: mpsc::Receiver<RegionInput>,
    /// What others handed to it, as far as it is on record.
    pub(super) forwarded: Arc<Forwarded>,
    /// The other Regions that its port goes by.
    pub(super) regions: watch::Sender<KnownRegions>,
    stop: watch::Sender<bool>,
    server: JoinHandle<()>,
}

pub(super) struct TestCluster {
    pub(super) region: Region,
    pub(super) authority: Authority,
    pub(super) nodes: BTreeMap<NodeId, TestNode>,
    dirs: BTreeMap<NodeId, Arc<TempDir>>,
    /// Each node keeps its key, as its machine does.
    certificates: BTreeMap<NodeId, TlsIdentity>,
    peers: BTreeMap<NodeId, Peer>,
    tuning: Tuning,
    _turn: MutexGuard<'static, ()>,
}

pub(super) fn proposal(command: Command) -> Proposal {
    let entropy: &mut dyn Entropy = &mut OsEntropy;
    let id = ProposalId::from_random(entropy.array());
    Proposal {
        id,
        origin: Origin::Service { node: 1 },
        expect: None,
        command,
    }
}

pub(super) fn tick(ms: u64) -> Proposal {
    proposal(Command::Tick {
        now: Timestamp::from_millis(ms),
    })
}

pub(super) fn bootstrap(region: &Region) -> Proposal {
    proposal(Command::Bootstrap {
        identity_key: None,
        deployment: DeploymentId::from_random([1; 16]),
        region: region.clone(),
        incarnation: Incarnation::from_random([2; 16]),
        directory: Directory::default(),
        domain_keys: Vec::new(),
        level: kms_state::Level::NEWEST,
        clock: kms_state::RegionClock::Real,
    })
}

impl TestCluster {
    /// `count` voters, bootstrapped.
    pub(super) async fn start(count: NodeId) -> Self {
        Self::start_tuned(count, Tuning::default()).await
    }

    pub(super) async fn start_tuned(count: NodeId, tuning: Tuning) -> Self {
        let turn = TURN.lock().await;
        let mut cluster = Self {
            region: "us-east-1".parse().unwrap(),
            authority: Authority::generate(wall_clock()).unwrap(),
            nodes: BTreeMap::new(),
            dirs: BTreeMap::new(),
            certificates: BTreeMap::new(),
            peers: BTreeMap::new(),
            tuning,
            _turn: turn,
        };
        for node in 1..=count {
            cluster.run(node).await;
        }
        let members = cluster.peers.clone();
        cluster.node(1).group.until_admitted().await;
        cluster.node(1).group.initialize(members).await.unwrap();
        let first = bootstrap(&cluster.region);
        let outcome = cluster.node(1).group.propose_within(first, PATIENCE).await;
        assert_eq!(outcome, Ok(Outcome::Applied));
        cluster.until_settled().await;
        cluster
    }

    /// Waits for the entry that pins the members' keys, after which the log stands still.
    async fn until_settled(&self) {
        for node in self.nodes.values() {
            let is_pinned = || {
                node.group
                    .applied()
                    .membership
                    .nodes()
                    .filter(|(_, it)| it.key.is_some())
                    .count()
                    == self.nodes.len()
            };
            eventually("the keys are pinned", is_pinned).await;
            // Access is decided by the metrics, which may follow the applied state.
            let is_committed = || {
                let metrics = node.group.raft().server_metrics();
                let committed = metrics.borrow_watched().committed_membership_config.clone();
                committed.log_id() == node.group.applied().membership.log_id()
            };
            eventually("the pins are in force", is_committed).await;
        }
    }

    /// Starts a node, new or stopped before, on its old port and directory.
    pub(super) async fn run(&mut self, node: NodeId) {
        let listener = match self.peers.get(&node) {
            Some(peer) => TcpListener::bind(peer.cluster.clone()).await.unwrap(),
            None => TcpListener::bind("127.0.0.1:0").await.unwrap(),
        };
        let cluster = listener.local_addr().unwrap().to_string();
        self.peers.entry(node).or_insert(Peer {
            cluster,
            ..Peer::default()
        });
        let dir = self
            .dirs
            .entry(node)
            .or_insert_with(|| Arc::new(tempfile::tempdir().unwrap()));
        let storage = open(dir, node).await;
        let tls = self.certificate(node);
        let known = self.peers.clone();
        let running = start_node(
            node,
            &self.region,
            listener,
            tls,
            storage,
            self.tuning,
            known,
        )
        .await;
        self.nodes.insert(node, running);
    }

    /// Stops a node; its directory stays.
    pub(super) async fn stop(&mut self, node: NodeId) {
        let stopped = self.nodes.remove(&node).unwrap();
        stopped.stop.send_replace(true);
        stopped.group.shutdown().await;
        stopped.server.await.unwrap();
    }

    /// The certificate that a node runs with.
    pub(super) fn certificate(&mut self, node: NodeId) -> TlsIdentity {
        let fresh = self.tls(&self.region, node);
        self.certificates.entry(node).or_insert(fresh).clone()
    }

    /// A stopped node gets a certificate with another key.
    pub(super) fn replace_key(&mut self, node: NodeId) -> Option<TlsIdentity> {
        assert!(!self.nodes.contains_key(&node));
        self.certificates.remove(&node)
    }

    /// The data directory of a node.
    pub(super) fn dir(&self, node: NodeId) -> &std::path::Path {
        self.dirs[&node].path()
    }

    /// Throws a stopped node's disk away.
    pub(super) fn wipe(&mut self, node: NodeId) {
        assert!(!self.nodes.contains_key(&node));
        self.dirs.remove(&node);
    }

    pub(super) fn node(&self, node: NodeId) -> &TestNode {
        &self.nodes[&node]
    }

    pub(super) fn group(&self, node: NodeId) -> &Group {
        &self.node(node).group
    }

    pub(super) fn tls(&self, region: &Region, node: NodeId) -> TlsIdentity {
        let issued = self
            .authority
            .issue_node(region, node, wall_clock())
            .unwrap();
        TlsIdentity::from_pem(
            self.authority.certificate_pem(),
            &issued.certificate_pem,
            &issued.key_pem,
        )
        .unwrap()
    }

    pub(super) fn operator(&self) -> TlsIdentity {
        let issued = self.authority.issue_operator(wall_clock()).unwrap();
        TlsIdentity::from_pem(
            self.authority.certificate_pem(),
            &issued.certificate_pem,
            &issued.key_pem,
        )
        .unwrap()
    }

    /// The leader that a majority of the running nodes agrees on.
    pub(super) async fn leader(&self) -> NodeId {
        let deadline = Instant::now() + PATIENCE;
        loop {
            let mut votes: BTreeMap<NodeId, usize> = BTreeMap::new();
            for leader in self.nodes.values().filter_map(|node| node.group.leader()) {
                *votes.entry(leader).or_default() += 1;
            }
            let agreed = votes
                .into_iter()
                .find(|(id, votes)| self.nodes.contains_key(id) && votes * 2 > self.nodes.len());
            match agreed {
                Some((leader, _)) => return leader,
                None => assert!(Instant::now() < deadline, "no leader"),
            }
            sleep(Duration::from_millis(20)).await;
        }
    }

    /// Some node that does not lead, and knows which one does.
    pub(super) async fn follower(&self) -> NodeId {
        let deadline = Instant::now() + PATIENCE;
        loop {
            let leader = self.leader().await;
            let mut others = self.nodes.keys().copied().filter(|id| *id != leader);
            match others.find(|id| self.group(*id).leader() == Some(leader)) {
                Some(follower) => return follower,
                None => assert!(Instant::now() < deadline, "no follower"),
            }
            sleep(Duration::from_millis(20)).await;
        }
    }

    /// Waits until every running node applied the same index, and compares the states (invariant
    /// A3).
    pub(super) async fn converge(&self) {
        let deadline = Instant::now() + PATIENCE;
        loop {
            let applied: Vec<_> = self
                .nodes
                .values()
                .map(|node| node.group.applied())
                .collect();
            let indexes: BTreeSet<u64> = applied.iter().map(|applied| applied.index).collect();
            if indexes.len() == 1 {
                let hashes: BTreeSet<_> =
                    applied.iter().map(|applied| applied.state.hash()).collect();
                assert_eq!(hashes.len(), 1);
                return;
            }
            assert!(
                Instant::now() < deadline,
                "nodes do not converge: {indexes:?}"
            );
            sleep(Duration::from_millis(20)).await;
        }
    }
}

pub(super) async fn eventually(what: &str, mut holds: impl FnMut() -> bool) {
    let deadline = Instant::now() + PATIENCE;
    while !holds() {
        assert!(Instant::now() < deadline, "never: {what}");
        sleep(Duration::from_millis(20)).await;
    }
}

fn wall_clock() -> Timestamp {
    crate::clock::SystemClock.now()
}

/// A stopped node's tasks let go of its directory a moment after they were told to.
async fn open(dir: &Arc<TempDir>, node: NodeId) -> Storage {
    let deadline = Instant::now() + PATIENCE;
    loop {
        match Storage::open_with(dir.path(), node, fatal_while_kept(dir)) {
            Ok(storage) => return storage,
            Err(error) => assert!(Instant::now() < deadline, "{error}"),
        }
        sleep(Duration::from_millis(20)).await;
    }
}

async fn start_node(
    node: NodeId,
    region: &Region,
    listener: TcpListener,
    tls: TlsIdentity,
    storage: Storage,
    tuning: Tuning,
    known: BTreeMap<NodeId, Peer>,
) -> TestNode {
    let peer = known[&node].clone();
    let covered = storage.applied.borrow().log_id;
    let nonce = (&mut crate::entropy::OsEntropy as &mut dyn kms_types::Entropy).array();
    let positions = storage.log.positions(covered, nonce);
    let own = positions.clone();
    let links = PeerLinks::new(
        region.clone(),
        history(),
        move || own.history(),
        Dialer::direct(tls.clone()),
    );
    let leases = storage.log.leases(kms_raft::LEASE);
    let network = RaftNetwork::new(node, links.clone(), positions.clone(), leases.clone());
    let config = Arc::new(raft_config(region.as_str(), tuning).unwrap());
    // Slower than in production: other tests of this machine must not look like failures.
    let timing = kms_raft::ElectionTiming {
        timeout_ms: 900,
        ..Default::default()
    };
    let snapshots = storage.machine.snapshot_schedule();
    let raft = network
        .start(config, storage.log, storage.machine)
        .await
        .unwrap();
    let (region_inbox, inbox) = mpsc::channel(16);
    let clock = Arc::new(TestClock {
        calendar_ms: NOW.as_millis().into(),
        ..TestClock::default()
    });
    let applied = storage.applied;
    let client = Arc::new(NodeClient::new(links));
    let forwarded = Arc::<Forwarded>::default();
    let parts = GroupParts {
        node,
        key: tls.key(),
        release: kms_transport::Release::present(),
        levels: Default::default(),
        records: forwarded.clone(),
        raft: raft.clone(),
        elections: kms_raft::Elections::new(raft.clone(), positions.clone(), timing),
        regions: Arc::new(kms_transport::TonicRegionLink::new(
            BTreeMap::new(),
            &Dialer::direct(tls.clone()),
        )),
        positions: positions.clone(),
        leases,
        asks: kms_transport::ReadIndexQuestion::IndexAndLease,
        applied,
        snapshots,
        client,
        clock: clock.clone(),
        rest: Rest::default(),
        region_inbox,
    };
    let group = Group::new(parts);
    let admission = tokio::spawn(run_admission(
        group.clone(),
        region.clone(),
        known,
        Arc::new(FoundAtOnce),
    ));
    let pinning = tokio::spawn(run_pinning(group.clone()));
    let pulse = tokio::spawn(run_raft_timers(group.clone()));
    let handler = Arc::new(group.clone());
    let admin = Arc::new(TestAdmin(group.clone()));
    let snapshots = storage.inbox;
    let services = Services {
        elections: group.elections().clone(),
        raft,
        positions,
        snapshots,
        node: handler.clone(),
        tokens: None,
        region: handler,
        admin,
    };
    let (stop, mut stopped) = watch::channel(false);
    let (regions, known_regions) = watch::channel(KnownRegions {
        present: BTreeSet::from(["eu-west-1".parse().unwrap()]),
        removed: BTreeSet::new(),
    });
    let access = Access {
        region: region.clone(),
        incarnation: history(),
        regions: known_regions,
    };
    let server = tokio::spawn(async move {
        let shutdown = async move { drop(stopped.wait_for(|stop| *stop).await) };
        ClusterServer::serve(listener, tls, access, services, shutdown)
            .await
            .unwrap();
        admission.abort();
        pinning.abort();
        pulse.abort();
    });
    TestNode {
        group,
        peer,
        clock,
        inbox,
        forwarded,
        regions,
        stop,
        server,
    }
}

struct FoundAtOnce;

#[async_trait]
impl crate::group::FoundingGate for FoundAtOnce {
    async fn check(&self) -> Result<(), String> {
        Ok(())
    }
}

/// Answers what the group knows.
struct TestAdmin(Group);

fn no_regions() -> AdminError {
    AdminError::Refused("this test has no Regions".to_owned())
}

fn changed(
    result: Result<(), crate::group::ChangeError>,
) -> Result<admin::ChangeReply, AdminError> {
    result
        .map(|()| admin::ChangeReply::default())
        .map_err(|e| AdminError::Refused(e.to_string()))
}

#[async_trait]
impl AdminHandler for TestAdmin {
    async fn failover_facts(
        &self,
        _: admin::FailoverFactsRequest,
    ) -> Result<admin::FailoverFactsReply, AdminError> {
        Err(no_regions())
    }
    async fn record_backup(
        &self,
        _: admin::RecordBackupRequest,
    ) -> Result<admin::ChangeReply, AdminError> {
        Err(no_regions())
    }
    async fn import_audit(
        &self,
        _: admin::ImportAuditRequest,
    ) -> Result<admin::ImportAuditReply, AdminError> {
        Err(no_regions())
    }
    async fn access_model(
        &self,
        _: admin::AccessModelRequest,
    ) -> Result<admin::AccessModelReply, AdminError> {
        Err(no_regions())
    }
    async fn region_readmit(
        &self,
        _: admin::RegionReadmitRequest,
    ) -> Result<admin::ChangeReply, AdminError> {
        Err(no_regions())
    }
    async fn accept_iam_loss(
        &self,
        _: admin::AcceptIamLossRequest,
    ) -> Result<admin::ChangeReply, AdminError> {
        Err(no_regions())
    }
    async fn acknowledge_alarms(
        &self,
        _: admin::AcknowledgeAlarmsRequest,
    ) -> Result<admin::ChangeReply, AdminError> {
        Err(no_regions())
    }
    async fn readmit_node(
        &self,
        _: admin::ReadmitNodeRequest,
    ) -> Result<admin::ReadmitNodeReply, AdminError> {
        Err(no_regions())
    }
    async fn exposures(
        &self,
        _: admin::ExposuresRequest,
    ) -> Result<admin::ExposuresReply, AdminError> {
        Err(no_regions())
    }
    async fn deployment(
        &self,
        _: admin::DeploymentRequest,
    ) -> Result<admin::DeploymentReply, AdminError> {
        Err(no_regions())
    }
    async fn rescue_key(
        &self,
        _: admin::RescueKeyRequest,
    ) -> Result<admin::RescueKeyReply, AdminError> {
        Err(no_regions())
    }
    async fn deliver(&self, _: admin::DeliverRequest) -> Result<admin::DeliverReply, AdminError> {
        Err(no_regions())
    }
    async fn restore_secrets(
        &self,
        _: admin::RestoreSecretsRequest,
    ) -> Result<admin::ChangeReply, AdminError> {
        Err(no_regions())
    }
    async fn repeat_revocations(
        &self,
        _: admin::RepeatRevocationsRequest,
    ) -> Result<admin::ChangeReply, AdminError> {
        Err(no_regions())
    }
    async fn check_recovery(
        &self,
        _: admin::CheckRecoveryRequest,
    ) -> Result<admin::CheckRecoveryReply, AdminError> {
        Err(no_regions())
    }
    async fn restrict_key(
        &self,
        _: admin::RestrictKeyRequest,
    ) -> Result<admin::RestrictKeyReply, AdminError> {
        Err(no_regions())
    }
    async fn key_last_use(
        &self,
        _: admin::KeyLastUseRequest,
    ) -> Result<admin::KeyLastUseReply, AdminError> {
        Err(no_regions())
    }
    async fn status(&self, _: admin::StatusRequest) -> Result<admin::NodeStatus, AdminError> {
        Ok(admin::NodeStatus {
            backup_failure: Some(String::new()),
            region: "us-east-1".into(),
            ..self.0.status()
        })
    }
    async fn found(&self, _: admin::FoundRequest) -> Result<admin::ChangeReply, AdminError> {
        Err(no_regions())
    }
    async fn add_node(
        &self,
        request: admin::AddNodeRequest,
    ) -> Result<admin::ChangeReply, AdminError> {
        changed(
            self.0
                .add_learner(request.node, request.cluster, request.api)
                .await,
        )
    }
    async fn promote_node(
        &self,
        request: admin::NodeRequest,
    ) -> Result<admin::ChangeReply, AdminError> {
        changed(self.0.promote(request.node).await)
    }
    async fn remove_node(
        &self,
        request: admin::RemoveNodeRequest,
    ) -> Result<admin::ChangeReply, AdminError> {
        changed(self.0.remove(request.node).await)
    }
    async fn cost(&self, _: admin::CostRequest) -> Result<admin::CostReply, AdminError> {
        Err(no_regions())
    }
    async fn search_audit(
        &self,
        _: admin::SearchAuditRequest,
    ) -> Result<admin::SearchAuditReply, AdminError> {
        Err(no_regions())
    }
    async fn transfer_leader(
        &self,
        request: admin::TransferLeaderRequest,
    ) -> Result<admin::ChangeReply, AdminError> {
        changed(self.0.transfer_leader(request.node).await.map(drop))
    }
    async fn region_promote(
        &self,
        _: admin::RegionPromoteRequest,
    ) -> Result<admin::RegionPromoteReply, AdminError> {
        Err(no_regions())
    }
    async fn set_recovery_key(
        &self,
        _: admin::RecoveryKeyRequest,
    ) -> Result<admin::ChangeReply, AdminError> {
        Err(no_regions())
    }
    async fn region_evict(
        &self,
        _: admin::RegionEvictRequest,
    ) -> Result<admin::ChangeReply, AdminError> {
        Err(no_regions())
    }
    async fn region_invite(
        &self,
        _: admin::RegionInviteRequest,
    ) -> Result<admin::RegionInviteReply, AdminError> {
        Err(no_regions())
    }
    async fn region_remove(
        &self,
        _: admin::RegionRemoveRequest,
    ) -> Result<admin::ChangeReply, AdminError> {
        Err(no_regions())
    }
    async fn region_withdraw(
        &self,
        _: admin::RegionWithdrawRequest,
    ) -> Result<admin::ChangeReply, AdminError> {
        Err(no_regions())
    }
    async fn region_link(
        &self,
        _: admin::RegionLinkRequest,
    ) -> Result<admin::ChangeReply, AdminError> {
        Err(no_regions())
    }
    async fn region_isolate(
        &self,
        _: admin::RegionIsolateRequest,
    ) -> Result<admin::ChangeReply, AdminError> {
        Err(no_regions())
    }
    async fn rotation_status(
        &self,
        _: admin::RotationStatusRequest,
    ) -> Result<admin::RotationStatusReply, AdminError> {
        Err(no_regions())
    }
    async fn region_registers(
        &self,
        _: admin::RegionRegistersRequest,
    ) -> Result<admin::RegionRegistersReply, AdminError> {
        Err(no_regions())
    }
    async fn state_hash(
        &self,
        _: admin::StateHashRequest,
    ) -> Result<admin::StateHashReply, AdminError> {
        let applied = self.0.applied();
        Ok(admin::StateHashReply {
            index: applied.index,
            hash: applied.state.hash().to_vec(),
        })
    }
    async fn clock(&self, _: admin::ClockRequest) -> Result<admin::ClockReply, AdminError> {
        Err(no_regions())
    }
    async fn confirm_clock(
        &self,
        _: admin::ConfirmClockRequest,
    ) -> Result<admin::ClockReply, AdminError> {
        Err(no_regions())
    }

    async fn advance_clock(
        &self,
        _: admin::AdvanceClockRequest,
    ) -> Result<admin::ClockReply, AdminError> {
        Err(no_regions())
    }
    async fn trigger_snapshot(
        &self,
        _: admin::TriggerSnapshotRequest,
    ) -> Result<admin::ChangeReply, AdminError> {
        changed(self.0.trigger_snapshot().await)
    }
    async fn revoke_operator(
        &self,
        _: admin::RevokeOperatorRequest,
    ) -> Result<admin::ChangeReply, AdminError> {
        Err(no_regions())
    }
    async fn upgrade(&self, _: admin::UpgradeRequest) -> Result<admin::UpgradeReply, AdminError> {
        Err(no_regions())
    }
    async fn explain(&self, _: admin::ExplainRequest) -> Result<admin::ExplainReply, AdminError> {
        Err(AdminError::Refused(
            "this group holds no keys of its own".into(),
        ))
    }
    async fn add_domain_key(
        &self,
        _: admin::AddDomainKeyRequest,
    ) -> Result<admin::ChangeReply, AdminError> {
        Err(no_regions())
    }
    async fn retire_root_keys(
        &self,
        _: admin::RetireRootKeysRequest,
    ) -> Result<admin::ChangeReply, AdminError> {
        Err(no_regions())
    }
    async fn region_rekey(
        &self,
        _: admin::RegionRekeyRequest,
    ) -> Result<admin::ChangeReply, AdminError> {
        Err(no_regions())
    }
    async fn keys_to_rotate(
        &self,
        _: admin::KeysToRotateRequest,
    ) -> Result<admin::KeysToRotateReply, AdminError> {
        Err(no_regions())
    }
    async fn unlock_root_key(
        &self,
        _: admin::UnlockRootKeyRequest,
    ) -> Result<admin::ChangeReply, AdminError> {
        Err(no_regions())
    }
    async fn backup(&self, _: admin::BackupRequest) -> Result<BackupParts, AdminError> {
        Err(no_regions())
    }
}

/// A test removes its directories while nodes may still write a snapshot there. That failure must
/// not end the process, which runs the other tests too; any earlier one does.
fn fatal_while_kept(dir: &Arc<TempDir>) -> FatalHook {
    let dir = Arc::downgrade(dir);
    Arc::new(move |error| {
        if dir.strong_count() > 0 {
            exit_process()(error);
        }
    })
}
