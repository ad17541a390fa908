//! Drives the exchange of stop orders, and hands the resulting lease to the group (rules 15
//! and 16).

use kms_region::{
    Attachments, Message, OrderAuthority, Unproven,
    deployment_orders::claimed_fact,
    stop::{StopExchange, StopPoll, StopReply},
};
use kms_state::{LeadershipId, Level};
use kms_types::Region;
use std::{collections::BTreeMap, sync::Arc, time::Duration};
use tokio::sync::Semaphore;

use super::{super::signed_message::View, Session};

/// The maximum number of one peer's polls that wait for a linearizable view.
const MAX_WAITING_POLLS: usize = 8;

/// The pause after a proposal, so that one that fails is not repeated in a busy loop.
const PROPOSAL_PAUSE: Duration = Duration::from_millis(20);

pub(super) struct StopDriver {
    pub(super) exchange: StopExchange,
    operators: Arc<dyn OrderAuthority>,
    proposal: Arc<Semaphore>,
    waiting_polls: BTreeMap<Region, Arc<Semaphore>>,
}

impl StopDriver {
    pub(super) fn new(leadership: LeadershipId, operators: Arc<dyn OrderAuthority>) -> Self {
        Self {
            exchange: StopExchange::new(leadership),
            operators,
            proposal: Arc::new(Semaphore::new(1)),
            waiting_polls: BTreeMap::new(),
        }
    }
}

impl Session {
    /// Does the work that is due, and returns the time until there is more.
    pub(super) fn exchange_stops(&mut self) -> Option<Duration> {
        let view = self.view();
        let state = &view.state;
        if state.is_excluded() {
            return None;
        }
        let now_ms = self.own.lease_time_ms();
        self.stops.exchange.observe(state);
        for (to, poll) in self.stops.exchange.due_polls(state, now_ms) {
            // An earlier release cannot decode the message.
            if self.levels.get(&to) >= Some(&Level::KEY_STOPS) {
                self.outbox.send(
                    &view,
                    &to,
                    &Message::StopPoll(poll),
                    &Attachments::default(),
                );
            }
        }
        if state.shortest_bound_ms().is_some()
            && let Some(start_ms) = self.stops.exchange.lease_start_ms(state, now_ms)
        {
            self.own.hold_stop_lease(start_ms);
        }
        if let Ok(permit) = self.stops.proposal.clone().try_acquire_owned()
            && let Some(command) = self.stops.exchange.command(state)
        {
            let command = self.with_proofs(command);
            let proposal = self.proposal(command);
            let own = self.own.clone();
            self.tasks.spawn(async move {
                // The exchange repeats the command until the applied state shows its effect.
                own.propose(proposal).await;
                tokio::time::sleep(PROPOSAL_PAUSE).await;
                drop(permit);
                None
            });
        }
        self.stops
            .exchange
            .timeout_ms(state, now_ms)
            .map(Duration::from_millis)
    }

    pub(super) fn take_stop_poll(&mut self, from: Region, poll: StopPoll) {
        let applied = self.stops.exchange.on_poll(&from, &poll);
        let waiting = self.stops.waiting_polls.entry(from.clone());
        let waiting = waiting.or_insert_with(|| Arc::new(Semaphore::new(MAX_WAITING_POLLS)));
        let Ok(permit) = waiting.clone().try_acquire_owned() else {
            return;
        };
        let own = self.own.clone();
        let outbox = self.outbox.clone();
        let level = self.levels.get(&from).copied().unwrap_or_default();
        self.tasks.spawn(async move {
            // A deposed leader could otherwise grant a lease after its successor confirmed a stop.
            let view = own.linearizable_view().await?;
            let mut reply = poll.reply(&view.state, applied);
            // The peer reads all orders again when its level is raised.
            reply
                .orders
                .retain(|order| claimed_fact(order).is_none_or(|fact| fact.level() <= level));
            let reply = Message::StopReply(reply);
            outbox.send(&view, &from, &reply, &Attachments::default());
            drop(permit);
            None
        });
    }

    pub(super) fn take_stop_reply(&mut self, view: &View, from: &Region, reply: StopReply) {
        let now_ms = self.own.lease_time_ms();
        let StopDriver {
            exchange,
            operators,
            ..
        } = &mut self.stops;
        for error in exchange.on_reply(&view.state, &**operators, from, reply, now_ms) {
            self.note_unproven(from, Unproven::StopOrder(error));
        }
    }
}
