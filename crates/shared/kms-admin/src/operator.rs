//! Talking to nodes as an operator, over gRPC with the operator's certificate. Shows what nodes say
//! and passes commands on; decides nothing.

use kms_pki::TlsIdentity;
use kms_types::NodeId;
use serde::Serialize;
use std::{collections::BTreeMap, path::Path, time::Duration};

use crate::{
    AdminClient, AdminError, OperatorError, admin_messages as messages,
    pins::{MembersReport, PinStore},
};

const STATUS_TIMEOUT: Duration = Duration::from_secs(2);

/// An operator's identity, and the keys by which it knows the nodes.
#[derive(Debug, Clone)]
pub struct Operator {
    identity: TlsIdentity,
    pins: PinStore,
}

/// What one node says of itself and its Region.
#[derive(Debug, Clone, Serialize)]
pub struct NodeView {
    /// Its Region.
    pub region: String,
    /// Its number.
    pub node: NodeId,
    /// `leader`, `follower`, `learner` or `stopped`.
    pub role: &'static str,
    /// Raft term.
    pub term: u64,
    /// The leader it knows.
    pub leader: Option<NodeId>,
    /// Last log index.
    pub last_log: Option<u64>,
    /// Last applied index.
    pub applied: Option<u64>,
    /// Last index of the newest snapshot.
    pub snapshot: Option<u64>,
    /// Members of the Raft group.
    pub members: Vec<MemberView>,
    /// Why the node takes no part in its Region, if it does not.
    pub not_admitted: Option<String>,
    /// The result of `GET /ready`.
    pub ready: Option<bool>,
    /// Why it is not ready.
    pub not_ready: Option<String>,
    /// The incarnation of its Region.
    pub incarnation: Option<String>,
    /// The id of the history that the node belongs to.
    pub history: Option<String>,
    /// Region time, in milliseconds since the epoch.
    pub region_time_ms: u64,
    /// The date that an audit record would get now. Absent while a restarted node has not
    /// learned the time from its Region.
    #[serde(skip)]
    pub record_time_ms: Option<u64>,
    /// Keys in the Region.
    pub keys: u64,
    /// Multi-Region keys among them.
    pub multi_region_keys: u64,
    /// Stopped keys among them.
    pub stopped_keys: u64,
    /// The ids of the first 100 of those.
    pub stopped_key_ids: Vec<String>,
    /// The other Regions; only a leader hears from them.
    pub peers: Vec<PeerView>,
    /// Which Regions vote, as this one knows it; none before it is bootstrapped.
    pub directory: Option<DirectoryView>,
    /// Keys about which the Regions have not finished agreeing; only a leader knows.
    pub unsettled_keys: Option<u64>,
    /// Alarms that are about no single peer.
    pub alarms: Vec<String>,
    /// The domain keys, from the oldest on.
    pub domain_keys: Vec<DomainKeyView>,
    /// The names of the root keys that open the Region.
    pub root_keys: Vec<String>,
    /// The newest root key in the node's file; empty on a witness.
    pub own_root_key: String,
    /// Whether that file is sealed.
    #[serde(skip)]
    pub is_root_key_sealed: Option<bool>,
    /// A hash of its configured roots and services.
    #[serde(skip)]
    pub callers_digest: Option<Vec<u8>>,
    /// Differs after each change of a key or an identity.
    #[serde(skip)]
    pub revision: Option<u64>,
    /// The labels of the PKCS#11 tokens that open that file.
    pub root_key_tokens: Vec<String>,
    /// True if it makes scheduled backups when it leads.
    pub backups_configured: Option<bool>,
    /// The alarm that says that the leader's first backup has failed or is late.
    #[serde(skip)]
    pub backup_failure: Option<String>,
    /// The public halves of the keys in the node's signing key file.
    pub signing_keys: Vec<String>,
    /// The one by which the other Regions know this one.
    pub signing_key: String,
    /// The identity records.
    pub identity: IdentityView,
    /// The newest backup of those that the Region makes by itself; only the leader knows.
    pub backup: Option<BackupView>,
    /// Version of the program.
    pub version: String,
    /// The feature level that the Region goes by.
    pub level: u32,
    /// The newest that the node knows.
    pub knows_level: u32,
    /// The time or the member that the next raise of the level waits for.
    pub level_wait: Option<String>,
    /// Time since it started.
    pub uptime_ms: u64,
    #[serde(skip)]
    pub(crate) report: Option<MembersReport>,
}

/// One of the keys that a Region's key materials lie under.
#[derive(Debug, Clone, Serialize)]
pub struct DomainKeyView {
    /// Its version; the highest is in use.
    pub version: u32,
    /// How many materials lie under it.
    pub materials: u64,
}

/// The newest backup of those that a Region makes by itself.
#[derive(Debug, Clone, Serialize)]
pub struct BackupView {
    /// Where it is kept.
    pub place: String,
    /// How long ago it had everything.
    pub age_ms: u64,
    /// How old the whole backup is that it begins with.
    pub whole_age_ms: u64,
    /// The size of all files that lead to that state.
    pub bytes: u64,
}

/// Which Regions vote.
#[derive(Debug, Clone, Serialize)]
pub struct DirectoryView {
    /// Grows by one with every change.
    pub generation: u64,
    /// The voting Regions.
    pub voters: Vec<String>,
    /// A generation that is proposed and not agreed on yet.
    pub next_generation: Option<u64>,
    /// The voters that it would have.
    pub next_voters: Vec<String>,
    /// What that changes.
    pub pending: Option<PendingChange>,
    /// What was agreed on before the last change is being read from the others.
    pub reading: bool,
    /// False for a Region that came in and has not read it yet.
    pub votes: bool,
    /// The Region was removed.
    pub removed: bool,
    /// The peer that found out that the Region went back to an earlier state.
    pub rolled_back_by: Option<String>,
    /// Regions with which no messages are exchanged; the Region itself stands for all.
    pub isolated: Vec<String>,
    /// Changes that were made without a majority.
    pub forced: u32,
}

/// A change of the voting Regions that is not agreed on yet.
#[derive(Debug, Clone, Serialize)]
pub struct PendingChange {
    /// In a few words.
    pub change: String,
    /// The Region that has proposed it.
    pub proposer: String,
}

/// The identity records as a Region has them.
#[derive(Debug, Clone, Serialize)]
pub struct IdentityView {
    /// The Region where they are changed.
    pub home: Option<String>,
    /// How many changes the Region has.
    pub sequence: u64,
    /// How many changes of the home are known to be missing; only a leader knows.
    pub lag: Option<u64>,
    /// How many changes a promotion could lose; only the home knows, from feature level 8.
    pub unconfirmed: Option<u64>,
    /// The records whose last change in this Region a new home lacks.
    pub lost_changes: Vec<String>,
    /// True if the Region holds the identity key, so that users and sessions can call it.
    pub ready: bool,
}

/// One member of a Raft group.
#[derive(Debug, Clone, Serialize)]
pub struct MemberView {
    /// Its number.
    pub node: NodeId,
    /// Its cluster address.
    pub cluster: String,
    /// Voter or learner.
    pub voter: bool,
    /// Last index known to be replicated there.
    pub matched: Option<u64>,
    /// Time since its last answer.
    pub last_heard_ms: Option<u64>,
}

/// Another Region, as seen from this one.
#[derive(Debug, Clone, Serialize)]
pub struct PeerView {
    /// Its name.
    pub region: String,
    /// `data` or `witness`.
    pub role: String,
    /// Time since its last valid message.
    pub last_heard_ms: Option<u64>,
    /// Its log entries that are not known here. Unknown while it is silent.
    pub lag: Option<u64>,
    /// What an operator should look at.
    pub alarms: Vec<String>,
    /// How many rotations wait for it.
    pub rotations_waiting: u64,
    /// Some of their keys.
    pub rotations_held_up: Vec<String>,
    /// Time since everything that it had committed was known.
    pub canary_age_ms: Option<u64>,
    /// Its incarnation.
    pub incarnation: String,
    /// Messages in its name that were refused, by reason.
    pub refused: BTreeMap<String, u64>,
    /// Why the last of them was.
    pub last_refusal: Option<String>,
    /// An operator has stopped the messages between the two.
    pub isolated: bool,
    /// The feature level that it goes by.
    pub level: Option<u32>,
}

/// What became of one key in a promotion.
#[derive(Debug, Clone, Serialize)]
pub struct PromotedKey {
    /// The key id.
    pub key: String,
    /// True if the asked Region is its primary now.
    pub promoted: bool,
    /// Why not, or what to know.
    pub detail: String,
}

impl NodeView {
    /// Higher for a node that knows more of its Region. A deposed leader has an older term.
    pub fn rank(&self) -> impl Ord + Copy + use<> {
        let is_admitted = self.not_admitted.is_none();
        let has_leader = self.leader.is_some();
        (
            is_admitted,
            has_leader,
            self.term,
            self.is_leader(),
            self.applied,
        )
    }

    /// True if it leads.
    pub fn is_leader(&self) -> bool {
        self.role == "leader"
    }

    /// The cluster address of the leader that it knows, itself included.
    pub fn leader_address(&self) -> Option<&str> {
        let leader = self.leader?;
        let mut members = self.members.iter();
        let leader = members.find(|member| member.node == leader)?;
        Some(&leader.cluster)
    }

    /// Its role as a word.
    pub fn role_name(&self) -> &'static str {
        self.role
    }
}

impl From<TlsIdentity> for Operator {
    fn from(identity: TlsIdentity) -> Self {
        let pins = PinStore::default();
        Self { identity, pins }
    }
}

impl Operator {
    /// From PEM files.
    pub fn load(ca: &Path, cert: &Path, key: &Path) -> Result<Self, OperatorError> {
        let identity = TlsIdentity::load(ca, cert, key);
        let identity = identity.map_err(|error| OperatorError::Identity(error.into()))?;
        Ok(Self::from(identity).with_pins(PinStore::beside(cert)?))
    }

    /// Goes by other pins.
    #[must_use]
    pub fn with_pins(self, pins: PinStore) -> Self {
        Self { pins, ..self }
    }

    /// Returns the keys by which it knows the nodes.
    pub fn pins(&self) -> &PinStore {
        &self.pins
    }

    /// Updates the pins from all responses of one round. Returns `true` after a change.
    pub(crate) fn learn(&self, views: &[NodeView]) -> bool {
        let reports = Vec::from_iter(views.iter().filter_map(|it| it.report.clone()));
        let before = self.pins.get();
        self.pins.update(|pins| pins.learn(&reports));
        self.pins.get() != before
    }

    pub(crate) fn identity(&self) -> &TlsIdentity {
        &self.identity
    }

    /// True for who has this key.
    pub fn is(&self, key: &[u8; 32]) -> bool {
        self.identity.key().bytes() == *key
    }

    /// A connection to the node at `address`.
    pub async fn connect(&self, address: &str) -> Result<AdminClient, OperatorError> {
        self.dial(address).await.map_err(at(address))
    }

    pub(crate) async fn dial(&self, address: &str) -> Result<AdminClient, AdminError> {
        AdminClient::connect(address, &self.identity, self.pins.get()).await
    }

    /// What the node at `address` says, if it says so soon.
    pub async fn status(&self, address: &str) -> Result<NodeView, OperatorError> {
        self.connect(address).await?.view().await
    }

    /// Like [`Self::status`], as the node has sent it.
    pub async fn whole_status(&self, address: &str) -> Result<messages::NodeStatus, OperatorError> {
        status_of(&mut self.connect(address).await?).await
    }
}

impl AdminClient {
    /// [`Operator::status`] on this connection.
    pub async fn view(&mut self) -> Result<NodeView, OperatorError> {
        let status = status_of(self).await?;
        let member = |it: &messages::Member| {
            let key = it.key.as_ref().and_then(|key| key.parse().ok());
            (it.node, (it.cluster.clone(), key))
        };
        let report = Some(MembersReport {
            server: self.server().clone(),
            members: status.members.iter().map(member).collect(),
        });
        Ok(NodeView {
            report,
            ..view(status)
        })
    }
}

async fn status_of(client: &mut AdminClient) -> Result<messages::NodeStatus, OperatorError> {
    let address = client.address.clone();
    let silent = |_| OperatorError::Silent {
        address: address.clone(),
        after: STATUS_TIMEOUT,
    };
    let request = messages::StatusRequest {
        // It would read the whole state.
        with_state_hash: false,
    };
    let status = tokio::time::timeout(STATUS_TIMEOUT, client.status(request)).await;
    status.map_err(silent)?.map_err(at(&address))
}

/// For `map_err`: names the node.
fn at(address: &str) -> impl Fn(AdminError) -> OperatorError + '_ {
    move |error| {
        let address = address.to_owned();
        OperatorError::Node { address, error }
    }
}

impl From<messages::PromotedKey> for PromotedKey {
    fn from(key: messages::PromotedKey) -> Self {
        Self {
            key: key.key,
            promoted: key.promoted,
            detail: key.detail,
        }
    }
}

pub(crate) fn view(status: messages::NodeStatus) -> NodeView {
    NodeView {
        region: status.region.clone(),
        node: status.node,
        role: match status.role() {
            messages::Role::Leader => "leader",
            messages::Role::Follower => "follower",
            messages::Role::Learner => "learner",
            messages::Role::Stopped => "stopped",
            messages::Role::Unspecified => "unknown",
        },
        term: status.term,
        leader: status.leader,
        last_log: status.last_log_index,
        applied: status.last_applied_index,
        snapshot: status.snapshot_index,
        members: status.members.into_iter().map(member).collect(),
        not_admitted: status.not_admitted,
        ready: status.ready,
        not_ready: status.not_ready,
        incarnation: status.incarnation,
        region_time_ms: status.region_time_ms,
        record_time_ms: status.record_time_ms,
        keys: status.key_count,
        multi_region_keys: status.multi_region_key_count,
        stopped_keys: status.stopped_key_count.unwrap_or_default(),
        stopped_key_ids: status.stopped_key_ids,
        peers: status.peer_regions.into_iter().map(peer).collect(),
        directory: status.directory.map(directory),
        unsettled_keys: status.unsettled_keys,
        backup_failure: status.backup_failure.filter(|alarm| !alarm.is_empty()),
        alarms: status.alarms,
        domain_keys: status
            .domain_keys
            .into_iter()
            .map(|key| DomainKeyView {
                version: key.version,
                materials: key.materials,
            })
            .collect(),
        root_keys: status.root_keys,
        own_root_key: status.own_root_key,
        is_root_key_sealed: status.is_root_key_sealed,
        callers_digest: status.callers_digest,
        revision: status.revision,
        backups_configured: status.backups_configured,
        root_key_tokens: status.root_key_tokens,
        signing_keys: status.signing_keys,
        signing_key: status.known_signing_key,
        identity: IdentityView {
            // The protocol has an empty text for none.
            home: Some(status.identity_home).filter(|home| !home.is_empty()),
            sequence: status.identity_sequence,
            lag: status.identity_lag,
            unconfirmed: status.identity_unconfirmed,
            lost_changes: status.identity_lost_changes,
            ready: status.identity_ready,
        },
        backup: status.backup.map(|backup| BackupView {
            place: backup.place,
            age_ms: backup.age_ms,
            whole_age_ms: backup.whole_age_ms,
            bytes: backup.bytes,
        }),
        history: Some(status.history).filter(|id| !id.is_empty()),
        version: status.version,
        level: status.level,
        knows_level: status.knows_level,
        level_wait: status.level_wait,
        uptime_ms: status.uptime_ms,
        report: None,
    }
}

fn directory(directory: messages::DirectoryStatus) -> DirectoryView {
    DirectoryView {
        generation: directory.generation,
        voters: directory.voters,
        next_generation: directory.next_generation,
        next_voters: directory.next_voters,
        pending: directory.next_generation.map(|_| PendingChange {
            change: directory.next_change,
            proposer: directory.next_proposer,
        }),
        reading: directory.reading,
        votes: directory.votes,
        removed: directory.removed,
        rolled_back_by: Some(directory.rolled_back_by).filter(|peer| !peer.is_empty()),
        isolated: directory.isolated,
        forced: directory.forced,
    }
}

fn member(member: messages::Member) -> MemberView {
    MemberView {
        node: member.node,
        cluster: member.cluster,
        voter: member.voter,
        matched: member.matched_index,
        last_heard_ms: member.last_heard_ms,
    }
}

impl PeerView {
    /// The rotations that wait for it and are not named, if there are any.
    pub fn more_rotations(&self) -> Option<u64> {
        let named = self.rotations_held_up.len() as u64;
        Some(self.rotations_waiting.saturating_sub(named)).filter(|more| *more > 0)
    }
}

fn peer(peer: messages::PeerRegion) -> PeerView {
    PeerView {
        region: peer.region,
        role: peer.role,
        last_heard_ms: peer.last_heard_ms,
        lag: peer.lag,
        alarms: peer.alarms,
        rotations_waiting: peer.rotations_waiting,
        rotations_held_up: peer.rotations_held_up,
        canary_age_ms: peer.canary_age_ms,
        incarnation: peer.incarnation,
        refused: peer.refused.into_iter().collect(),
        last_refusal: Some(peer.last_refusal).filter(|why| !why.is_empty()),
        isolated: peer.isolated,
        level: peer.level,
    }
}
