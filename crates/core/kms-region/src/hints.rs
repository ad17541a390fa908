//! Rule 10: every Region repeats to the others how far it is. That shows that it is there, makes up
//! for a hint that was lost, and takes half the messages that pulls and their answers would.

use kms_types::Timestamp;

use crate::{Message, context::Context, iam};

#[derive(Debug, Clone)]
pub(crate) struct Hints {
    /// The same moment in all Regions, so that a process wakes once for all the hints that it sends
    /// and receives.
    next_at: Timestamp,
}

impl Hints {
    /// A new leader begins with pulls, which show as well that it is there.
    pub(crate) fn new(cx: &Context) -> Self {
        let period_ms = cx.config.hint_ms;
        let past_ms = cx.now.as_millis().checked_rem(period_ms).unwrap_or(0);
        let next_at = cx.now.plus_millis(period_ms - past_ms);
        Self { next_at }
    }

    /// None without anybody to tell.
    pub(crate) fn next_at(&self, cx: &Context) -> Option<Timestamp> {
        (!cx.peers.is_empty()).then_some(self.next_at)
    }

    pub(crate) fn run(&mut self, cx: &mut Context) {
        if cx.now >= self.next_at {
            *self = Self::new(cx);
            hint_records(cx);
            iam::hint_if_home(cx);
        }
    }
}

/// Tells everybody how far the committed records have come.
pub(crate) fn hint_records(cx: &mut Context) {
    let sequence = cx.state.register_sequence();
    let digest = cx.digests.current();
    for to in cx.others() {
        cx.send(&to, Message::DigestHint { sequence, digest });
    }
}
