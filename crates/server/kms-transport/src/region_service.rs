//! The receiving end of the Region link: takes signed messages and hands them on.
//!
//! Checks nothing inside a message: the Region protocol verifies signature, sender, incarnation and
//! position (rule 13). The certificate only keeps strangers from filling the queue.

use crate::proto::region::{self as pb, region_server::Region as RegionRpc};
use bytes::Bytes;
use kms_pki::TlsPeer;
use kms_types::{Incarnation, Region};
use std::sync::Arc;
use tonic::{Request, Response, Status};

/// Why a message was not taken; the sender repeats by its timers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum RegionRefusal {
    /// The leader's queue is full.
    #[error("the queue is full")]
    Overloaded,
    /// No leader could be reached.
    #[error("no leader can be reached")]
    NoLeader,
}

/// Takes messages of other Regions.
#[tonic::async_trait]
pub trait RegionHandler: Send + Sync + 'static {
    /// Queues a message for the leader of this Region. `from` is the certificate's claim, for logs
    /// and limits only.
    async fn deliver(&self, from: &TlsPeer, message: Bytes) -> Result<(), RegionRefusal>;

    /// Remembers the next records of the audit log of the node that calls.
    async fn remember(&self, from: &TlsPeer, growth: pb::RememberRequest) -> pb::RememberReply;

    /// Returns this Region's history, and what it knows about one incarnation of the caller's.
    fn histories(
        &self,
        from: &Region,
        incarnation: Incarnation,
        leader_nonce: u64,
    ) -> pb::HistoryReply;
}

pub(crate) struct RegionService(pub(crate) Arc<dyn RegionHandler>);

#[tonic::async_trait]
impl RegionRpc for RegionService {
    async fn echo(&self, request: Request<pb::Padding>) -> Result<Response<pb::Padding>, Status> {
        Ok(Response::new(request.into_inner()))
    }

    async fn history(
        &self,
        request: Request<pb::HistoryRequest>,
    ) -> Result<Response<pb::HistoryReply>, Status> {
        let Some(TlsPeer::Node { region, .. }) = request.extensions().get() else {
            return Err(Status::permission_denied("the caller is not a node"));
        };
        let incarnation = request.get_ref().incarnation.parse::<Incarnation>();
        let incarnation =
            incarnation.map_err(|error| Status::invalid_argument(error.to_string()))?;
        Ok(Response::new(self.0.histories(
            region,
            incarnation,
            request.get_ref().leader_nonce,
        )))
    }

    async fn remember(
        &self,
        request: Request<pb::RememberRequest>,
    ) -> Result<Response<pb::RememberReply>, Status> {
        let Some(from) = request.extensions().get::<TlsPeer>().cloned() else {
            return Err(Status::permission_denied("the caller is not a node"));
        };
        let reply = self.0.remember(&from, request.into_inner()).await;
        Ok(Response::new(reply))
    }

    async fn deliver(
        &self,
        request: Request<pb::DeliverRequest>,
    ) -> Result<Response<pb::DeliverReply>, Status> {
        let Some(from) = request.extensions().get::<TlsPeer>().cloned() else {
            return Err(Status::permission_denied("the caller is not a node"));
        };
        let delivered = self.0.deliver(&from, request.into_inner().message).await;
        // Neither refusal is `unavailable`: the sender would take this node for unreachable and
        // leave it alone for a while.
        match delivered {
            Ok(()) => Ok(Response::new(pb::DeliverReply {})),
            Err(refusal @ RegionRefusal::Overloaded) => {
                Err(Status::resource_exhausted(refusal.to_string()))
            }
            Err(refusal @ RegionRefusal::NoLeader) => {
                Err(Status::failed_precondition(refusal.to_string()))
            }
        }
    }
}
