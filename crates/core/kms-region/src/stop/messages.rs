//! The poll and reply by which Regions exchange stop orders (rule 15).

use kms_state::{LeadershipId, SignedOrder, State, StopOrder};
use serde::{Deserialize, Serialize};

use crate::{Order, OrderAuthority, OrderError, OrderedAction};

/// The maximum number of orders in a reply or in an operator's request.
pub const MAX_STOP_ORDERS: usize = 64;

/// The maximum size of an order with its certificate and signature.
const MAX_ORDER_BYTES: usize = 8 << 10;

/// Identifies a poll. The reply repeats it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct PollId {
    /// The sender's leadership. No other leader can interpret `sent_ms`.
    pub leadership: LeadershipId,
    /// The generation of the sender's directory.
    pub generation: u64,
    /// The sender's `CLOCK_BOOTTIME`.
    pub sent_ms: u64,
}

/// How far the exchange between two Regions has come.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct StopProgress {
    /// The sender has applied the receiver's orders up to this sequence number.
    pub applied: u64,
    /// The sequence number of the sender's own newest order.
    pub newest: u64,
}

/// Requests the orders that the sender has not applied yet.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct StopPoll {
    /// Identifies the poll.
    pub id: PollId,
    /// The sender's progress.
    pub progress: StopProgress,
}

/// One page of orders.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StopReply {
    /// The poll that this replies to.
    pub id: PollId,
    /// The sender's progress.
    pub progress: StopProgress,
    /// The orders.
    pub orders: Vec<SignedOrder>,
    /// The sequence number at which the page ends.
    pub end: u64,
    /// `false` while the sender may lack orders from before a change of the directory (rule 12).
    pub grants_lease: bool,
}

impl StopPoll {
    /// Builds the reply. `state` must be a linearizable view taken after the poll arrived, and
    /// `applied` is the result of [`super::StopExchange::on_poll`].
    pub fn reply(&self, state: &State, applied: u64) -> StopReply {
        let newest = state.stop_sequence();
        let after = self.progress.applied;
        let stops = state.stop_orders_after(after).take(MAX_STOP_ORDERS);
        let others = state.deployment_orders().filter(|(at, _)| *at > after);
        let mut page: Vec<_> = stops.map(|(at, order)| (at, &order.signed)).collect();
        page.extend(others.map(|(at, order)| (at, &order.signed)));
        page.sort_by_key(|(sequence, _)| *sequence);
        page.truncate(MAX_STOP_ORDERS);
        StopReply {
            id: self.id,
            progress: StopProgress { applied, newest },
            end: page.last().map_or(newest, |(sequence, _)| *sequence),
            orders: page.iter().map(|(_, signed)| (*signed).clone()).collect(),
            grants_lease: !state.is_survey_open(),
        }
    }
}

/// Verifies the orders that `state` does not have yet, and skips the others.
///
/// Orders do not expire: a Region may be away for months, and a replay has no effect.
pub fn verify_orders(
    state: &State,
    authority: &dyn OrderAuthority,
    orders: Vec<SignedOrder>,
) -> Vec<Result<StopOrder, OrderError>> {
    let verify = |signed: SignedOrder| {
        let order = Order::decode(&signed.order).ok_or(OrderError::Unsigned)?;
        let OrderedAction::Restrict { restriction, stage } = order.action else {
            return Err(OrderError::Other);
        };
        if state.has_stop_order(&restriction, stage) {
            return Ok(None);
        }
        if signed.order.len() + signed.certificate.len() + signed.signature.len() > MAX_ORDER_BYTES
        {
            return Err(OrderError::TooLarge(MAX_ORDER_BYTES));
        }
        // Whatever its date, an order is no older than the one that it follows.
        let earlier = state
            .stop_order(&restriction)
            .and_then(|it| Order::decode(&it.signed.order));
        let issued_at = earlier.map_or(order.issued_at, |it| it.issued_at.max(order.issued_at));
        let order = Order { issued_at, ..order };
        let mut root = state.trust_root().cloned();
        for (_, until) in root.iter_mut().flat_map(|root| &mut root.retired) {
            if *until <= issued_at {
                *until = Default::default();
            }
        }
        let is_signed = authority.read(&signed, root.as_ref()).is_some()
            && Some(order.deployment) == state.deployment()
            && !order.is_revoked(state, authority.signer(&signed));
        match state.rules().accepts_order(is_signed) {
            true => Ok(Some(StopOrder {
                restriction,
                stage,
                signed,
            })),
            false => Err(OrderError::Unsigned),
        }
    };
    orders
        .into_iter()
        .map(verify)
        .filter_map(Result::transpose)
        .collect()
}
