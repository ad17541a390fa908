//! The conditions that stops and bounds depend on.

use kms_types::{KeyId, Region};

use crate::{Directory, RestrictionStage, State};

/// Rules 15 to 17.
pub trait StopRules {
    /// Rule 15: only an operator's signature makes an order valid.
    fn accepts_order(&self, is_signed_by_operator: bool) -> bool {
        is_signed_by_operator
    }

    /// Rule 17: an operator's signature does not change the authorities or the recovery kit.
    fn accepts_trust_root(&self, is_signed_offline: bool, _is_signed_by_operator: bool) -> bool {
        is_signed_offline
    }

    /// Rule 15: a key is stopped until each of its stops has been lifted.
    fn is_stopped(&self, state: &State, key: KeyId) -> bool {
        state.restrictions_of(key).any(|(r, _)| r.is_stop())
    }

    /// Rule 16: a lease needs replies from a majority of Regions.
    fn is_lease_quorum(&self, directory: &Directory, regions: &[&Region]) -> bool {
        directory.is_majority(regions.iter().copied())
    }

    /// Rule 16: a lease starts when the poll was sent, because the reply may have been delayed.
    fn lease_start_ms(&self, sent_ms: u64, _received_ms: u64) -> u64 {
        sent_ms
    }

    /// Rule 16: a reply counts only after the orders in it have been applied.
    fn counts_reply(&self, are_orders_applied: bool) -> bool {
        are_orders_applied
    }

    /// Rule 16: a lifted bound is enforced until a majority knows that it was lifted.
    fn may_release_bound(&self, directory: &Directory, informed: &[&Region]) -> bool {
        directory.is_majority(informed.iter().copied())
    }

    /// Rule 16: a bound gives a deadline only if every Region is known to enforce it.
    fn guarantees_deadline(&self, stage: RestrictionStage) -> bool {
        stage == RestrictionStage::Confirmed
    }
}
