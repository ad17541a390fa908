//! openraft's view of the network: one client per target and purpose, over shared connections.
//!
//! What fails is tried again by openraft, after the pauses of `backoff`.

use crate::{
    acknowledged::{Acknowledged, Purpose},
    append_stream::AppendStream,
    backoff_gate::delays,
    call_error::CallError,
    caller_incarnation::PeerChannel,
    commit_notices::coalesced,
    limits::PRE_VOTE_TIMEOUT,
    peer_links::{Lane, Link, PeerLinks},
    proto::raft::{self as pb, raft_client::RaftClient},
    raft_codec::{after_cut, pack_append, pack_transfer},
    raft_wire::WireMessage,
    snapshot_outbox,
};
use futures::{Stream, future::BoxFuture, stream::BoxStream};
use kms_raft::{
    AppendRequest, AppendResponse, Leases, LogId, LogStore, NodePositions, Peer, Raft,
    SnapshotFile, SnapshotMeta, StateMachine, TypeConfig, Vote, VoteRequest, VoteResponse,
};
use kms_types::NodeId;
use openraft::{
    Config, ConfigError, RPCTypes, RaftNetworkFactory, RaftNetworkV2,
    async_runtime::watch::WatchReceiver,
    errors::{
        NetworkError, RPCError, RaftError, ReplicationClosed, StreamingError, Timeout, Unreachable,
    },
    metrics::RaftServerMetrics,
    network::{Backoff, RPCOption, stream_append_sequential},
    raft::{AppendResult, SnapshotResponse, TransferLeaderRequest, TransferLeaderResponse},
    type_config::alias::WatchReceiverOf,
};
use std::sync::{Arc, OnceLock};

/// Makes Raft clients for the nodes of the Region.
#[derive(Clone)]
pub struct RaftNetwork {
    own: NodeId,
    links: Arc<PeerLinks>,
    positions: Arc<NodePositions>,
    leases: Arc<Leases>,
    metrics: Arc<OnceLock<ServerMetrics>>,
}

type ServerMetrics = WatchReceiverOf<TypeConfig, RaftServerMetrics<TypeConfig>>;

impl RaftNetwork {
    /// `own` is this node; `positions` remembers what the others answer, and `leases` say when
    /// consensus may hear it.
    pub fn new(
        own: NodeId,
        links: Arc<PeerLinks>,
        positions: Arc<NodePositions>,
        leases: Arc<Leases>,
    ) -> Self {
        Self {
            own,
            links,
            positions,
            leases,
            metrics: Arc::default(),
        }
    }

    /// Starts consensus over this network.
    ///
    /// Here and boxed, because the consensus library is compiled for each network that it gets, and
    /// that takes as long as the rest of this crate: whoever changes a node need not compile it.
    pub fn start(
        self,
        settings: Arc<Config>,
        log: LogStore,
        machine: StateMachine,
    ) -> BoxFuture<'static, Result<Raft, RaftError<TypeConfig, ConfigError>>> {
        Box::pin(async move {
            let metrics = self.metrics.clone();
            let raft = Raft::new(self.own, settings, self, log, machine).await?;
            metrics.get_or_init(|| raft.server_metrics());
            Ok(raft)
        })
    }

    fn connection(&self, target: NodeId, peer: &Peer, lane: Lane) -> RaftConnection {
        let purpose = if matches!(lane, Lane::Heartbeat) {
            Purpose::Heartbeats
        } else {
            Purpose::Entries
        };
        RaftConnection {
            own: self.own,
            target,
            lane,
            links: self.links.clone(),
            metrics: self.metrics.clone(),
            appends: AppendStream::default(),
            acknowledged: Acknowledged::new(purpose),
            peer: peer.clone(),
            positions: self.positions.clone(),
            leases: self.leases.clone(),
        }
    }
}

impl RaftNetworkFactory<TypeConfig> for RaftNetwork {
    type Network = RaftConnection;

    async fn new_client(&mut self, target: NodeId, peer: &Peer) -> RaftConnection {
        self.connection(target, peer, Lane::Replication)
    }

    async fn new_heartbeat_client(&mut self, target: NodeId, peer: &Peer) -> RaftConnection {
        self.connection(target, peer, Lane::Heartbeat)
    }

    async fn new_snapshot_client(&mut self, target: NodeId, peer: &Peer) -> RaftConnection {
        self.connection(target, peer, Lane::Snapshot)
    }
}

/// Raft calls to one node.
pub struct RaftConnection {
    own: NodeId,
    target: NodeId,
    lane: Lane,
    links: Arc<PeerLinks>,
    metrics: Arc<OnceLock<ServerMetrics>>,
    appends: AppendStream,
    acknowledged: Acknowledged,
    peer: Peer,
    positions: Arc<NodePositions>,
    leases: Arc<Leases>,
}

type Answer<T> = Result<T, RPCError<TypeConfig>>;

impl RaftConnection {
    /// openraft keeps this client when the member's key is pinned later, as in a new Region.
    fn link(&mut self, lane: Lane) -> Arc<Link> {
        if let (None, Some(metrics)) = (self.peer.key, self.metrics.get()) {
            let members = &metrics.borrow_watched().membership_config;
            self.peer.key = members.get_node(&self.target).and_then(|it| it.key);
            if self.peer.key.is_some() {
                self.appends = AppendStream::default();
            }
        }
        self.links.link(self.target, &self.peer, lane)
    }

    fn failed(&self, action: RPCTypes, error: CallError) -> RPCError<TypeConfig> {
        match error {
            CallError::TimedOut(timeout) => RPCError::Timeout(Timeout {
                action,
                id: self.own,
                target: self.target,
                timeout,
            }),
            // A refusal or nonsense is answered with a pause as well: an immediate retry would
            // bring the same.
            other => RPCError::Unreachable(Unreachable::new(&other)),
        }
    }

    fn decoded<T: WireMessage>(&self, bytes: &[u8]) -> Answer<T> {
        T::from_wire(bytes).map_err(|e| RPCError::Network(NetworkError::from_string(e.message())))
    }

    /// Remembers what the node acknowledges, and refuses to go on with one that has lost it
    /// (invariant A5).
    fn check_acknowledged(
        &mut self,
        vote: &Vote,
        previous: Option<LogId>,
        last: Option<LogId>,
        answer: &AppendResponse,
    ) -> Answer<()> {
        self.positions
            .acknowledged(self.target, &self.peer, vote, last, answer);
        self.acknowledged
            .check(previous, last, answer)
            .map_err(|error| {
                tracing::error!(node = self.target, %error, "remove the node and add it again");
                RPCError::Unreachable(Unreachable::new(&error))
            })
    }

    async fn ask_vote(
        &mut self,
        request: VoteRequest,
        option: RPCOption,
        pre: PreVote,
    ) -> Answer<VoteResponse> {
        let message = pb::VoteRequest {
            request: request.to_wire(),
        };
        let call = async |channel| match pre {
            PreVote::Yes => client(channel).pre_vote(message).await,
            PreVote::No => client(channel).vote(message).await,
        };
        let limit = match pre {
            PreVote::Yes => PRE_VOTE_TIMEOUT,
            PreVote::No => option.soft_ttl(),
        };
        let reply = self
            .link(self.lane)
            .call(limit, call)
            .await
            .map_err(|e| self.failed(RPCTypes::Vote, e))?;
        let answer: VoteResponse = self.decoded(&reply.response)?;
        // A pre-vote promises nothing, so there is nothing to remember.
        if answer.vote_granted && matches!(pre, PreVote::No) {
            self.positions
                .granted(self.target, &self.peer, &request.vote);
        }
        Ok(answer)
    }
}

#[derive(Debug, Clone, Copy)]
enum PreVote {
    Yes,
    No,
}

fn client(channel: PeerChannel) -> RaftClient<PeerChannel> {
    RaftClient::new(channel)
}

impl RaftNetworkV2<TypeConfig> for RaftConnection {
    type SnapshotData = SnapshotFile;

    async fn append_entries(
        &mut self,
        request: AppendRequest,
        option: RPCOption,
    ) -> Answer<AppendResult<TypeConfig>> {
        let packed = pack_append(&request);
        let link = self.link(self.lane);
        let call = |channel| self.appends.send(channel, packed.message);
        let reply = link.call(option.soft_ttl(), call).await;
        let reply = reply.map_err(|e| self.failed(RPCTypes::AppendEntries, e))?;
        let answer = after_cut(self.decoded(&reply.response)?, packed.cut_after);
        // What the node holds if it agrees. A heartbeat brings nothing, and confirms the entry that
        // it follows on.
        let last = request
            .entries
            .last()
            .map(|entry| entry.log_id)
            .or(request.prev_log_id);
        self.check_acknowledged(&request.vote, request.prev_log_id, last, &answer)?;
        self.leases
            .release(self.target, &request.vote, last, &answer)
            .await;
        Ok(answer.into_result(request.prev_log_id, last)?)
    }

    fn stream_append<'s, S>(
        &'s mut self,
        requests: S,
        option: RPCOption,
    ) -> BoxFuture<'s, Answer<BoxStream<'s, Answer<AppendResult<TypeConfig>>>>>
    where
        S: Stream<Item = AppendRequest> + Send + Unpin + 'static,
    {
        let leases = self.leases.clone();
        let target = self.target;
        let is_awaited = move || leases.is_called(target);
        stream_append_sequential(self, Box::pin(coalesced(requests, is_awaited)), option)
    }

    async fn vote(&mut self, request: VoteRequest, option: RPCOption) -> Answer<VoteResponse> {
        self.ask_vote(request, option, PreVote::No).await
    }

    async fn pre_vote(&mut self, request: VoteRequest, option: RPCOption) -> Answer<VoteResponse> {
        self.ask_vote(request, option, PreVote::Yes).await
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: openraft::type_config::alias::SnapshotOf<TypeConfig, SnapshotFile>,
        cancel: impl Future<Output = ReplicationClosed> + Send + 'static,
        option: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        let meta: SnapshotMeta = snapshot.meta;
        let link = self.link(self.lane);
        let send = snapshot_outbox::send(&link, vote, &meta, snapshot.snapshot, option.soft_ttl());
        tokio::select! {
            // openraft needs it no more, for instance because this node has stopped leading.
            closed = cancel => Err(StreamingError::Closed(closed)),
            sent = send => {
                let reply = sent.map_err(|e| self.failed(RPCTypes::InstallSnapshot, e))?;
                Ok(self.decoded(&reply.response)?)
            }
        }
    }

    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<TypeConfig>,
        option: RPCOption,
    ) -> Answer<TransferLeaderResponse<TypeConfig>> {
        let message = pb::TransferLeaderRequest {
            request: pack_transfer(&request),
        };
        let call = async |channel| client(channel).transfer_leader(message).await;
        // A transfer is needed most when entries are stuck.
        let link = self.link(Lane::Heartbeat);
        let reply = link.call(option.soft_ttl(), call).await;
        let reply = reply.map_err(|e| self.failed(RPCTypes::TransferLeader, e))?;
        self.decoded(&reply.response)
    }

    fn backoff(&self) -> Option<Backoff> {
        Some(Backoff::new(delays()))
    }
}
