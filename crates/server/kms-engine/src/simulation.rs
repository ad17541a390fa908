//! A node without sockets, HTTP and audit files, for kms-sim: the group, the driver between
//! Regions, Region time, what falls due, and the decision of calls, put together as `kms-node` does
//! (docs/adr/0020-simulation.md).
//!
//! Compiled with the feature `simulation` only, which nothing that ships may ask for.

use kms_crypto::{KeyPin, RootKey, SigningKey};
use kms_ops::{AuditFacts, Call, Error, Response, Settings};
use kms_raft::{Applied, ElectionTiming, Elections, Leases, NodePositions, Raft, SnapshotInbox};
use kms_region::{DirectoryResult, EvictScope, Force, Losses, OrderedAction, PromoteScope};
use kms_rootkey::RootKeys;
use kms_state::{Directory, DirectoryChange, LastUsage, Proposal, SignedOrder};
use kms_transport::{NodeCalls, ReadIndexQuestion, async_trait};
use kms_types::{
    NodeId, Region, RequestId, Timestamp, UsageOperation, limits::SIGNATURE_WINDOW_MS,
};
use std::{sync::Arc, time::Duration};
use tokio::sync::{mpsc, watch};
use tokio_util::sync::CancellationToken;

use crate::{
    EngineConfig,
    bootstrap::bootstrap,
    clock::Clock,
    decide::{Decider, NOT_ADMITTED},
    disturbance::Disturbance,
    entropy::OsEntropy,
    group::{
        AuditRecords, FoundingGate, Group, GroupParts, Rest, run_admission, run_handover,
        run_history_watch, run_pinning, run_probes, run_raft_timers, run_region_clock,
    },
    keyring::RegionKeyRing,
    region_driver::{self, DriverError, KeyResults, RegionHandle, RegionLink, UnsignedOrders},
    request_trace::RequestTrace,
    signing_keys::SigningKeys,
    timers,
    usage::{self, UsageLog},
};

/// How often the last use of keys is committed.
const USAGE_INTERVAL: Duration = Duration::from_secs(20);
/// As many messages as a real node queues.
const REGION_INBOX: usize = 4096;

/// What became of an operator's command.
type DriverResult<T> = Result<T, DriverError>;
/// A simulated node has no audit log.
struct Unrecorded;

#[async_trait]
impl AuditRecords for Unrecorded {
    async fn record(&self, _: NodeId, _: &Proposal) -> bool {
        true
    }
}

/// Founds by `bootstrap` alone, as a Region without backups and reachable peers does.
struct ConfiguredFounding(bool);

#[async_trait]
impl FoundingGate for ConfiguredFounding {
    async fn check(&self) -> Result<(), String> {
        self.0
            .then_some(())
            .ok_or_else(|| "another node founds the Region".to_owned())
    }
}

/// What a node is made of.
pub struct Parts {
    /// The node and its Region.
    pub config: EngineConfig,
    /// The key of its certificate.
    pub key: KeyPin,
    /// Running on a simulated disk and network.
    pub raft: Raft,
    /// Of the same storage.
    pub applied: watch::Receiver<Arc<Applied>>,
    /// Of the same storage: how far this node and the others have come.
    pub positions: Arc<NodePositions>,
    /// Of the same storage, and known to the network of consensus.
    pub leases: Arc<Leases>,
    /// Of the same storage: where snapshots are received.
    pub inbox: SnapshotInbox,
    /// The ways to the other nodes of the Region beside consensus.
    pub client: Arc<dyn NodeCalls>,
    /// The way to other Regions.
    pub link: Arc<dyn RegionLink>,
    /// This node's clock.
    pub clock: Arc<dyn Clock>,
    /// The Region's root key; none on a witness.
    pub root: Option<Arc<RootKey>>,
    /// The Region's signing key.
    pub signing: Arc<SigningKey>,
    /// The directory that a Region comes in with; none for one of the first.
    pub joining: Option<Directory>,
}

/// A running node; its tasks end with the runtime that it was started on.
#[derive(Clone)]
pub struct SimulatedNode {
    /// The group, which also answers the other nodes and Regions.
    pub group: Group,
    /// Operators' commands.
    pub region: RegionHandle,
    /// Where snapshots are received.
    pub inbox: SnapshotInbox,
    /// What opens domain keys.
    pub keyring: Arc<RegionKeyRing>,
    decider: Arc<Decider>,
    usage: Arc<UsageLog>,
}

impl SimulatedNode {
    /// An operator makes this node's Region the primary.
    pub async fn promote(&self, scope: PromoteScope, force: Force) -> DriverResult<KeyResults> {
        let order = self.order(OrderedAction::Promote {
            scope: scope.clone(),
            force,
        })?;
        self.region
            .promote(scope, force, Default::default(), order)
            .await
    }

    /// An operator removes a member from keys that this node's Region leads.
    pub async fn evict(&self, region: Region, scope: EvictScope) -> DriverResult<KeyResults> {
        let order = self.order(OrderedAction::Evict {
            region: region.clone(),
            scope: scope.clone(),
        })?;
        self.region.evict(region, scope, order).await
    }

    /// An operator changes which Regions vote.
    pub async fn change_directory(
        &self,
        change: DirectoryChange,
        force: Force,
        losses: Losses,
    ) -> DriverResult<DirectoryResult> {
        let order = self.order(OrderedAction::ChangeDirectory {
            change: change.clone(),
            force,
            losses,
        })?;
        self.region
            .change_directory(change, force, losses, order)
            .await
    }

    /// An operator says that the Region's clocks are right, as far as this.
    pub fn confirm_time(&self, outside: Timestamp) {
        self.group.confirm_time(outside);
    }

    /// Commands are dated by the Region, which the simulation has no other clock for.
    fn order(&self, action: OrderedAction) -> DriverResult<SignedOrder> {
        let state = &self.group.applied().state;
        region_driver::order(state, action).ok_or(DriverError::NotLeader)
    }

    /// Starts a node's tasks on the current runtime.
    pub fn start(parts: Parts) -> Self {
        let (region_inbox, inbox) = mpsc::channel(REGION_INBOX);
        let config = parts.config;
        let group = Group::new(GroupParts {
            node: config.node,
            key: parts.key,
            levels: Default::default(),
            release: config.release.clone(),
            elections: Elections::new(
                parts.raft.clone(),
                parts.positions.clone(),
                ElectionTiming::default(),
            ),
            regions: parts.link.clone(),
            raft: parts.raft,
            positions: parts.positions,
            leases: parts.leases,
            asks: ReadIndexQuestion::IndexAndLease,
            applied: parts.applied,
            // Pauses and requests of operators are not simulated.
            snapshots: kms_raft::SnapshotSchedule::default(),
            client: parts.client,
            clock: parts.clock.clone(),
            rest: Rest::default(),
            region_inbox,
            records: Arc::new(Unrecorded),
        });
        let signing = Arc::new(SigningKeys::one(parts.signing));
        let keyring = Arc::new(RegionKeyRing::new(
            parts.root.map(RootKeys::one),
            signing.clone(),
        ));
        let stop = CancellationToken::new();
        let driver = region_driver::Parts {
            region: config.region.clone(),
            node: config.node,
            group: group.clone(),
            keyring: keyring.clone(),
            signing,
            link: parts.link,
            operators: Arc::new(UnsignedOrders),
            key_ids: kms_region::KeyIds::Drawn,
            clock: parts.clock,
            disturbances: Disturbance::none(),
            inbox,
        };
        let region = region_driver::start(driver, stop.clone());
        let settings = Arc::new(Settings::default());
        let usage = Arc::<UsageLog>::default();
        let members = config.members.clone();
        let name = &config.region;
        tokio::spawn(run_history_watch(
            group.clone(),
            name.clone(),
            members.clone(),
        ));
        let founding = Arc::new(ConfiguredFounding(config.bootstrap));
        tokio::spawn(run_admission(
            group.clone(),
            name.clone(),
            members,
            founding,
        ));
        tokio::spawn(run_pinning(group.clone()));
        tokio::spawn(run_raft_timers(group.clone()));
        tokio::spawn(run_probes(group.clone()));
        tokio::spawn(run_handover(group.clone()));
        tokio::spawn(region.task);
        tokio::spawn(run_region_clock(group.clone(), OsEntropy));
        let due = timers::run(
            group.clone(),
            keyring.clone(),
            settings.clone(),
            stop.clone(),
        );
        tokio::spawn(due);
        tokio::spawn(usage::run(
            group.clone(),
            usage.clone(),
            USAGE_INTERVAL,
            stop,
        ));
        let creating = group.clone();
        let keys = keyring.clone();
        tokio::spawn(async move {
            if let Err(error) = bootstrap(&config, &creating, &keys, parts.joining).await {
                tracing::error!(%error, "the Region cannot be created");
            }
        });
        let decider = Arc::new(Decider::new(group.clone(), keyring.clone(), settings));
        Self {
            group,
            region: region.handle,
            inbox: parts.inbox,
            keyring,
            decider,
            usage,
        }
    }

    /// One call, from an admitting view to its answer; what HTTP and the service do around
    /// signatures and the audit record. `dated` is when the client signed it.
    pub async fn call(&self, call: &Call, dated: Timestamp) -> Result<Response, Error> {
        if !self.group.takes_part().await {
            return Err(Error::Unavailable(NOT_ADMITTED));
        }
        let admitted = self.decider.view().await?;
        if admitted.is_excluded() {
            return Err(Error::Internal(
                "the Region was removed, or set back to an earlier state",
            ));
        }
        let dated_ms = dated.as_millis();
        let now_ms = admitted.outside_time().as_millis();
        // As the verifier of signatures does (B5).
        if dated_ms.abs_diff(now_ms) > SIGNATURE_WINDOW_MS {
            return Err(Error::Internal("the signature is not of this time"));
        }
        let mut facts = AuditFacts::default();
        let answer = self
            .decider
            .decide(
                call,
                admitted,
                &mut facts,
                &mut RequestTrace::begin(false),
                None,
            )
            .await;
        if answer.is_ok() {
            self.note_use(call, &facts);
        }
        answer
    }

    fn note_use(&self, call: &Call, facts: &AuditFacts) {
        let Some(operation) = UsageOperation::of(call.request.operation()) else {
            return;
        };
        let at = self.group.applied().state.calendar_time();
        let event = RequestId::from_random(*call.request_id.bytes());
        let last = LastUsage {
            at,
            operation,
            request: call.request_id,
            event,
        };
        facts
            .resources
            .iter()
            .for_each(|arn| self.usage.note(arn.key, last));
    }
}
