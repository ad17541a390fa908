//! The sending end of the Region link: delivers signed bytes to any node of a peer Region.
//!
//! Keeps no queue and repeats nothing later: messages may be lost, and the Region protocol resends
//! by its timers.

use crate::{
    call_error::CallError,
    caller_incarnation::CallerIncarnation,
    dialer::Dialer,
    limits::{
        DELIVER_TIMEOUT, DELIVERIES_IN_FLIGHT, MAX_REGION_MESSAGE_BYTES, PROBE_HEDGE_DELAY,
        PROBE_PADDING, REMEMBER_TIMEOUT,
    },
    peer_links::Link,
    proto::region::{self as pb, region_client::RegionClient},
};
use bytes::Bytes;
use futures::{
    StreamExt,
    stream::{BoxStream, FuturesUnordered},
};
use kms_pki::tls_peer::region_name;
use kms_types::{Incarnation, NodeId, Region};
use parking_lot::RwLock;
use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
};
use tokio::sync::Semaphore;

/// Why a message was not handed over.
#[derive(Debug, thiserror::Error)]
pub enum LinkError {
    /// No address is known for the Region.
    #[error("Region `{0}` is not configured")]
    UnknownRegion(Region),
    /// The message is larger than a link carries.
    #[error("message of {size_bytes} bytes is over the limit of {MAX_REGION_MESSAGE_BYTES}")]
    TooLarge {
        /// Its size.
        size_bytes: usize,
    },
    /// As many messages are on their way to the Region as may be.
    #[error("too many messages in flight to Region `{0}`")]
    Busy(Region),
    /// No node of the Region took it.
    #[error("no node of Region `{region}` accepted the message: {last}")]
    Unreachable {
        /// The Region.
        region: Region,
        /// What the last node tried said.
        #[source]
        last: CallError,
    },
}

/// Connections to the nodes of every peer Region.
#[derive(Debug)]
pub struct TonicRegionLink {
    dialer: Dialer,
    peers: RwLock<BTreeMap<Region, Arc<PeerRegion>>>,
}

#[derive(Debug)]
struct PeerRegion {
    addresses: Vec<String>,
    nodes: Vec<Link>,
    /// The node that took a message last; it is tried first.
    preferred: AtomicUsize,
    permits: Semaphore,
}

impl TonicRegionLink {
    /// `peers` are the cluster addresses of each Region's nodes. Connects when first used.
    pub fn new(peers: BTreeMap<Region, Vec<String>>, dialer: &Dialer) -> Self {
        let link = Self {
            dialer: dialer.clone(),
            peers: RwLock::default(),
        };
        link.set_peers(peers);
        link
    }

    /// Other Regions, or other addresses of theirs, from now on. Connections to unchanged Regions
    /// stay.
    pub fn set_peers(&self, peers: BTreeMap<Region, Vec<String>>) {
        let mut known = self.peers.write();
        let kept = |region: &Region, addresses: &[String]| {
            known
                .get(region)
                .filter(|peer| peer.addresses == addresses)
                .cloned()
        };
        let peer = |(region, addresses): (Region, Vec<String>)| {
            let peer = kept(&region, &addresses);
            let peer =
                peer.unwrap_or_else(|| Arc::new(PeerRegion::new(&region, addresses, &self.dialer)));
            (region, peer)
        };
        let peers = peers.into_iter().map(peer).collect();
        *known = peers;
    }

    /// Hands a message to some node of a Region. Success means queued there, nothing more.
    pub async fn send(&self, to: &Region, message: Vec<u8>) -> Result<(), LinkError> {
        let peer = self.peer(to)?;
        if message.len() > MAX_REGION_MESSAGE_BYTES {
            return Err(LinkError::TooLarge {
                size_bytes: message.len(),
            });
        }
        // Not queued: a message that had to wait would be repeated by its sender's timers anyway.
        let _permit = peer
            .permits
            .try_acquire()
            .map_err(|_| LinkError::Busy(to.clone()))?;
        peer.deliver(message.into())
            .await
            .map_err(|last| LinkError::Unreachable {
                region: to.clone(),
                last,
            })
    }

    /// True when a message would be dropped now: no node of the Region could be reached a moment
    /// ago, and none is to be tried again yet.
    pub fn is_down(&self, to: &Region) -> bool {
        let is_down = |peer: Arc<PeerRegion>| peer.nodes.iter().all(Link::is_backing_off);
        self.peer(to).is_ok_and(is_down)
    }

    /// Lets the next message to a Region be tried at once, whatever became of the last ones.
    pub fn reset_backoff(&self, to: &Region) {
        if let Ok(peer) = self.peer(to) {
            peer.nodes.iter().for_each(Link::reset_backoff);
        }
    }

    /// Returns the position of the node that a message would be sent to now.
    pub fn next_node(&self, to: &Region) -> Option<usize> {
        let peer = self.peer(to).ok()?;
        let mut nodes = peer.nodes_in_order();
        let (position, _) = nodes.find(|(_, node)| !node.is_backing_off())?;
        Some(position)
    }

    /// Returns `true` if a node of the Region echoes a message of full-sized packets.
    pub async fn probe(&self, to: &Region) -> bool {
        let Ok(peer) = self.peer(to) else {
            return false;
        };
        let preferred = peer.preferred.load(Ordering::Relaxed);
        let mut echoes = FuturesUnordered::new();
        for (position, node) in peer.nodes.iter().enumerate() {
            echoes.push(async move {
                if position != preferred {
                    tokio::time::sleep(PROBE_HEDGE_DELAY).await;
                }
                let padding = pb::Padding {
                    padding: PROBE_PADDING.into(),
                };
                let call = async |channel| RegionClient::new(channel).echo(padding).await;
                node.call(DELIVER_TIMEOUT, call).await.is_ok()
            });
        }
        while let Some(has_responded) = echoes.next().await {
            if has_responded {
                return true;
            }
        }
        false
    }

    fn peer(&self, region: &Region) -> Result<Arc<PeerRegion>, LinkError> {
        let peers = self.peers.read();
        let peer = peers.get(region).cloned();
        peer.ok_or_else(|| LinkError::UnknownRegion(region.clone()))
    }

    /// Returns the Regions that have addresses.
    pub fn regions(&self) -> Vec<Region> {
        let peers = self.peers.read();
        peers.keys().cloned().collect()
    }

    /// Asks every node of a Region about its history and about that of this Region's incarnation.
    /// Nodes that do not answer are left out.
    pub fn histories(
        &self,
        to: &Region,
        own: Incarnation,
        leader_nonce: u64,
    ) -> BoxStream<'static, pb::HistoryReply> {
        let asked = FuturesUnordered::new();
        if let Ok(peer) = self.peer(to) {
            for position in 0..peer.nodes.len() {
                let peer = peer.clone();
                let request = pb::HistoryRequest {
                    incarnation: own.to_string(),
                    leader_nonce,
                };
                asked.push(async move {
                    let call = async |channel| RegionClient::new(channel).history(request).await;
                    peer.nodes
                        .get(position)?
                        .call(DELIVER_TIMEOUT, call)
                        .await
                        .ok()
                });
            }
        }
        asked.filter_map(std::future::ready).boxed()
    }

    /// Has a Region remember records of this node's audit log. Always the same of its nodes, so
    /// that one has all of them.
    pub async fn remember(
        &self,
        to: &Region,
        from: NodeId,
        growth: pb::RememberRequest,
    ) -> Result<pb::RememberReply, LinkError> {
        let peer = self.peer(to)?;
        let unknown = || LinkError::UnknownRegion(to.clone());
        let nodes = peer.nodes.len() as u64;
        let place = from.checked_rem(nodes).ok_or_else(unknown)?;
        let place = usize::try_from(place).unwrap_or_default();
        let node = peer.nodes.get(place).ok_or_else(unknown)?;
        let call = async |channel| RegionClient::new(channel).remember(growth).await;
        let answer = node.call(REMEMBER_TIMEOUT, call).await;
        answer.map_err(|last| LinkError::Unreachable {
            region: to.clone(),
            last,
        })
    }
}

impl PeerRegion {
    fn new(region: &Region, addresses: Vec<String>, dialer: &Dialer) -> Self {
        let name = region_name(region);
        let dialer = dialer.far();
        let nodes = addresses
            .iter()
            // No incarnation in a header: messages between Regions name it under their signature
            // (rule 13).
            .map(|address| Link::new(address, &name, &dialer, &CallerIncarnation::default()))
            .collect();
        let permits = Semaphore::new(DELIVERIES_IN_FLIGHT);
        Self {
            addresses,
            nodes,
            preferred: AtomicUsize::new(0),
            permits,
        }
    }

    /// The nodes with their positions, beginning with the preferred one.
    fn nodes_in_order(&self) -> impl Iterator<Item = (usize, &Link)> {
        let first = self.preferred.load(Ordering::Relaxed);
        let nodes = self.nodes.iter().enumerate();
        nodes.cycle().skip(first).take(self.nodes.len())
    }

    async fn deliver(&self, message: Bytes) -> Result<(), CallError> {
        // Any node will do: it hands the message to its leader.
        let mut last = CallError::BackingOff;
        for (position, node) in self.nodes_in_order() {
            match deliver_to(node, message.clone()).await {
                Ok(()) => {
                    self.preferred.store(position, Ordering::Relaxed);
                    return Ok(());
                }
                // Backing off says the least about the Region; keep what a node said.
                Err(CallError::BackingOff) => {}
                Err(error) => last = error,
            }
        }
        Err(last)
    }
}

async fn deliver_to(node: &Link, message: Bytes) -> Result<(), CallError> {
    let request = pb::DeliverRequest { message };
    let call = async |channel| RegionClient::new(channel).deliver(request).await;
    node.call(DELIVER_TIMEOUT, call)
        .await
        .map(|pb::DeliverReply {}| ())
}
