//! What a thief can say who has every key of a Region: any message, with the Region's signature
//! under everything in it. For the simulation, and for the example `thief`.

use kms_crypto::SigningKey;
use kms_raft::Applied;
use kms_region::{Attachments, Message, endorsed};
use kms_state::State;
use kms_types::{NodeId, Region, Timestamp};

use super::{
    replay::Leadership,
    signed_message::{Counters, View, Writer},
};

/// Adds the Region's word for whatever the message claims.
pub(super) fn vouch(
    mut attached: Attachments,
    state: &State,
    signing: &SigningKey,
    message: &Message,
) -> Attachments {
    for record in message.records() {
        attached.evidence.extend(endorsed(state, signing, record));
        attached.bases.push(record.clone());
    }
    attached
}

/// The bytes that travel when `node` says it, as a leader after the last one that it knew.
pub fn forge(
    applied: &Applied,
    node: NodeId,
    signing: &SigningKey,
    now: Timestamp,
    to: &Region,
    message: &Message,
) -> Option<Vec<u8>> {
    let state = &applied.state;
    let last_term = applied.log_id.map_or(0, |last| last.leader_id.term);
    let writer = Writer {
        signing,
        leadership: Leadership {
            term: last_term + 1,
            node,
            index: applied.index,
        },
        id: state.leadership()?,
        counters: &Counters::starting_at(now),
    };
    let view = View {
        state: state.clone(),
        index: applied.index,
    };
    let attached = vouch(Attachments::default(), state, signing, message);
    writer.write(&view, to, message, &attached, None)
}
