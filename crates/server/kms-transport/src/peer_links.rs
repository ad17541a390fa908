//! Connections to other nodes: opened when first used, kept, shared by every caller.
//!
//! Retries nothing. A call to a peer that could not be reached a moment ago fails at once.

use crate::{
    backoff_gate::BackoffGate,
    call_error::CallError,
    caller_history::CallerHistory,
    caller_incarnation::{CallerIncarnation, PeerChannel},
    dialer::{Dialer, RequiredKey},
};
use kms_crypto::KeyPin;
use kms_pki::{TlsIdentity, tls_peer::node_name};
use kms_raft::{NodeHistory, Peer};
use kms_types::{Incarnation, NodeId, Region};
use parking_lot::Mutex;
use std::{
    collections::HashMap,
    sync::Arc,
    time::{Duration, Instant},
};
use tonic::{Response, Status};

/// Traffic that must not wait behind other traffic to the same node has its own connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) enum Lane {
    /// Heartbeats and lease confirmations.
    Heartbeat,
    /// Log entries and votes.
    Replication,
    /// Snapshots, and copies of audit files.
    Snapshot,
    /// Forwarded writes, read confirmations, clocks, Region messages, announcements.
    Calls,
    /// Questions to tokens, which may hang.
    Tokens,
    /// Admission of nodes that start: not held up by what failed while they were away.
    Admission,
    /// The first question to a new node, whose certificate must be from the authority itself.
    Newcomer,
}

/// The connections from this node to the nodes of its own Region.
#[derive(Debug)]
pub struct PeerLinks {
    region: Region,
    stamp: CallerIncarnation,
    dialer: Dialer,
    links: Mutex<HashMap<LinkId, Arc<Link>>>,
}

/// By address and key as well: a node that was added again is not called where or as what it was.
type LinkId = (NodeId, Lane, String, Option<KeyPin>);

impl PeerLinks {
    /// No connection is made before the first call; each call says of which incarnation the Region
    /// is, and to which history the caller belongs.
    pub fn new(
        region: Region,
        incarnation: Incarnation,
        history: impl Fn() -> NodeHistory + Send + Sync + 'static,
        dialer: Dialer,
    ) -> Arc<Self> {
        let history = CallerHistory(Arc::new(history));
        Arc::new(Self {
            region,
            stamp: CallerIncarnation::of(incarnation).with_history(history),
            dialer,
            links: Mutex::default(),
        })
    }

    /// The connection to a node. Its certificate must have its number, and its key once that is
    /// pinned: whoever has taken over its address is not mistaken for it.
    pub(crate) fn link(&self, node: NodeId, peer: &Peer, lane: Lane) -> Arc<Link> {
        let mut links = self.links.lock();
        let id = (node, lane, peer.cluster.clone(), peer.key);
        if let Some(link) = links.get(&id) {
            return link.clone();
        } else if peer.key.is_some() {
            links.remove(&(node, lane, peer.cluster.clone(), None));
        }
        let name = node_name(&self.region, node);
        let link = Arc::new(Link {
            required: match lane {
                Lane::Newcomer => RequiredKey::FromAuthority,
                _ => peer.key.map_or(RequiredKey::Any, RequiredKey::Pinned),
            },
            ..Link::new(&peer.cluster, &name, &self.dialer, &self.stamp)
        });
        links.insert(id, link.clone());
        link
    }

    /// A node that could not be reached is back: it is called again at once.
    pub(crate) fn came_back(&self, node: NodeId) {
        let links = self.links.lock();
        links
            .iter()
            .filter(|((to, ..), _)| *to == node)
            .for_each(|(_, link)| link.reset_backoff());
    }
}

/// One connection, and the memory of recent failures.
#[derive(Debug)]
pub(crate) struct Link {
    address: String,
    name: String,
    required: RequiredKey,
    dialer: Dialer,
    stamp: CallerIncarnation,
    open: Mutex<Option<Open>>,
    gate: BackoffGate,
}

/// A connection with the certificate that it was made with, or the reason why there cannot be one.
#[derive(Debug)]
struct Open {
    tls: Arc<TlsIdentity>,
    channel: Result<PeerChannel, String>,
}

impl Link {
    /// `name` is what the peer's certificate must carry.
    pub(crate) fn new(
        address: &str,
        name: &str,
        dialer: &Dialer,
        stamp: &CallerIncarnation,
    ) -> Self {
        kms_os::net::prefetch(address);
        Self {
            address: address.to_owned(),
            name: name.to_owned(),
            required: RequiredKey::Any,
            dialer: dialer.clone(),
            stamp: stamp.clone(),
            open: Mutex::default(),
            gate: BackoffGate::default(),
        }
    }

    /// A new one once the own certificate was renewed: the peer does not take an old one for ever.
    /// Calls that are under way end on the connection that they have.
    fn channel(&self) -> Result<PeerChannel, CallError> {
        let tls = self.dialer.identity();
        let mut open = self.open.lock();
        let known = open.take().filter(|open| Arc::ptr_eq(&open.tls, &tls));
        let current = known.unwrap_or_else(|| {
            let channel = self
                .dialer
                .channel(&tls, &self.address, &self.name, self.required);
            let channel = channel.map(|channel| self.stamp.channel(channel));
            let channel = channel.map_err(|e| e.to_string());
            Open { tls, channel }
        });
        let channel = current.channel.clone();
        *open = Some(current);
        channel.map_err(CallError::Unreachable)
    }

    /// True when a call would not be made now, because the last ones have failed.
    pub(crate) fn is_backing_off(&self) -> bool {
        self.gate.is_closed(Instant::now())
    }

    pub(crate) fn reset_backoff(&self) {
        self.gate.succeeded();
    }

    /// Runs one call, within a time.
    pub(crate) async fn call<T, F>(
        &self,
        timeout: Duration,
        call: impl FnOnce(PeerChannel) -> F,
    ) -> Result<T, CallError>
    where
        F: Future<Output = Result<Response<T>, Status>>,
    {
        let channel = self.channel()?;
        if !self.gate.admits(Instant::now()) {
            // This says that nothing was sent: a proposal is then certainly not made (B4).
            return Err(CallError::BackingOff);
        }
        let answer = tokio::time::timeout(timeout, call(channel)).await;
        self.judge(
            answer
                .map_err(|_| CallError::TimedOut(timeout))
                .and_then(|answer| Ok(answer?.into_inner())),
        )
    }

    /// A slow answer is no reason to back off: the peer may be busy, and heartbeats must go on.
    fn judge<T>(&self, result: Result<T, CallError>) -> Result<T, CallError> {
        match &result {
            Err(CallError::Unreachable(_)) => self.gate.failed(Instant::now()),
            Err(CallError::TimedOut(_)) => {}
            // Somebody is there. Backing off would hide another key from a lagging node.
            _ => self.gate.succeeded(),
        }
        result
    }
}
