//! The nodes of one Region, tried in turn. Sends a request to at most one node that may have seen
//! any of it.

use http_body_util::Either;
use hyper::{Request, Response};
use kms_types::Region;
use std::sync::{
    Arc,
    atomic::{AtomicUsize, Ordering},
};
use tokio::sync::RwLock;

use crate::{
    gateway::{
        refusal::{Body, Refusal, refuse},
        upstream::{Outgoing, SendError, Upstream, prepare},
    },
    health::HealthTable,
    layout::{Came, RegionPlan},
    node_key::NodeKey,
};

/// Marks a request that goes to the Region's first ready node, instead of the next one.
#[derive(Clone, Copy)]
pub(super) struct Pinned;

/// One Region's nodes.
pub(super) struct RegionPool {
    region: Region,
    nodes: Vec<Upstream>,
    next: AtomicUsize,
    traffic: Arc<RwLock<()>>,
    /// Whether the Region was added after the cluster's first start.
    pub(super) is_invited: bool,
}

impl RegionPool {
    /// The pool of `region`'s nodes.
    pub(super) fn new(
        region: &RegionPlan,
        health: &Arc<HealthTable>,
        traffic: &Arc<RwLock<()>>,
    ) -> Self {
        let upstream = |node: &crate::layout::NodePlan| {
            Upstream::new(
                NodeKey {
                    region: region.name.clone(),
                    id: node.id,
                },
                node.api(),
                health.clone(),
            )
        };
        Self {
            region: region.name.clone(),
            nodes: region.nodes.iter().map(upstream).collect(),
            next: AtomicUsize::new(0),
            traffic: traffic.clone(),
            is_invited: region.came == Came::Invited,
        }
    }

    /// Sends the request to a node: the ready ones in turn, then, if none takes it, the others.
    pub(super) async fn send(&self, request: Request<Outgoing>) -> Response<Body> {
        self.try_send(request)
            .await
            .unwrap_or_else(|refusal| refuse(&refusal))
    }

    /// The same, for a caller that may ask another Region when this one took nothing.
    pub(super) async fn try_send(
        &self,
        request: Request<Outgoing>,
    ) -> Result<Response<Body>, Refusal> {
        let _traffic = self.traffic.read().await;
        let mut request = prepare(request);
        let turn = match request.extensions().get::<Pinned>() {
            Some(Pinned) => 0,
            None => self.next.fetch_add(1, Ordering::Relaxed),
        };
        for node in self.order(turn) {
            match node.send(request).await {
                Ok(response) => return Ok(response.map(Either::Left)),
                Err(SendError::NotSent(unsent)) => request = *unsent,
                // It may have had its effect. Whether to repeat it is for the caller to decide
                // (B4).
                Err(SendError::NoAnswer) => return Err(Refusal::NoAnswer(self.region.clone())),
            }
        }
        Err(Refusal::NoNode(self.region.clone()))
    }

    /// Whether none of the nodes is ready.
    pub(super) fn is_down(&self) -> bool {
        self.nodes.iter().all(|node| node.rank() > 0)
    }

    fn order(&self, turn: usize) -> Vec<&Upstream> {
        let start = turn % self.nodes.len().max(1);
        let mut order: Vec<&Upstream> = self
            .nodes
            .iter()
            .skip(start)
            .chain(self.nodes.iter().take(start))
            .collect();
        // The sort is stable: nodes of one rank keep taking turns.
        order.sort_by_key(|node| node.rank());
        order
    }
}
