//! A node's answers to the calls of others: what the gRPC services of kms-transport do after
//! decoding.

use crate::address::{Address, REGIONS};
use crate::message::{Reply, Request};
use crate::net::Answer;
use kms_engine::simulation::SimulatedNode;
use kms_pki::TlsPeer;
use kms_raft::Raft;
use kms_transport::{CallError, NodeHandler, RegionHandler};
use openraft::Snapshot;
use std::fmt::Display;
use std::sync::Arc;

const SNAPSHOT_CHUNK_BYTES: usize = 1 << 16;

/// openraft fails here only when it has stopped: this node takes part no more.
fn stopped(error: impl Display) -> CallError {
    CallError::Refused(format!("consensus stopped: {error}"))
}

/// A node that is not admitted answers nothing of consensus, as the service of kms-transport.
fn takes_part(node: &SimulatedNode) -> Result<&Raft, CallError> {
    match node.group.is_admitted() {
        true => Ok(node.group.raft()),
        false => Err(CallError::Unreachable(
            "this node is not admitted to its Region".to_owned(),
        )),
    }
}

/// Answers one call on the node's own runtime.
pub(crate) async fn answer(node: SimulatedNode, from: Address, request: Request) -> Answer {
    let group = &node.group;
    Ok(match request {
        Request::Append(request) => {
            takes_part(&node)?;
            let response = group
                .elections()
                .append(Arc::unwrap_or_clone(request))
                .await;
            Reply::Append(response.map_err(stopped)?)
        }
        Request::Vote(request) => {
            takes_part(&node)?;
            Reply::Vote(group.elections().vote(request).await.map_err(stopped)?)
        }
        Request::PreVote(request) => {
            takes_part(&node)?;
            Reply::Vote(group.elections().pre_vote(request).await.map_err(stopped)?)
        }
        Request::Probe(kind) => Reply::Probe(
            NodeHandler::probe(group, from.node, kind)
                .await
                .map_err(CallError::Refused)?,
        ),
        Request::RegionEcho => Reply::RegionMessage,
        Request::Snapshot { vote, meta, bytes } => {
            let raft = takes_part(&node)?;
            // Through the files of a real node, so that a power cut may meet it half written.
            let mut snapshot = node.inbox.receive().map_err(stopped)?;
            for chunk in bytes.chunks(SNAPSHOT_CHUNK_BYTES) {
                snapshot.write_chunk(chunk).await.map_err(stopped)?;
            }
            snapshot.check(&meta).await.map_err(stopped)?;
            let snapshot = Snapshot {
                meta: (*meta).clone(),
                snapshot,
            };
            Reply::Snapshot(
                raft.install_full_snapshot(vote, snapshot)
                    .await
                    .map_err(stopped)?,
            )
        }
        Request::Transfer(request) => {
            let request = Arc::unwrap_or_clone(request);
            Reply::Transfer(
                takes_part(&node)?
                    .handle_transfer_leader(request)
                    .await
                    .map_err(stopped)?,
            )
        }
        Request::Forward(proposal) => {
            let proposal = Arc::unwrap_or_clone(proposal);
            Reply::Forward(NodeHandler::forward(group, from.node, proposal).await)
        }
        Request::ReadIndex(question) => {
            Reply::ReadIndex(NodeHandler::read_index(group, from.node, question).await)
        }
        Request::Clock => Reply::Clock(NodeHandler::clock(group)),
        Request::Introduce(position) => {
            Reply::Opinion(NodeHandler::introduced(group, from.node, position).await)
        }
        Request::Announce(seen) => {
            let opinion = NodeHandler::announced(group, from.node, seen, String::new()).await;
            Reply::Opinion(opinion.ok_or_else(|| stopped("the log is closed"))?)
        }
        Request::StopLease => Reply::StopLease(NodeHandler::stop_lease(group)),
        Request::History => Reply::History(NodeHandler::history(group)),
        Request::Boot => Reply::Boot(NodeHandler::boot(group), group.key()),
        Request::DeliverRegion(bytes) => {
            Reply::DeliverRegion(NodeHandler::deliver_region(group, bytes).await)
        }
        Request::KeyState(query) => Reply::KeyState(NodeHandler::key_state(group, query).await),
        Request::RegionMessage(bytes) => {
            let name = REGIONS.get(from.region).copied().unwrap_or_default();
            let region = name.parse().map_err(stopped)?;
            let sender = TlsPeer::Node {
                region,
                node: from.node,
            };
            let taken = RegionHandler::deliver(group, &sender, bytes).await;
            taken
                .map(|()| Reply::RegionMessage)
                .map_err(|refusal| CallError::Refused(refusal.to_string()))?
        }
    })
}
