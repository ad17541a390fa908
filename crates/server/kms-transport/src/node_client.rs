//! Calls of the node service, typed. Retries nothing: the group decides what may be repeated.

use crate::{
    call_error::CallError,
    caller_incarnation::PeerChannel,
    limits::{MAX_RAFT_MESSAGE_BYTES, PROBE_PADDING},
    node_service::{
        DeliverAnswer, ForwardAnswer, KeyQuery, KeyReport, Opinion, ReadIndexAnswer,
        ReadIndexQuestion, Release, StateHashes, StopLease,
    },
    peer_links::{Lane, Link, PeerLinks},
    proto::raft::{self as pb, node_client::NodeClient as Rpc},
    raft_codec::encode,
};
use bytes::Bytes;
use kms_crypto::KeyPin;
use kms_raft::{Boot, NodeHistory, NodePosition, Peer, PeerNodePosition};
use kms_state::Proposal;
use kms_types::{NodeId, ParseError, RegionMode, Timestamp};
use std::{sync::Arc, time::Duration};
use tonic::async_trait;

/// Calls to the other nodes of the Region, as the group makes them; a trait, so that a simulation
/// can carry them.
#[async_trait]
pub trait NodeCalls: Send + Sync + 'static {
    /// Hands a write to a node that should be the leader.
    async fn forward(
        &self,
        node: NodeId,
        peer: &Peer,
        proposal: &Proposal,
        timeout: Duration,
    ) -> Result<ForwardAnswer, CallError>;

    /// Asks a node that should be the leader for a read index.
    async fn read_index(
        &self,
        node: NodeId,
        peer: &Peer,
        question: ReadIndexQuestion,
        timeout: Duration,
    ) -> Result<ReadIndexAnswer, CallError>;

    /// Asks a node for its clock.
    async fn clock(
        &self,
        node: NodeId,
        peer: &Peer,
        timeout: Duration,
    ) -> Result<Timestamp, CallError>;

    /// Hands a message of another Region to a node that should be the leader.
    async fn deliver_region(
        &self,
        node: NodeId,
        peer: &Peer,
        message: Bytes,
        timeout: Duration,
    ) -> Result<DeliverAnswer, CallError>;

    /// Has a node that should be the leader ask another Region for the state of its copy of a key.
    async fn key_state(
        &self,
        node: NodeId,
        peer: &Peer,
        query: KeyQuery,
        timeout: Duration,
    ) -> Result<Option<KeyReport>, CallError>;

    /// Asks a node for what its audit log has, in JSON of kms-audit. In a simulation nodes have
    /// none.
    async fn search_audit(
        &self,
        _node: NodeId,
        _peer: &Peer,
        _question: Bytes,
        _timeout: Duration,
    ) -> Result<Bytes, CallError> {
        Err(CallError::Refused("there is no audit log".to_owned()))
    }

    /// Hands a node a piece of a full audit file; how much of the file it keeps then.
    async fn keep_audit(
        &self,
        _node: NodeId,
        _peer: &Peer,
        _piece: pb::KeepAuditRequest,
        _timeout: Duration,
    ) -> Result<u64, CallError> {
        Err(CallError::Refused("there is no audit log".to_owned()))
    }

    /// Has a node ask a PKCS#11 token. In a simulation nodes have none.
    async fn ask_token(
        &self,
        _node: NodeId,
        _peer: &Peer,
        _question: Bytes,
        _timeout: Duration,
    ) -> Result<Bytes, CallError> {
        Err(CallError::Refused("there is no token".to_owned()))
    }

    /// Tells a node the position of this one as it starts, and asks what that node remembers of it.
    async fn introduce(
        &self,
        node: NodeId,
        peer: &Peer,
        position: NodePosition,
        timeout: Duration,
    ) -> Result<Opinion, CallError>;

    /// Tells a node the position of this one; it answers once it has stored that.
    async fn announce(
        &self,
        node: NodeId,
        peer: &Peer,
        position: PeerNodePosition,
        own_address: &str,
        timeout: Duration,
    ) -> Result<Opinion, CallError>;

    /// Asks which start of a node answers at its address.
    async fn boot(&self, node: NodeId, peer: &Peer, timeout: Duration) -> Result<Boot, CallError>;

    /// Asks a node for the key of its certificate, at the address where its Region reaches it.
    async fn key(&self, node: NodeId, peer: &Peer, timeout: Duration) -> Result<KeyPin, CallError>;

    /// Like [`Self::key`], but fails with [`CallError::OtherKey`] for a certificate from an issuer.
    /// A simulation has none of those.
    async fn certified_key(
        &self,
        node: NodeId,
        peer: &Peer,
        timeout: Duration,
    ) -> Result<KeyPin, CallError> {
        self.key(node, peer, timeout).await
    }

    /// Asks a node which release it runs.
    async fn release(
        &self,
        node: NodeId,
        peer: &Peer,
        timeout: Duration,
    ) -> Result<Release, CallError>;

    /// Asks a node for the history of its log.
    async fn history(
        &self,
        node: NodeId,
        peer: &Peer,
        timeout: Duration,
    ) -> Result<NodeHistory, CallError>;

    /// Asks a node for the hashes of its state. The simulation compares states by itself.
    async fn state_hashes(
        &self,
        _node: NodeId,
        _peer: &Peer,
        _timeout: Duration,
    ) -> Result<StateHashes, CallError> {
        Err(CallError::Refused("states are not hashed".to_owned()))
    }

    /// Probes a node.
    async fn probe(
        &self,
        node: NodeId,
        peer: &Peer,
        kind: pb::ProbeKind,
        timeout: Duration,
    ) -> Result<pb::ProbeReply, CallError>;

    /// A node that could not be reached is back: the next call to it is not held back.
    fn came_back(&self, node: NodeId);

    /// Fetches a node's lease for keys that have a bound.
    async fn stop_lease(
        &self,
        node: NodeId,
        peer: &Peer,
        timeout: Duration,
    ) -> Result<Option<StopLease>, CallError>;
}

/// Calls to the other nodes of the Region over gRPC.
#[derive(Debug, Clone)]
pub struct NodeClient {
    links: Arc<PeerLinks>,
}

impl NodeClient {
    /// Over the given connections.
    pub fn new(links: Arc<PeerLinks>) -> Self {
        Self { links }
    }

    fn link(&self, node: NodeId, peer: &Peer) -> Arc<Link> {
        self.links.link(node, peer, Lane::Calls)
    }

    async fn ask_boot(
        &self,
        node: NodeId,
        peer: &Peer,
        timeout: Duration,
    ) -> Result<pb::BootReply, CallError> {
        let message = pb::BootRequest {};
        // A lane of its own: other links to a node that was away may still hold calls back.
        let link = self.links.link(node, peer, Lane::Admission);
        link.call(timeout, async |channel| rpc(channel).boot(message).await)
            .await
    }
}

#[async_trait]
impl NodeCalls for NodeClient {
    async fn probe(
        &self,
        node: NodeId,
        peer: &Peer,
        kind: pb::ProbeKind,
        timeout: Duration,
    ) -> Result<pb::ProbeReply, CallError> {
        use pb::ProbeKind::{Echo, Fitness, Link, Read, ReadAgain};
        let (lane, padding) = match kind {
            Link | Read | ReadAgain => (Lane::Calls, PROBE_PADDING),
            Echo => (Lane::Replication, PROBE_PADDING),
            // It must get through wherever heartbeats keep a bad leader from being replaced.
            Fitness => (Lane::Heartbeat, [].as_slice()),
        };
        let message = pb::ProbeRequest {
            kind: kind.into(),
            padding: padding.into(),
        };
        let call = async |channel| rpc(channel).probe(message).await;
        self.links.link(node, peer, lane).call(timeout, call).await
    }

    async fn forward(
        &self,
        node: NodeId,
        peer: &Peer,
        proposal: &Proposal,
        timeout: Duration,
    ) -> Result<ForwardAnswer, CallError> {
        use pb::forward_reply::Answer;
        let message = pb::ForwardRequest {
            proposal: encode(proposal),
        };
        let reply = self
            .link(node, peer)
            .call(timeout, async |channel| rpc(channel).forward(message).await)
            .await?;
        Ok(match reply.answer.ok_or_else(empty)? {
            Answer::Committed(pb::Committed { outcome, index }) => ForwardAnswer::Committed {
                outcome: decoded(&outcome)?,
                index,
            },
            Answer::NotLeader(pb::NotLeader { leader }) => ForwardAnswer::NotLeader(leader),
            Answer::Unknown(pb::Unknown {}) => ForwardAnswer::Unknown,
        })
    }

    async fn read_index(
        &self,
        node: NodeId,
        peer: &Peer,
        question: ReadIndexQuestion,
        timeout: Duration,
    ) -> Result<ReadIndexAnswer, CallError> {
        use pb::read_index_reply::Answer;
        let message = pb::ReadIndexRequest {
            wants_lease: question == ReadIndexQuestion::IndexAndLease,
        };
        let reply = self
            .link(node, peer)
            .call(timeout, async |channel| {
                rpc(channel).read_index(message).await
            })
            .await?;
        Ok(match reply.answer.ok_or_else(empty)? {
            Answer::Index(index) => ReadIndexAnswer::Index(index),
            Answer::LeasedIndex(index) => ReadIndexAnswer::Leased(index),
            Answer::NotLeader(pb::NotLeader { leader }) => ReadIndexAnswer::NotLeader(leader),
            Answer::Unconfirmed(pb::Unknown {}) => ReadIndexAnswer::Unconfirmed,
        })
    }

    async fn clock(
        &self,
        node: NodeId,
        peer: &Peer,
        timeout: Duration,
    ) -> Result<Timestamp, CallError> {
        let message = pb::ClockRequest {};
        let reply = self
            .link(node, peer)
            .call(timeout, async |channel| rpc(channel).clock(message).await)
            .await?;
        Ok(Timestamp::from_millis(reply.now_ms))
    }

    async fn deliver_region(
        &self,
        node: NodeId,
        peer: &Peer,
        message: Bytes,
        timeout: Duration,
    ) -> Result<DeliverAnswer, CallError> {
        use pb::deliver_region_reply::Answer;
        let message = pb::DeliverRegionRequest { message };
        let call = async |channel| rpc(channel).deliver_region(message).await;
        let reply = self.link(node, peer).call(timeout, call).await?;
        Ok(match reply.answer.ok_or_else(empty)? {
            Answer::Queued(pb::Queued {}) => DeliverAnswer::Queued,
            Answer::NotLeader(pb::NotLeader { leader }) => DeliverAnswer::NotLeader(leader),
            Answer::Overloaded(pb::Overloaded {}) => DeliverAnswer::Overloaded,
        })
    }

    async fn key_state(
        &self,
        node: NodeId,
        peer: &Peer,
        query: KeyQuery,
        timeout: Duration,
    ) -> Result<Option<KeyReport>, CallError> {
        let message = pb::KeyStateRequest {
            region: query.region.to_string(),
            key: query.key.to_string(),
            caller: query.caller,
        };
        let call = async |channel| rpc(channel).key_state(message).await;
        let reply = self.link(node, peer).call(timeout, call).await?;
        let denial = reply.denial;
        reply
            .state
            .map(|state| state.parse().map(|state| KeyReport { state, denial }))
            .transpose()
            .map_err(|error: ParseError| CallError::Malformed(error.to_string()))
    }

    async fn search_audit(
        &self,
        node: NodeId,
        peer: &Peer,
        question: Bytes,
        timeout: Duration,
    ) -> Result<Bytes, CallError> {
        let message = pb::SearchAuditRequest { question };
        let call = async |channel| rpc(channel).search_audit(message).await;
        Ok(self.link(node, peer).call(timeout, call).await?.answer)
    }

    async fn keep_audit(
        &self,
        node: NodeId,
        peer: &Peer,
        piece: pb::KeepAuditRequest,
        timeout: Duration,
    ) -> Result<u64, CallError> {
        let call = async |channel| rpc(channel).keep_audit(piece).await;
        let link = self.links.link(node, peer, Lane::Snapshot);
        Ok(link.call(timeout, call).await?.kept_bytes)
    }

    async fn ask_token(
        &self,
        node: NodeId,
        peer: &Peer,
        question: Bytes,
        timeout: Duration,
    ) -> Result<Bytes, CallError> {
        let message = pb::AskTokenRequest { question };
        let call = async |channel| rpc(channel).ask_token(message).await;
        let link = self.links.link(node, peer, Lane::Tokens);
        Ok(link.call(timeout, call).await?.answer)
    }

    async fn introduce(
        &self,
        node: NodeId,
        peer: &Peer,
        position: NodePosition,
        timeout: Duration,
    ) -> Result<Opinion, CallError> {
        let message = pb::IntroduceRequest {
            position: encode(&position),
        };
        let link = self.links.link(node, peer, Lane::Admission);
        let reply = link
            .call(timeout, async |channel| {
                rpc(channel).introduce(message).await
            })
            .await?;
        opinion(&reply)
    }

    async fn announce(
        &self,
        node: NodeId,
        peer: &Peer,
        position: PeerNodePosition,
        own_address: &str,
        timeout: Duration,
    ) -> Result<Opinion, CallError> {
        let message = pb::AnnounceRequest {
            address: own_address.to_owned(),
            position: encode(&position),
        };
        let call = async |channel| rpc(channel).announce(message).await;
        let reply = self.link(node, peer).call(timeout, call).await?;
        opinion(&reply)
    }

    async fn boot(&self, node: NodeId, peer: &Peer, timeout: Duration) -> Result<Boot, CallError> {
        decoded(&self.ask_boot(node, peer, timeout).await?.boot)
    }

    async fn key(&self, node: NodeId, peer: &Peer, timeout: Duration) -> Result<KeyPin, CallError> {
        decoded(&self.ask_boot(node, peer, timeout).await?.key)
    }

    async fn certified_key(
        &self,
        node: NodeId,
        peer: &Peer,
        timeout: Duration,
    ) -> Result<KeyPin, CallError> {
        let call = async |channel| rpc(channel).boot(pb::BootRequest {}).await;
        let link = self.links.link(node, peer, Lane::Newcomer);
        decoded(&link.call(timeout, call).await?.key)
    }

    async fn release(
        &self,
        node: NodeId,
        peer: &Peer,
        timeout: Duration,
    ) -> Result<Release, CallError> {
        let reply = self.ask_boot(node, peer, timeout).await?;
        Ok(Release {
            version: reply.version,
            commit: reply.commit,
            mode: RegionMode::named(&reply.mode),
            knows: reply.level.into(),
            uptime: Duration::from_millis(reply.uptime_ms),
            raise_level_after: reply.raise_level_after_ms.map(Timestamp::from_millis),
        })
    }

    async fn history(
        &self,
        node: NodeId,
        peer: &Peer,
        timeout: Duration,
    ) -> Result<NodeHistory, CallError> {
        let text = self.ask_boot(node, peer, timeout).await?.history;
        let history = text.parse::<NodeHistory>();
        history.map_err(|error| CallError::Malformed(error.to_string()))
    }

    async fn state_hashes(
        &self,
        node: NodeId,
        peer: &Peer,
        timeout: Duration,
    ) -> Result<StateHashes, CallError> {
        let call = async |channel| rpc(channel).state_hashes(pb::StateHashesRequest {}).await;
        let reply = self.link(node, peer).call(timeout, call).await?;
        let parse = |(index, hash): (u64, Bytes)| match hash.as_ref().try_into() {
            Ok(hash) => Ok((index, hash)),
            Err(_) => Err(CallError::Malformed("not a SHA-256 hash".to_owned())),
        };
        reply.hashes.into_iter().map(parse).collect()
    }

    fn came_back(&self, node: NodeId) {
        self.links.came_back(node);
    }

    async fn stop_lease(
        &self,
        node: NodeId,
        peer: &Peer,
        timeout: Duration,
    ) -> Result<Option<StopLease>, CallError> {
        let call = async |channel| rpc(channel).stop_lease(pb::StopLeaseRequest {}).await;
        let pb::StopLeaseReply { age_ms, index } =
            self.link(node, peer).call(timeout, call).await?;
        Ok(age_ms.map(|age_ms| StopLease { age_ms, index }))
    }
}

fn rpc(channel: PeerChannel) -> Rpc<PeerChannel> {
    Rpc::new(channel).max_decoding_message_size(MAX_RAFT_MESSAGE_BYTES)
}

fn opinion(reply: &pb::IntroduceReply) -> Result<Opinion, CallError> {
    let mut opinion: Opinion = decoded(&reply.opinion)?;
    if let Some(members) = opinion.members.as_mut().filter(|_| !reply.keys.is_empty()) {
        members.keys = decoded(&reply.keys)?;
    }
    Ok(opinion)
}

fn empty() -> CallError {
    CallError::Malformed("the response is empty".to_owned())
}

fn decoded<T: serde::de::DeserializeOwned>(bytes: &[u8]) -> Result<T, CallError> {
    kms_state::decode(bytes).map_err(|e| CallError::Malformed(e.to_string()))
}
