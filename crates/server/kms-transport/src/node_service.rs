//! What nodes of one Region ask of each other beside Raft: forwarded writes, read confirmations,
//! clocks, messages.

use crate::caller_history::Participation;
use crate::proto::raft::{self as pb, node_server::Node};
use crate::raft_codec::{decode, encode};
use bytes::Bytes;
use kms_crypto::KeyPin;
use kms_pki::TlsPeer;
use kms_raft::{Boot, LogId, NodeHistory, NodeIncarnation, NodePosition, PeerNodePosition};
use kms_state::{Level, OperatorKey, Outcome, Proposal};
use kms_types::{KeyId, KeyState, NodeId, ParseError, Region, RegionMode, Timestamp};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::{sync::Arc, time::Duration};
use tonic::{Request, Response, Status};

/// A query about another Region's copy of a key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KeyQuery {
    /// The other Region.
    pub region: Region,
    /// The key.
    pub key: KeyId,
    /// The encoded caller of UpdatePrimaryRegion, for that Region to authorize.
    pub caller: Option<Bytes>,
}

/// The response to a [`KeyQuery`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct KeyReport {
    /// The state of the copy.
    pub state: KeyState,
    /// The code of the reason for which the Region denies the caller.
    pub denial: Option<u32>,
}

/// What became of a forwarded write.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ForwardAnswer {
    /// Committed, and applied at this index.
    Committed {
        /// What it did.
        outcome: Outcome,
        /// The log index.
        index: u64,
    },
    /// Certainly not proposed: the node does not lead. It names the leader it knows.
    NotLeader(Option<NodeId>),
    /// Proposed; whether it will be committed is unknown.
    Unknown,
}

/// What a node asks its leader for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ReadIndexQuestion {
    /// A read index.
    Index,
    /// A serving lease as well.
    IndexAndLease,
}

/// The answer to a request for a read index.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ReadIndexAnswer {
    /// Confirmed by a quorum after the request arrived.
    Index(u64),
    /// The same with a serving lease.
    Leased(u64),
    /// The node does not lead. It names the leader it knows.
    NotLeader(Option<NodeId>),
    /// The node could not confirm that it leads.
    Unconfirmed,
}

/// What became of a message of another Region.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DeliverAnswer {
    /// The leader will look at it.
    Queued,
    /// The node does not lead. It names the leader it knows.
    NotLeader(Option<NodeId>),
    /// The leader's queue is full.
    Overloaded,
}

/// What a node says of another that introduces itself or announces its position.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Opinion {
    /// The members that it goes by; none while its log is empty.
    pub members: Option<MembersOpinion>,
    /// The furthest position that it remembers of the other in that incarnation.
    pub remembered: Option<PeerNodePosition>,
}

/// What the members that a node goes by say of another.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MembersOpinion {
    /// The entry that set them.
    pub set_by: Option<LogId>,
    /// Who votes.
    pub voters: Vec<NodeId>,
    /// The other's incarnation as a member; none when it is no member.
    pub incarnation: Option<NodeIncarnation>,
    /// Who answers at the address that the members have for it.
    pub found: Found,
    /// The feature level that the Region goes by.
    pub level: Level,
    /// The members, with the keys that they are known by. They travel in a field of their own.
    #[serde(skip)]
    pub keys: MemberKeys,
}

/// A lease for keys that have a bound, as one node hands it to another (rule 16).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct StopLease {
    /// The time since the lease started.
    pub age_ms: u64,
    /// The lease is valid only on a node that has applied this log index.
    pub index: u64,
}

/// What a node runs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Release {
    /// The version of the program.
    pub version: String,
    /// The commit of the program, if its build knows it.
    pub commit: Option<String>,
    /// The newest feature level that it knows.
    pub knows: Level,
    /// The mode in which it runs. A simulated node has none.
    pub mode: Option<RegionMode>,
    /// The time since its process started, by a monotonic clock.
    pub uptime: Duration,
    /// The time before which the feature level must not rise by itself.
    pub raise_level_after: Option<Timestamp>,
}

impl Release {
    /// This one.
    pub fn present() -> Self {
        Self {
            version: env!("CARGO_PKG_VERSION").to_owned(),
            commit: kms_os::build_info::commit().map(str::to_owned),
            knows: Level::NEWEST,
            mode: None,
            uptime: Duration::ZERO,
            raise_level_after: None,
        }
    }
}

/// Hashes of a node's state, by the log index at which each was taken.
pub type StateHashes = BTreeMap<u64, [u8; 32]>;

/// Members and the pins of their keys; none where no key is pinned yet.
pub type MemberKeys = BTreeMap<NodeId, Option<KeyPin>>;

/// Who answers at a node's address.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Found {
    /// The node that introduced itself.
    It,
    /// Another process in its name.
    Another,
    /// Nobody, at the moment.
    Nobody,
    /// Not looked for.
    #[default]
    Unasked,
    /// The caller itself, with another key than the members know it by.
    OtherKey,
}

/// The node's side of the node service.
#[tonic::async_trait]
pub trait NodeHandler: Send + Sync + 'static {
    /// Whether a node of the Region that has this key may call: asked before anything of a call is
    /// read (K4). The refusal says which members' list this node goes by.
    fn admits(&self, node: NodeId, key: &KeyPin) -> Result<(), Box<MembersOpinion>>;
    /// Returns the history of this node's log.
    fn history(&self) -> NodeHistory;
    /// Refuses a caller of another history, and says whether this node takes part in its own (A5).
    fn compare_history(&self, caller: NodeHistory) -> Result<(), Participation>;
    /// Binds an empty node to the history of a member before that member's Raft call is read. The
    /// error says why the call cannot be taken now.
    fn join_history(&self, caller: NodeHistory) -> Result<(), String>;
    /// Returns the hashes of this node's state at its most recent checkpoints.
    fn state_hashes(&self) -> StateHashes;
    /// Whether an operator with this key is none any more.
    fn is_revoked(&self, key: &OperatorKey) -> bool;
    /// Proposes a write of another node, if this node leads, once it is on record here.
    async fn forward(&self, from: NodeId, proposal: Proposal) -> ForwardAnswer;
    /// Confirms leadership for a read of another node, if this node leads.
    async fn read_index(&self, from: NodeId, question: ReadIndexQuestion) -> ReadIndexAnswer;
    /// This node's own clock.
    fn clock(&self) -> Timestamp;
    /// Queues a message of another Region, if this node leads.
    async fn deliver_region(&self, message: Bytes) -> DeliverAnswer;
    /// Asks another Region for the state of its copy of a key, if this node leads; none without an
    /// answer in time.
    async fn key_state(&self, query: KeyQuery) -> Option<KeyReport>;
    /// What this node's audit log has; a question and an answer of kms-audit as JSON. The refusal
    /// says what is wrong.
    async fn search_audit(&self, question: Bytes) -> Result<Bytes, String>;
    /// Keeps a piece of a full audit file of another node; how much of the file is kept here then.
    /// The refusal says why.
    async fn keep_audit(&self, from: NodeId, piece: pb::KeepAuditRequest) -> Result<u64, String>;
    /// What this node says of another that starts.
    async fn introduced(&self, node: NodeId, position: NodePosition) -> Opinion;
    /// Remembers the position of another node; none when that cannot be stored.
    async fn announced(
        &self,
        node: NodeId,
        position: PeerNodePosition,
        address: String,
    ) -> Option<Opinion>;
    /// Responds to a probe. The error says which test has failed.
    async fn probe(&self, from: NodeId, kind: pb::ProbeKind) -> Result<pb::ProbeReply, String>;
    /// This node's start.
    fn boot(&self) -> Boot;
    /// What this node runs.
    fn release(&self) -> Release;

    /// Returns this node's lease for keys that have a bound.
    fn stop_lease(&self) -> Option<StopLease>;
}

/// The node's tokens, for other nodes that cannot reach theirs.
#[tonic::async_trait]
pub trait TokenHandler: Send + Sync + 'static {
    /// The encoded reply; none for a question that this node does not pass on.
    async fn ask(&self, question: Bytes) -> Option<Bytes>;
}

pub(crate) struct NodeService {
    pub(crate) tokens: Option<Arc<dyn TokenHandler>>,
    pub(crate) handler: Arc<dyn NodeHandler>,
    /// This node's own.
    pub(crate) key: KeyPin,
}

#[tonic::async_trait]
impl Node for NodeService {
    async fn probe(
        &self,
        request: Request<pb::ProbeRequest>,
    ) -> Result<Response<pb::ProbeReply>, Status> {
        let reply = self
            .handler
            .probe(sender(&request)?, request.get_ref().kind())
            .await;
        Ok(Response::new(pb::ProbeReply {
            padding: request.into_inner().padding,
            ..reply.map_err(Status::failed_precondition)?
        }))
    }

    async fn forward(
        &self,
        request: Request<pb::ForwardRequest>,
    ) -> Result<Response<pb::ForwardReply>, Status> {
        let from = sender(&request)?;
        let proposal: Proposal = decode(&request.get_ref().proposal)?;
        let answer = forward_to_wire(self.handler.forward(from, proposal).await);
        Ok(Response::new(pb::ForwardReply {
            answer: Some(answer),
        }))
    }

    async fn read_index(
        &self,
        request: Request<pb::ReadIndexRequest>,
    ) -> Result<Response<pb::ReadIndexReply>, Status> {
        use pb::read_index_reply::Answer;
        let question = match request.get_ref().wants_lease {
            true => ReadIndexQuestion::IndexAndLease,
            false => ReadIndexQuestion::Index,
        };
        let answer = match self.handler.read_index(sender(&request)?, question).await {
            ReadIndexAnswer::Index(index) => Answer::Index(index),
            ReadIndexAnswer::Leased(index) => Answer::LeasedIndex(index),
            ReadIndexAnswer::NotLeader(leader) => Answer::NotLeader(pb::NotLeader { leader }),
            ReadIndexAnswer::Unconfirmed => Answer::Unconfirmed(pb::Unknown {}),
        };
        Ok(Response::new(pb::ReadIndexReply {
            answer: Some(answer),
        }))
    }

    async fn clock(
        &self,
        _: Request<pb::ClockRequest>,
    ) -> Result<Response<pb::ClockReply>, Status> {
        Ok(Response::new(pb::ClockReply {
            now_ms: self.handler.clock().as_millis(),
        }))
    }

    async fn deliver_region(
        &self,
        request: Request<pb::DeliverRegionRequest>,
    ) -> Result<Response<pb::DeliverRegionReply>, Status> {
        use pb::deliver_region_reply::Answer;
        let answer = match self
            .handler
            .deliver_region(request.into_inner().message)
            .await
        {
            DeliverAnswer::Queued => Answer::Queued(pb::Queued {}),
            DeliverAnswer::NotLeader(leader) => Answer::NotLeader(pb::NotLeader { leader }),
            DeliverAnswer::Overloaded => Answer::Overloaded(pb::Overloaded {}),
        };
        Ok(Response::new(pb::DeliverRegionReply {
            answer: Some(answer),
        }))
    }

    async fn key_state(
        &self,
        request: Request<pb::KeyStateRequest>,
    ) -> Result<Response<pb::KeyStateReply>, Status> {
        let pb::KeyStateRequest {
            region,
            key,
            caller,
        } = request.into_inner();
        let region = region.parse().map_err(malformed)?;
        let key = key.parse().map_err(malformed)?;
        let query = KeyQuery {
            region,
            key,
            caller,
        };
        let report = self.handler.key_state(query).await;
        Ok(Response::new(pb::KeyStateReply {
            state: report.map(|report| report.state.to_string()),
            denial: report.and_then(|report| report.denial),
        }))
    }

    async fn search_audit(
        &self,
        request: Request<pb::SearchAuditRequest>,
    ) -> Result<Response<pb::SearchAuditReply>, Status> {
        let question = request.into_inner().question;
        let answer = self.handler.search_audit(question).await;
        let answer = answer.map_err(Status::internal)?;
        Ok(Response::new(pb::SearchAuditReply { answer }))
    }

    async fn keep_audit(
        &self,
        request: Request<pb::KeepAuditRequest>,
    ) -> Result<Response<pb::KeepAuditReply>, Status> {
        let from = sender(&request)?;
        let kept = self.handler.keep_audit(from, request.into_inner()).await;
        let kept_bytes = kept.map_err(Status::failed_precondition)?;
        Ok(Response::new(pb::KeepAuditReply { kept_bytes }))
    }

    async fn ask_token(
        &self,
        request: Request<pb::AskTokenRequest>,
    ) -> Result<Response<pb::AskTokenReply>, Status> {
        let refused = || Status::failed_precondition("this node does not serve this token request");
        let tokens = self.tokens.as_ref().ok_or_else(refused)?;
        let answer = tokens
            .ask(request.into_inner().question)
            .await
            .ok_or_else(refused)?;
        Ok(Response::new(pb::AskTokenReply { answer }))
    }

    async fn introduce(
        &self,
        request: Request<pb::IntroduceRequest>,
    ) -> Result<Response<pb::IntroduceReply>, Status> {
        let node = sender(&request)?;
        let position = decode(&request.get_ref().position)?;
        let opinion = self.handler.introduced(node, position).await;
        Ok(Response::new(opinion_to_wire(&opinion)))
    }

    async fn announce(
        &self,
        request: Request<pb::AnnounceRequest>,
    ) -> Result<Response<pb::IntroduceReply>, Status> {
        let node = sender(&request)?;
        let position = decode(&request.get_ref().position)?;
        let opinion = self
            .handler
            .announced(node, position, request.into_inner().address)
            .await;
        // No answer if it is not on the disk: what is answered is remembered for ever (A5).
        let opinion =
            opinion.ok_or_else(|| Status::internal("the announcement could not be stored"))?;
        Ok(Response::new(opinion_to_wire(&opinion)))
    }

    async fn boot(&self, _: Request<pb::BootRequest>) -> Result<Response<pb::BootReply>, Status> {
        let Release {
            version,
            commit,
            knows,
            mode,
            uptime,
            raise_level_after,
        } = self.handler.release();
        Ok(Response::new(pb::BootReply {
            boot: encode(&self.handler.boot()),
            key: encode(&self.key),
            version,
            commit,
            mode: mode.map(RegionMode::as_str).unwrap_or_default().to_owned(),
            level: knows.number(),
            uptime_ms: uptime.as_millis().try_into().unwrap_or(u64::MAX),
            raise_level_after_ms: raise_level_after.map(Timestamp::as_millis),
            history: self.handler.history().to_string(),
        }))
    }

    async fn state_hashes(
        &self,
        _: Request<pb::StateHashesRequest>,
    ) -> Result<Response<pb::StateHashesReply>, Status> {
        let hashes = self.handler.state_hashes().into_iter();
        let hashes = hashes.map(|(index, hash)| (index, Bytes::copy_from_slice(&hash)));
        Ok(Response::new(pb::StateHashesReply {
            hashes: hashes.collect(),
        }))
    }

    async fn stop_lease(
        &self,
        _: Request<pb::StopLeaseRequest>,
    ) -> Result<Response<pb::StopLeaseReply>, Status> {
        let reply = self.handler.stop_lease().map(|lease| pb::StopLeaseReply {
            age_ms: Some(lease.age_ms),
            index: lease.index,
        });
        Ok(Response::new(reply.unwrap_or_default()))
    }
}

fn malformed(error: ParseError) -> Status {
    Status::invalid_argument(error.to_string())
}

/// A node speaks for itself only: its certificate says which it is.
fn sender<T>(request: &Request<T>) -> Result<NodeId, Status> {
    match request.extensions().get() {
        Some(TlsPeer::Node { node, .. }) => Ok(*node),
        _ => Err(Status::permission_denied("the caller is not a node")),
    }
}

fn opinion_to_wire(opinion: &Opinion) -> pb::IntroduceReply {
    let keys = opinion.members.as_ref().map(|members| &members.keys);
    pb::IntroduceReply {
        opinion: encode(opinion),
        keys: keys.map(encode).unwrap_or_default(),
    }
}

fn forward_to_wire(answer: ForwardAnswer) -> pb::forward_reply::Answer {
    use pb::forward_reply::Answer;
    match answer {
        ForwardAnswer::Committed { outcome, index } => Answer::Committed(pb::Committed {
            outcome: encode(&outcome),
            index,
        }),
        ForwardAnswer::NotLeader(leader) => Answer::NotLeader(pb::NotLeader { leader }),
        ForwardAnswer::Unknown => Answer::Unknown(pb::Unknown {}),
    }
}
