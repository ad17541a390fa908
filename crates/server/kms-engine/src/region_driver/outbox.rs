//! Sending: signs, queues per peer, and drops what does not fit. Loss is normal; the machine
//! repeats by its timers.

use futures::StreamExt;
use kms_region::{Attachments, Message};
use kms_state::{LeadershipId, RegionPosition};
use kms_transport::{LinkError, MAX_REGION_MESSAGE_BYTES, TonicRegionLink, async_trait};
use kms_types::Region;
use parking_lot::Mutex;
use std::{collections::BTreeMap, sync::Arc};
use tokio::sync::mpsc;

use crate::signing_keys::SigningKeys;

use super::{
    in_transit::{InTransit, TransitGuard},
    replay::Leadership,
    signed_message::{Counters, View, Writer},
};

/// Messages that may wait for one peer.
const QUEUE: usize = 64;
/// A backlog that adds an eighth of a round trip to the next message.
const CONGESTED: usize = IN_FLIGHT / 8;
/// Messages on their way to one peer at a time; the replay window lets them overtake each other.
/// Few of them with a long round trip would be a queue that never drains, in which every message is
/// old: a satellite link takes a second and a half.
const IN_FLIGHT: usize = 32;

type Queued = (Vec<u8>, TransitGuard);

/// The way to other Regions.
#[async_trait]
pub trait RegionLink: Send + Sync + 'static {
    /// Hands bytes to some node of a Region. Success means queued there, nothing more.
    async fn send(&self, to: &Region, bytes: Vec<u8>) -> Result<(), LinkError>;

    /// Tests whether this node reaches a Region.
    async fn probe(&self, to: &Region) -> bool;

    /// True when it is known that a message would be dropped now.
    fn is_down(&self, _to: &Region) -> bool {
        false
    }

    /// Identifies the reliable connection that a message would take now. Returns `None` if there is
    /// none, as on a link that loses single messages.
    fn connection(&self, _to: &Region) -> Option<usize> {
        None
    }
}

#[async_trait]
impl RegionLink for TonicRegionLink {
    async fn probe(&self, to: &Region) -> bool {
        TonicRegionLink::probe(self, to).await
    }

    async fn send(&self, to: &Region, bytes: Vec<u8>) -> Result<(), LinkError> {
        TonicRegionLink::send(self, to, bytes).await
    }

    fn is_down(&self, to: &Region) -> bool {
        TonicRegionLink::is_down(self, to)
    }

    fn connection(&self, to: &Region) -> Option<usize> {
        self.next_node(to)
    }
}

/// One term's sending end. Its tasks end when it is dropped.
pub(super) struct Outbox {
    signing: Arc<SigningKeys>,
    leadership: Leadership,
    id: LeadershipId,
    counters: Arc<Counters>,
    link: Arc<dyn RegionLink>,
    /// What each peer remembers of this Region's history.
    remembered: Mutex<BTreeMap<Region, RegionPosition>>,
    queues: Mutex<BTreeMap<Region, mpsc::Sender<Queued>>>,
    in_transit: InTransit,
}

impl Outbox {
    pub(super) fn new(
        signing: Arc<SigningKeys>,
        leadership: Leadership,
        id: LeadershipId,
        counters: Arc<Counters>,
        link: Arc<dyn RegionLink>,
    ) -> Self {
        Self {
            signing,
            leadership,
            id,
            counters,
            link,
            remembered: Mutex::default(),
            queues: Mutex::default(),
            in_transit: InTransit::default(),
        }
    }

    /// The peer remembers this point of this Region's history, which is in it. True when that is
    /// news.
    pub(super) fn note_remembered(&self, peer: &Region, position: RegionPosition) -> bool {
        let mut remembered = self.remembered.lock();
        remembered.insert(peer.clone(), position) != Some(position)
    }

    /// See [`RegionLink::is_down`].
    pub(super) fn is_down(&self, to: &Region) -> bool {
        self.link.is_down(to)
    }

    /// Returns `true` while several messages to a Region wait for their turn.
    pub(super) fn is_congested(&self, to: &Region) -> bool {
        QUEUE - self.queue(to).capacity() >= CONGESTED
    }

    /// Signs a message by the names in the state and queues it; nothing to a Region that an
    /// operator has isolated.
    pub(super) fn send(&self, view: &View, to: &Region, message: &Message, attached: &Attachments) {
        // A Region that was removed or rolled back does not speak any more, for ever (rule 13).
        if view.state.is_isolated_from(to) || view.state.is_excluded() {
            return;
        }
        let connection = self.link.connection(to);
        let Some(transit) = self.in_transit.begin(to, connection, message, attached) else {
            return;
        };
        let Self {
            signing,
            leadership,
            id,
            counters,
            ..
        } = self;
        let writer = Writer {
            signing: &signing.of(&view.state),
            leadership: *leadership,
            id: *id,
            counters,
        };
        let confirms = self.remembered.lock().get(to).copied();
        let Some(bytes) = writer.write(view, to, message, attached, confirms) else {
            return;
        };
        // Repeating it would not help: no peer reads a message of this size.
        if bytes.len() > MAX_REGION_MESSAGE_BYTES {
            tracing::error!(
                %to,
                message = message.name(),
                size_bytes = bytes.len(),
                "message too large for the link"
            );
            return;
        }
        if self.queue(to).try_send((bytes, transit)).is_err() {
            tracing::debug!(
                %to,
                message = message.name(),
                "the queue to the Region is full, message dropped"
            );
        }
    }

    fn queue(&self, to: &Region) -> mpsc::Sender<Queued> {
        let mut queues = self.queues.lock();
        // One for each peer, so that a Region that is cut off holds up no other.
        let start = || {
            let (queue, messages) = mpsc::channel(QUEUE);
            tokio::spawn(deliver(self.link.clone(), to.clone(), messages));
            queue
        };
        queues.entry(to.clone()).or_insert_with(start).clone()
    }
}

async fn deliver(link: Arc<dyn RegionLink>, to: Region, mut messages: mpsc::Receiver<Queued>) {
    let messages = futures::stream::poll_fn(|context| messages.poll_recv(context));
    messages
        .for_each_concurrent(IN_FLIGHT, async |(bytes, transit)| {
            if let Err(error) = link.send(&to, bytes).await {
                tracing::debug!(%to, %error, "cannot deliver a message to the Region");
            }
            drop(transit);
        })
        .await;
}
