//! The condition that trust between Regions hangs on. With the feature `seeded-bugs` the module of
//! this name is `rules_with_bugs.rs`, which bends it to see that the simulation notices.

use kms_region::{Admitted, Attachments, Message, Notary};
use kms_state::State;
use kms_types::Region;

/// K1: of what another Region says only that reaches the machine which is proven.
pub(super) fn admit(
    notary: &mut Notary,
    state: &State,
    from: &Region,
    message: Message,
    attached: Attachments,
) -> Admitted {
    notary.admit(state, from, message, attached)
}
