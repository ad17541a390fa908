//! A known bug, for the feature `seeded-bugs` alone: this file is compiled in the place of
//! rules.rs.

use kms_region::{Admitted, Attachments, Message, Notary};
use kms_state::State;
use kms_types::Region;

use crate::seeded::{Bug, is};

#[path = "rules.rs"]
mod sound;

pub(super) fn admit(
    notary: &mut Notary,
    state: &State,
    from: &Region,
    message: Message,
    attached: Attachments,
) -> Admitted {
    if is(Bug::BelieveWithoutProof) {
        return Admitted {
            message: Some(message),
            refused: Vec::new(),
        };
    }
    sound::admit(notary, state, from, message, attached)
}
