//! The Raft service: decodes, checks that the sender speaks for itself, hands to openraft.
//!
//! That the sender is a member of this Region was checked before (`access.rs`).

use crate::{
    access::AccessCheck,
    caller::Caller,
    proto::raft::{self as pb, raft_server::Raft as RaftRpc, snapshot_part::Part},
    raft_codec::{decode, unpack_append, unpack_transfer},
    raft_wire::WireMessage,
    snapshot_assembly::{SnapshotAssembly, SnapshotId},
};
use futures::{StreamExt, stream::BoxStream};
use kms_pki::TlsPeer;
use kms_raft::{Elections, NodePositions, Raft, SnapshotInbox, SnapshotMeta, Vote, VoteRequest};
use kms_types::NodeId;
use openraft::{Snapshot, vote::RaftLeaderId};
use std::{fmt::Display, sync::Arc};
use tokio::sync::watch;
use tonic::{Request, Response, Status, Streaming};

/// The receiving end of Raft on this node.
#[derive(Clone)]
pub(crate) struct RaftService {
    raft: Raft,
    elections: Arc<Elections>,
    positions: Arc<NodePositions>,
    snapshots: Arc<SnapshotAssembly>,
    access_check: AccessCheck,
    /// True once the port closes.
    stopped: watch::Receiver<bool>,
}

impl RaftService {
    pub(crate) fn new(
        raft: Raft,
        elections: Arc<Elections>,
        positions: Arc<NodePositions>,
        inbox: SnapshotInbox,
        access_check: AccessCheck,
        stopped: watch::Receiver<bool>,
    ) -> Self {
        Self {
            raft,
            elections,
            positions,
            snapshots: Arc::new(SnapshotAssembly::new(inbox)),
            access_check,
            stopped,
        }
    }

    async fn append(
        &self,
        sender: NodeId,
        request: &pb::AppendEntriesRequest,
    ) -> Result<pb::AppendEntriesReply, Status> {
        let append = unpack_append(request)?;
        speaks_for(sender, &append.vote)?;
        self.takes_part()?;
        let answer = self.elections.append(append).await.map_err(unavailable)?;
        Ok(pb::AppendEntriesReply {
            response: answer.to_wire(),
        })
    }

    /// A node that is not admitted answers nothing: it may have forgotten what it answered before
    /// (invariant A5).
    fn takes_part(&self) -> Result<&Raft, Status> {
        match self.positions.is_admitted() {
            true => Ok(&self.raft),
            false => Err(Status::unavailable(
                "this node is not admitted to its Region",
            )),
        }
    }

    async fn answer_vote(
        &self,
        request: Request<pb::VoteRequest>,
        pre: bool,
    ) -> Result<Response<pb::VoteReply>, Status> {
        let vote = VoteRequest::from_wire(&request.get_ref().request)?;
        speaks_for(sender(&request)?, &vote.vote)?;
        self.takes_part()?;
        let answer = match pre {
            true => self.elections.pre_vote(vote).await,
            false => self.elections.vote(vote).await,
        };
        Ok(Response::new(pb::VoteReply {
            response: answer.map_err(unavailable)?.to_wire(),
        }))
    }
}

/// A node may ask for votes and send entries only in its own name: its certificate says which.
fn speaks_for(sender: NodeId, vote: &Vote) -> Result<NodeId, Status> {
    match *vote.leader_id().node_id() == sender {
        true => Ok(sender),
        false => Err(Status::permission_denied(
            "the vote and the certificate belong to different nodes",
        )),
    }
}

fn sender<T>(request: &Request<T>) -> Result<NodeId, Status> {
    match request.extensions().get() {
        Some(TlsPeer::Node { node, .. }) => Ok(*node),
        _ => Err(Status::permission_denied("the caller is not a node")),
    }
}

fn unavailable(error: impl Display) -> Status {
    Status::unavailable(error.to_string())
}

/// openraft fails here only when it has stopped: this node takes part no more.
fn stopped(error: impl Display) -> Status {
    Status::unavailable(format!("consensus stopped: {error}"))
}

#[tonic::async_trait]
impl RaftRpc for RaftService {
    type AppendStreamStream = BoxStream<'static, Result<pb::AppendEntriesReply, Status>>;

    async fn append_stream(
        &self,
        request: Request<Streaming<pb::AppendEntriesRequest>>,
    ) -> Result<Response<Self::AppendStreamStream>, Status> {
        let sender = sender(&request)?;
        let caller = Caller::of(request.extensions())?;
        let service = Arc::new(self.clone());
        let answer = move |request: Result<_, Status>| {
            let service = service.clone();
            // With every message: the stream may be older than the caller's removal (K4).
            let is_member = service.access_check.knows(&caller);
            async move {
                match is_member {
                    true => service.append(sender, &request?).await,
                    false => Err(Status::permission_denied(
                        "the caller is no longer a member",
                    )),
                }
            }
        };
        // The port waits for open calls when it closes, and this one would never end.
        let mut stopped = self.stopped.clone();
        let stop = async move { drop(stopped.wait_for(|is_stopped| *is_stopped).await) };
        let requests = request.into_inner().take_until(stop);
        Ok(Response::new(requests.then(answer).boxed()))
    }

    async fn vote(
        &self,
        request: Request<pb::VoteRequest>,
    ) -> Result<Response<pb::VoteReply>, Status> {
        self.answer_vote(request, false).await
    }

    async fn pre_vote(
        &self,
        request: Request<pb::VoteRequest>,
    ) -> Result<Response<pb::VoteReply>, Status> {
        self.answer_vote(request, true).await
    }

    async fn snapshot_progress(
        &self,
        request: Request<pb::SnapshotProgressRequest>,
    ) -> Result<Response<pb::SnapshotProgressReply>, Status> {
        let sender = sender(&request)?;
        self.takes_part()?;
        let pb::SnapshotProgressRequest { meta, total_bytes } = request.into_inner();
        let held_bytes = self
            .snapshots
            .held_bytes(&SnapshotId {
                sender,
                meta,
                total_bytes,
            })
            .await;
        Ok(Response::new(pb::SnapshotProgressReply { held_bytes }))
    }

    async fn snapshot(
        &self,
        mut request: Request<Streaming<pb::SnapshotPart>>,
    ) -> Result<Response<pb::SnapshotReply>, Status> {
        let Some(Part::Header(header)) = request
            .get_mut()
            .next()
            .await
            .transpose()?
            .and_then(|first| first.part)
        else {
            return Err(Status::invalid_argument("expected a header"));
        };
        let vote: Vote = decode(&header.vote)?;
        let meta: SnapshotMeta = decode(&header.meta)?;
        // Both before the first chunk: a snapshot may be gigabytes.
        let sender = speaks_for(sender(&request)?, &vote)?;
        let raft = self.takes_part()?;
        let id = SnapshotId {
            sender,
            meta: header.meta,
            total_bytes: header.total_bytes,
        };
        let snapshot = self
            .snapshots
            .receive(id, header.start_bytes, request.into_inner())
            .await?;
        // A sender whose file has rotted is refused here: consensus would end over it.
        if let Err(error) = snapshot.check(&meta).await {
            tracing::warn!(%error, sender, "snapshot refused");
            return Err(Status::data_loss(error.to_string()));
        }
        let install = raft.install_full_snapshot(vote, Snapshot { meta, snapshot });
        let answer = install.await.map_err(stopped)?;
        Ok(Response::new(pb::SnapshotReply {
            response: answer.to_wire(),
        }))
    }

    async fn transfer_leader(
        &self,
        request: Request<pb::TransferLeaderRequest>,
    ) -> Result<Response<pb::TransferLeaderReply>, Status> {
        let transfer = unpack_transfer(&request.get_ref().request)?;
        speaks_for(sender(&request)?, transfer.from_leader())?;
        let answer = self
            .takes_part()?
            .handle_transfer_leader(transfer)
            .await
            .map_err(stopped)?;
        Ok(Response::new(pb::TransferLeaderReply {
            response: answer.to_wire(),
        }))
    }
}
