//! Doors for `tests/fuzz`: one message from Region to Region, as it is signed and as it is read.

use kms_crypto::SigningKey;
use kms_region::{Attachments, Message};
use kms_state::State;
use kms_types::Region;

use super::{
    replay::Leadership,
    signed_message::{Counters, Reader, View, Writer},
};

/// A message of the Region with this state and signing key; none unless it has a leader.
pub fn write(
    state: &State,
    signing: &SigningKey,
    to: &Region,
    message: &Message,
) -> Option<Vec<u8>> {
    let writer = Writer {
        signing,
        leadership: Leadership::default(),
        id: state.leadership()?,
        counters: &Counters::default(),
    };
    writer.write(&view(state), to, message, &Attachments::default(), None)
}

/// The message in what a Region with this state receives; none when it is refused.
pub fn read(state: &State, bytes: &[u8]) -> Option<Message> {
    let read = Reader::default().read(&view(state), bytes).ok()?;
    Some(read.message)
}

fn view(state: &State) -> View {
    View {
        state: state.clone(),
        index: 1,
    }
}
