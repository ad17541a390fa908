//! A leader's side of the exchange of stop orders (rule 15), and the lease that follows from it
//! (rule 16).

use kms_state::{
    Command, DeploymentOrder, LeadershipId, Level, Restriction, RestrictionStage, SignedOrder,
    State, StopOrder,
};
use kms_types::Region;
use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
};

use super::{MAX_STOP_ORDERS, PollId, StopPoll, StopProgress, StopReply, verify_orders};
use crate::{Message, Order, OrderAuthority, OrderError, OrderedAction, deployment_orders};

/// The poll interval while one of two Regions lacks orders of the other.
const RETRY_MS: u64 = 500;

/// The shortest and the longest interval between renewals of the lease.
const RENEWAL_MS: (u64, u64) = (250, 2_000);
/// With this many unverifiable restrictions, none of a peer's material is accepted.
const MAX_UNVERIFIED: usize = 4_096;

/// Exchanges stop orders with the other Regions during one leadership.
///
/// It sends nothing unless a Region lacks an order or a key has a bound. All times are
/// milliseconds of the leader's `CLOCK_BOOTTIME`.
#[derive(Debug, Clone)]
pub struct StopExchange {
    leadership: LeadershipId,
    generation: u64,
    /// The feature level and the version of the trust root, which decide what can be verified.
    verifier: (Level, u64),
    peers: BTreeMap<Region, Peer>,
}

#[derive(Debug, Clone, Default)]
struct Peer {
    /// The peer's orders are applied here up to this sequence number.
    applied: u64,
    /// The furthest progress that the peer has reported.
    reported: StopProgress,
    /// A page whose orders are not applied yet.
    pending: Option<Page>,
    /// The newest complete reply whose orders are applied.
    grant: Option<Grant>,
    /// When the last poll was sent, and what it said.
    last_poll: Option<(u64, StopProgress)>,
    /// The peer's leader, to which `reported.applied` belongs.
    leader: Option<LeadershipId>,
    /// Restrictions that the peer enforces, and whose orders could not be verified here.
    unverified: BTreeSet<Restriction>,
    /// No poll has been sent at or after this time.
    unused_from_ms: u64,
    /// Replies to earlier polls are ignored, because the peer is being read again from the start.
    reread_from_ms: u64,
}

#[derive(Debug, Clone)]
struct Page {
    orders: Vec<StopOrder>,
    deployment_orders: Vec<DeploymentOrder>,
    end: u64,
    grant: Option<Grant>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Grant {
    start_ms: u64,
    /// How far the peer had applied this Region's orders when it replied.
    applied: u64,
}

impl StopExchange {
    /// Starts without a lease, and without knowledge of any peer.
    pub fn new(leadership: LeadershipId) -> Self {
        Self {
            leadership,
            generation: 0,
            verifier: Default::default(),
            peers: BTreeMap::new(),
        }
    }

    /// Takes note of the Region's applied state. Call it before passing that state to any other
    /// method.
    pub fn observe(&mut self, state: &State) {
        if let Some(directory) = state.directory()
            && directory.generation != self.generation
        {
            // A name may now stand for another incarnation, with other sequence numbers.
            self.generation = directory.generation;
            let others = directory
                .voters
                .keys()
                .filter(|r| Some(*r) != state.region());
            self.peers = others.map(|r| (r.clone(), Peer::default())).collect();
        }
        let version = state.trust_root().map_or(0, |root| root.version);
        let verifier = (state.level(), version);
        let is_changed = std::mem::replace(&mut self.verifier, verifier) != verifier;
        for peer in self.peers.values_mut() {
            // Orders that were skipped may be valid now.
            if is_changed {
                peer.applied = 0;
                peer.pending = None;
                peer.reread_from_ms = peer.unused_from_ms;
            }
            peer.finish_page(state);
        }
    }

    /// Takes note of the leader that sent a message. A new one must read this Region's orders
    /// again, because it does not know which of them its predecessor could not verify.
    pub fn observe_leader(&mut self, from: &Region, leader: LeadershipId) {
        if let Some(peer) = self.peers.get_mut(from)
            && peer.leader.replace(leader) != Some(leader)
        {
            peer.reported.applied = 0;
        }
    }

    /// Removes from a delivery the material of keys whose restrictions could not be verified. The
    /// sender could withhold that material anyway, so a forged order gains it nothing.
    pub fn drop_unprotected_material(&self, state: &State, from: &Region, message: &mut Message) {
        let (Message::Material(delivery), Some(peer)) = (message, self.peers.get(from)) else {
            return;
        };
        let is_missing = |it: &&Restriction| !state.has_stop_order(it, RestrictionStage::Imposed);
        let missing = peer.unverified.iter().filter(is_missing);
        let keys: BTreeSet<_> = missing.map(|restriction| restriction.key).collect();
        let is_complete = peer.unverified.len() < MAX_UNVERIFIED;
        let materials = &mut delivery.materials;
        materials.retain(|material| is_complete && !keys.contains(&material.want.key));
    }

    /// Returns the polls to send now.
    pub fn due_polls(&mut self, state: &State, now_ms: u64) -> Vec<(Region, StopPoll)> {
        let mut polls = Vec::new();
        for (region, peer) in &self.peers {
            if peer.next_poll_ms(state).is_some_and(|due| due <= now_ms) {
                polls.push((region.clone(), self.poll(state, region, now_ms)));
            }
        }
        for (region, poll) in &polls {
            if let Some(peer) = self.peers.get_mut(region) {
                peer.last_poll = Some((now_ms, poll.progress));
                peer.unused_from_ms = now_ms + 1;
            }
        }
        polls
    }

    /// Builds a poll, whether or not one is due.
    pub fn poll(&self, state: &State, to: &Region, now_ms: u64) -> StopPoll {
        StopPoll {
            id: PollId {
                leadership: self.leadership,
                generation: self.generation,
                sent_ms: now_ms,
            },
            progress: self
                .peers
                .get(to)
                .map(|peer| peer.progress(state))
                .unwrap_or_default(),
        }
    }

    /// Returns the time until a poll or a renewal of the lease is due, or `None` when idle.
    pub fn timeout_ms(&self, state: &State, now_ms: u64) -> Option<u64> {
        let polls = self
            .peers
            .values()
            .filter_map(|peer| peer.next_poll_ms(state));
        // A Region without peers renews its lease without polling.
        polls
            .map(|due| due.saturating_sub(now_ms))
            .chain(renewal_interval_ms(state))
            .min()
    }

    /// Takes a poll, and returns the argument for [`StopPoll::reply`].
    pub fn on_poll(&mut self, from: &Region, poll: &StopPoll) -> u64 {
        self.peers.get_mut(from).map_or(0, |peer| {
            peer.note_progress(poll.progress);
            peer.applied
        })
    }

    /// Takes a reply. Invalid orders are skipped, and the reasons are returned.
    pub fn on_reply(
        &mut self,
        state: &State,
        authority: &dyn OrderAuthority,
        from: &Region,
        reply: StopReply,
        now_ms: u64,
    ) -> Vec<OrderError> {
        let id = reply.id;
        let is_own = (id.leadership, id.generation) == (self.leadership, self.generation)
            && id.sent_ms <= now_ms;
        let peer = self.peers.get_mut(from);
        let peer = peer.filter(|peer| id.sent_ms >= peer.reread_from_ms);
        let Some(peer) = peer.filter(|peer| is_own && peer.pending.is_none()) else {
            return Vec::new();
        };
        peer.note_progress(reply.progress);
        let verified = deployment_orders::verify(state, authority, &reply.orders);
        let mut errors = verified.errors;
        let mut orders = Vec::new();
        let is_stop = |signed: &_| deployment_orders::claimed_fact(signed).is_none();
        for signed in reply.orders.into_iter().filter(is_stop) {
            match verify_orders(&verified.state, authority, vec![signed.clone()]).pop() {
                None => {}
                Some(Ok(order)) => orders.push(order),
                Some(Err(error)) => {
                    peer.note_unverified(&signed);
                    errors.push(error);
                }
            }
        }
        // A stop may be on a later page.
        let is_complete = reply.end == reply.progress.newest;
        let grant = (is_complete && reply.grants_lease).then(|| Grant {
            start_ms: state.rules().lease_start_ms(id.sent_ms, now_ms),
            applied: reply.progress.applied,
        });
        peer.pending = Some(Page {
            orders,
            deployment_orders: verified.orders,
            end: reply.end,
            grant,
        });
        peer.finish_page(state);
        errors
    }

    /// Returns the next change for the Region's log. It is returned until it has been applied.
    pub fn command(&self, state: &State) -> Option<Command> {
        if let Some(page) = self.peers.values().find_map(|peer| peer.pending.as_ref()) {
            if page.lacks_deployment_orders(state) {
                return Some(Command::ApplyDeploymentOrders {
                    orders: page.deployment_orders.clone(),
                    revoked: BTreeMap::new(),
                });
            }
            return Some(Command::ApplyStopOrders {
                orders: page.orders.clone(),
            });
        }
        let directory = state.directory()?;
        let may_release = |sequence: u64| {
            let informed = self.grants().filter(|(_, grant)| grant.applied >= sequence);
            let informed: Vec<_> = informed.map(|(r, _)| r).chain(own_vote(state)).collect();
            state.rules().may_release_bound(directory, &informed)
        };
        let released = state
            .lifted_bounds()
            .take_while(|(sequence, _)| may_release(*sequence));
        let bounds: Vec<_> = released
            .map(|(_, bound)| bound)
            .take(MAX_STOP_ORDERS)
            .collect();
        (!bounds.is_empty()).then_some(Command::ReleaseBounds { bounds })
    }

    /// Returns the start of the lease: this Region has every stop that a majority had by then.
    pub fn lease_start_ms(&self, state: &State, now_ms: u64) -> Option<u64> {
        let directory = state.directory()?;
        let own = own_vote(state).map(|region| (region, now_ms));
        let peers = self
            .grants()
            .map(|(region, grant)| (region, grant.start_ms));
        let mut votes: Vec<_> = peers.chain(own).collect();
        votes.sort_by_key(|(_, start_ms)| Reverse(*start_ms));
        let mut regions = Vec::new();
        votes.into_iter().find_map(|(region, start_ms)| {
            regions.push(region);
            state
                .rules()
                .is_lease_quorum(directory, &regions)
                .then_some(start_ms)
        })
    }

    /// Returns `true` for a request that must be ignored until its sender has applied this
    /// Region's orders. The sender repeats it.
    ///
    /// This gives a new Region the orders before it votes, and a new replica before it has the
    /// key's material.
    pub fn must_wait(&self, state: &State, from: &Region, message: &Message) -> bool {
        let is_restricted = |key| state.restrictions_of(key).next().is_some();
        let applied = self.peers.get(from).map_or(0, |peer| peer.reported.applied);
        applied < state.stop_sequence()
            && match message {
                Message::Survey { .. } => true,
                Message::Offer(offer) => offer.wants.iter().any(|want| is_restricted(want.key)),
                _ => false,
            }
    }

    fn grants(&self) -> impl Iterator<Item = (&Region, Grant)> {
        self.peers
            .iter()
            .filter_map(|(region, peer)| Some((region, peer.grant?)))
    }
}

impl Page {
    fn lacks_deployment_orders(&self, state: &State) -> bool {
        let mut orders = self.deployment_orders.iter();
        orders.any(|order| !state.has_deployment_order(order))
    }
}

impl Peer {
    fn note_unverified(&mut self, signed: &SignedOrder) {
        let action = Order::decode(&signed.order).map(|order| order.action);
        if let Some(OrderedAction::Restrict { restriction, stage }) = action
            && self.unverified.len() < MAX_UNVERIFIED
        {
            match stage {
                RestrictionStage::Lifted => self.unverified.remove(&restriction),
                _ => self.unverified.insert(restriction),
            };
        }
    }

    fn progress(&self, state: &State) -> StopProgress {
        StopProgress {
            applied: self.applied,
            newest: state.stop_sequence(),
        }
    }

    fn note_progress(&mut self, progress: StopProgress) {
        if progress.newest > self.reported.newest {
            self.reported.newest = progress.newest;
            // Fetch the new orders without waiting for the interval.
            self.last_poll = None;
        }
        self.reported.applied = self.reported.applied.max(progress.applied);
    }

    fn finish_page(&mut self, state: &State) {
        let is_applied = |order: &StopOrder| state.has_stop_order(&order.restriction, order.stage);
        let counts = |page: &mut Page| {
            state.rules().counts_reply(
                page.orders.iter().all(is_applied) && !page.lacks_deployment_orders(state),
            )
        };
        if let Some(page) = self.pending.take_if(counts) {
            self.applied = self.applied.max(page.end);
            self.grant = self.grant.max(page.grant);
        }
    }

    fn next_poll_ms(&self, state: &State) -> Option<u64> {
        let progress = self.progress(state);
        let lacks_orders =
            self.applied < self.reported.newest || self.reported.applied < progress.newest;
        let retry_ms = lacks_orders.then_some(RETRY_MS);
        let interval_ms = retry_ms
            .into_iter()
            .chain(renewal_interval_ms(state))
            .min()?;
        Some(match self.last_poll {
            Some((sent_ms, sent)) if sent == progress => sent_ms + interval_ms,
            _ => 0,
        })
    }
}

/// Returns this Region, unless it may lack orders from before a change of the directory.
fn own_vote(state: &State) -> Option<&Region> {
    state.region().filter(|_| !state.is_survey_open())
}

/// Returns `None` if the Region needs no lease.
fn renewal_interval_ms(state: &State) -> Option<u64> {
    let bound_ms = state.shortest_bound_ms()?;
    if state.lifted_bounds().next().is_some() {
        return Some(RENEWAL_MS.0);
    }
    let serves_keys = state.directory()?.is_data(state.region()?);
    serves_keys.then(|| (bound_ms / 8).clamp(RENEWAL_MS.0, RENEWAL_MS.1))
}
