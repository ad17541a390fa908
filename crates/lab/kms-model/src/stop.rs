//! An exhaustive model of stops and bounds among three Regions (rules 15 and 16).
//!
//! Orders reach any Region in any sequence. Replies are delayed, repeated or lost, and log entries
//! wait. Polls arrive at once or never, because a late poll only gets a newer reply for an older
//! lease. To limit the states, only exchanges between the first two are explored.

pub mod deployment;
pub mod seeded;
mod site;

pub use site::{StopSite, restriction, signed_order};

use kms_region::stop::{StopReply, StopStatus, stop_deadline_ms};
use kms_state::{
    KeyAccess, Level, Restriction, RestrictionKind,
    RestrictionStage::{self, Confirmed, Imposed, Lifted},
    encode,
};
use std::collections::{BTreeSet, HashSet, VecDeque};

use crate::{fingerprint, names::key_id, seeded::Bent};

const BOUND_MS: u64 = 4_000;

/// The polls that are explored, as sender and receiver.
const LINKS: [(usize, usize); 2] = [(0, 1), (1, 0)];

/// The orders that compete with a stop.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StopScenario {
    /// The resume of an earlier stop, and a forged resume of this one.
    Replay,
    /// The removal of a bound that every Region has.
    Bound,
    /// A bound that is still being set.
    NewBound,
}

/// The result of exploring a scenario.
#[derive(Debug, Default)]
pub struct Exploration {
    /// The number of distinct states.
    pub states: usize,
    /// The first violated invariant, with the shortest run that violates it.
    pub violation: Option<(&'static str, Vec<StopEvent>)>,
    /// The situations that were reached, which show that the checks are not vacuous.
    pub reached: BTreeSet<&'static str>,
}

/// One step of the model. Regions are numbered from 0.
#[derive(Debug, Clone, Copy)]
pub enum StopEvent {
    /// The operator's stop reaches a Region, which confirms it.
    Stop(usize),
    /// The scenario's competing order reaches a Region.
    OtherOrder(usize),
    /// One Region polls another, which sends its reply.
    Poll(usize, usize),
    /// The reply with this index arrives.
    Receive(usize),
    /// The same, after its sender has added a resume that no operator signed.
    ReceiveForged(usize),
    /// A Region commits what its leader has proposed.
    Commit(usize),
    /// The first Region gets a new leader.
    ChangeLeader,
    /// The length of the bound passes.
    Wait,
}

#[derive(Clone)]
struct StopWorld {
    scenario: StopScenario,
    sites: [StopSite; 3],
    /// Every reply so far, with its receiver and sender.
    replies: Vec<(usize, usize, StopReply)>,
    confirmations: [Option<(u64, StopStatus)>; 3],
    now_ms: u64,
    has_other_order: bool,
    has_changed_leader: bool,
}

/// Explores every state that is reachable with at most `max_polls` polls, breadth first.
pub fn explore(scenario: StopScenario, max_polls: usize, bug: Option<seeded::Bug>) -> Exploration {
    seeded::with(bug, || {
        let mut result = Exploration::default();
        let mut seen = HashSet::new();
        let mut queue = VecDeque::from([(StopWorld::new(scenario), Vec::new())]);
        while let Some((world, run)) = queue.pop_front() {
            result.states += 1;
            if let Err(invariant) = world.check(&mut result.reached) {
                result.violation = Some((invariant, run));
                break;
            }
            for event in world.events(max_polls) {
                let next = world.after(event);
                if seen.insert(next.fingerprint()) {
                    queue.push_back((next, [&run[..], &[event]].concat()));
                }
            }
        }
        result
    })
}

/// Delivers all polls and replies. Returns `false` if the Regions do not fall silent.
pub fn settle(sites: &mut [StopSite], now_ms: u64) -> bool {
    (0..32).any(|_| {
        let mut is_silent = true;
        for from in 0..sites.len() {
            let site = &mut sites[from];
            let sender = site.region.clone();
            for (to, poll) in site.exchange.due_polls(&site.state, now_ms) {
                is_silent = false;
                if let Some(receiver) = sites.iter_mut().find(|site| site.region == to) {
                    let reply = receiver.reply(&sender, &poll);
                    sites[from].receive(&to, reply, now_ms);
                }
            }
            is_silent &= !sites[from].commit();
        }
        is_silent
    })
}

fn stop() -> Restriction {
    restriction(2, RestrictionKind::Stop)
}

impl StopScenario {
    fn other_order(self) -> (Restriction, RestrictionStage) {
        let bound = restriction(1, RestrictionKind::Bound { bound_ms: BOUND_MS });
        match self {
            // It has the same number as the new stop, as after a partition.
            Self::Replay => (Restriction { nonce: 1, ..stop() }, Lifted),
            Self::Bound => (bound, Lifted),
            Self::NewBound => (bound, Imposed),
        }
    }
}

impl StopWorld {
    fn new(scenario: StopScenario) -> Self {
        let mut sites = StopSite::deployment(Level::NEWEST);
        let (informed, stage) = match scenario {
            StopScenario::Replay => (1..3, Imposed),
            StopScenario::Bound => (0..3, Confirmed),
            StopScenario::NewBound => (2..3, Imposed),
        };
        for site in &mut sites[informed] {
            site.submit(signed_order(scenario.other_order().0, stage));
        }
        Self {
            scenario,
            sites,
            replies: Vec::new(),
            confirmations: Default::default(),
            now_ms: 0,
            has_other_order: false,
            has_changed_leader: false,
        }
    }

    fn events(&self, max_polls: usize) -> Vec<StopEvent> {
        let is_replay = self.scenario == StopScenario::Replay;
        let mut events = Vec::new();
        for (n, site) in self.sites.iter().enumerate() {
            // The bound matters for a Region that the operator cannot reach.
            let is_reachable = n != if is_replay { 2 } else { 0 };
            events.extend(
                (is_reachable && self.confirmations[n].is_none()).then_some(StopEvent::Stop(n)),
            );
            events.extend((!self.has_other_order).then_some(StopEvent::OtherOrder(n)));
            events.extend(
                site.exchange
                    .command(&site.state)
                    .map(|_| StopEvent::Commit(n)),
            );
        }
        if self.replies.len() < max_polls {
            events.extend(LINKS.map(|(from, to)| StopEvent::Poll(from, to)));
        }
        for n in 0..self.replies.len() {
            events.push(StopEvent::Receive(n));
            events.extend(is_replay.then_some(StopEvent::ReceiveForged(n)));
        }
        let has_replies = !self.replies.is_empty();
        events.extend((has_replies && !self.has_changed_leader).then_some(StopEvent::ChangeLeader));
        let has_majority = self.confirmations.iter().flatten().count() >= 2;
        events.extend((!is_replay && has_majority && self.now_ms == 0).then_some(StopEvent::Wait));
        events
    }

    fn after(&self, event: StopEvent) -> Self {
        let mut next = self.clone();
        match event {
            StopEvent::Stop(n) => {
                next.sites[n].submit(signed_order(stop(), Imposed));
                let status = StopStatus::of(&next.sites[n].state, key_id());
                next.confirmations[n] = status.map(|status| (self.now_ms, status));
            }
            StopEvent::OtherOrder(n) => {
                let (restriction, stage) = self.scenario.other_order();
                next.sites[n].submit(signed_order(restriction, stage));
                next.has_other_order = true;
            }
            StopEvent::Poll(from, to) => {
                let sender = &self.sites[from];
                let poll = sender
                    .exchange
                    .poll(&sender.state, &self.sites[to].region, self.now_ms);
                let reply = next.sites[to].reply(&sender.region, &poll);
                next.replies.push((from, to, reply));
            }
            StopEvent::Receive(n) | StopEvent::ReceiveForged(n) => {
                let (to, from, mut reply) = self.replies[n].clone();
                if matches!(event, StopEvent::ReceiveForged(_)) {
                    let mut forged = signed_order(stop(), Lifted);
                    forged.signature.clear();
                    reply.orders.push(forged);
                }
                next.sites[to].receive(&self.sites[from].region, reply, self.now_ms);
            }
            StopEvent::Commit(n) => assert!(next.sites[n].commit()),
            StopEvent::ChangeLeader => {
                next.sites[0].change_leader();
                next.has_changed_leader = true;
            }
            StopEvent::Wait => next.now_ms += BOUND_MS,
        }
        next
    }

    fn check(&self, reached: &mut BTreeSet<&'static str>) -> Result<(), &'static str> {
        let reports: Vec<_> = self.confirmations.iter().flatten().cloned().collect();
        let is_due = stop_deadline_ms(&Bent, &stop(), &reports).is_some_and(|at| at <= self.now_ms);
        for (site, confirmation) in self.sites.iter().zip(&self.confirmations) {
            if site.state.has_stop_order(&stop(), Lifted) {
                return Err("K8");
            }
            let is_bounded = site.state.shortest_bound_ms().is_some();
            let has_stop = site.state.has_stop_order(&stop(), Imposed);
            reached.insert(match site.access(self.now_ms) {
                KeyAccess::Stopped if has_stop && confirmation.is_none() => "stopped by a peer",
                KeyAccess::Stopped => continue,
                _ if confirmation.is_some() => return Err("B6"),
                KeyAccess::Allowed if is_due => return Err("B7"),
                KeyAccess::Allowed if is_bounded => "served under a lease",
                KeyAccess::Allowed => "served without a bound",
                KeyAccess::LeaseExpired if is_due => "stopped by the bound",
                KeyAccess::LeaseExpired => continue,
            });
        }
        self.converges().then_some(()).ok_or("rule 15")
    }

    /// Once all Regions are in contact, they must come to enforce the same restrictions.
    fn converges(&self) -> bool {
        let mut sites = self.sites.clone();
        let is_silent = (1..=2).all(|n| settle(&mut sites, self.now_ms + n * BOUND_MS));
        let [a, b, c] = sites.map(|site| site.state.restrictions_of(key_id()).collect::<Vec<_>>());
        is_silent && a == b && b == c
    }

    fn fingerprint(&self) -> u64 {
        let mut replies: Vec<_> = self.replies.iter().map(encode).collect();
        replies.sort();
        let progress = (self.now_ms, self.has_other_order, self.has_changed_leader);
        fingerprint(&(&self.sites, replies, &self.confirmations, progress))
    }
}
