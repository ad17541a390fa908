//! Seeded bugs of stops and bounds.

use kms_state::{Directory, RestrictionStage, Sound, State, StopRules};
use kms_types::{KeyId, Region};

use crate::seeded::Bent;

kms_state::seeded_bugs! {
    /// A violation of rule 15, 16 or 17.
    pub enum Bug {
        /// An order is applied without an operator's signature.
        AcceptUnsignedOrder,
        /// The order that arrived last decides, so a late resume lifts a newer stop.
        LastOrderWins,
        /// A Region renews its lease without a majority.
        StopLeaseFromMinority,
        /// The lease starts when the reply arrives.
        StopLeaseFromReply,
        /// A reply renews the lease before its orders are applied.
        StopLeaseBeforeOrders,
        /// A Region drops a lifted bound that a majority still relies on.
        ReleaseBoundAlone,
        /// A deadline is reported for a bound that some Region may not know.
        TrustUnconfirmedBound,
        /// An operator's signature is enough to replace the recovery kit.
        OperatorReplacesKit,
    }
}

impl StopRules for Bent {
    fn accepts_order(&self, is_signed_by_operator: bool) -> bool {
        is(Bug::AcceptUnsignedOrder) || Sound.accepts_order(is_signed_by_operator)
    }

    fn accepts_trust_root(&self, is_signed_offline: bool, is_signed_by_operator: bool) -> bool {
        is(Bug::OperatorReplacesKit) && is_signed_by_operator
            || Sound.accepts_trust_root(is_signed_offline, is_signed_by_operator)
    }

    fn is_stopped(&self, state: &State, key: KeyId) -> bool {
        if !is(Bug::LastOrderWins) {
            return Sound.is_stopped(state, key);
        }
        let orders = state.stop_orders_after(0).map(|(_, order)| order);
        let stops = orders.filter(|o| o.restriction.key == key && o.restriction.is_stop());
        stops
            .last()
            .is_some_and(|last| last.stage != RestrictionStage::Lifted)
    }

    fn is_lease_quorum(&self, directory: &Directory, regions: &[&Region]) -> bool {
        is(Bug::StopLeaseFromMinority) || Sound.is_lease_quorum(directory, regions)
    }

    fn lease_start_ms(&self, sent_ms: u64, received_ms: u64) -> u64 {
        match is(Bug::StopLeaseFromReply) {
            true => received_ms,
            false => Sound.lease_start_ms(sent_ms, received_ms),
        }
    }

    fn counts_reply(&self, are_orders_applied: bool) -> bool {
        is(Bug::StopLeaseBeforeOrders) || Sound.counts_reply(are_orders_applied)
    }

    fn may_release_bound(&self, directory: &Directory, informed: &[&Region]) -> bool {
        is(Bug::ReleaseBoundAlone) || Sound.may_release_bound(directory, informed)
    }

    fn guarantees_deadline(&self, stage: RestrictionStage) -> bool {
        is(Bug::TrustUnconfirmedBound) || Sound.guarantees_deadline(stage)
    }
}
