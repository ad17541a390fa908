//! Rule 19: fetches the identity records from other Regions while the home is silent, or for a
//! promotion. A peer responds only if it is ahead, with a whole copy that the home has signed.

use kms_state::{IdentityCopy, IdentityProof, Outcome};
use kms_types::{Region, Timestamp};
use std::collections::{BTreeMap, BTreeSet};

use super::{is_next_part, send_pull, signs_for};
use crate::context::Context;

/// The state holds one unfinished copy, so one relay is used at a time.
#[derive(Debug, Clone, Default)]
pub(super) struct Relays {
    /// When to ask each peer.
    next_pulls: BTreeMap<Region, Timestamp>,
    /// The peers that have not responded to their last pull. No other can begin a copy.
    asked: BTreeSet<Region>,
    /// Peers whose copy was refused or stalled, which must not keep honest ones out.
    suspended_until: BTreeMap<Region, Timestamp>,
    transfer: Option<Transfer>,
}

#[derive(Debug, Clone)]
struct Transfer {
    from: Region,
    /// When it is given up, unless the next part has arrived.
    deadline: Timestamp,
    next_pull: Timestamp,
}

impl Relays {
    pub(super) fn run(&mut self, cx: &mut Context, home: &Region, ahead: &[Region]) {
        if let Some(stalled) = self.transfer.take_if(|it| cx.now >= it.deadline) {
            self.suspend(cx, stalled.from);
        }
        if let Some(transfer) = &mut self.transfer {
            if cx.now >= transfer.next_pull {
                transfer.next_pull = cx.now.plus_millis(cx.config.pull_ms);
                send_pull(cx, &transfer.from, cx.state.identity().incoming());
            }
            return;
        }
        self.suspended_until.retain(|_, until| *until > cx.now);
        let needs_relay = !cx.is_heard(home) && cx.state.identity_signer().is_some();
        if !needs_relay && ahead.is_empty() {
            self.asked.clear();
            return self.next_pulls.clear();
        }
        let mut peers = cx.others();
        peers.retain(|peer| {
            let is_wanted = ahead.contains(peer) || needs_relay && cx.is_heard(peer);
            is_wanted && signs_for(cx, peer) && !self.suspended_until.contains_key(peer)
        });
        self.next_pulls.retain(|peer, _| peers.contains(peer));
        for peer in peers {
            // After an outage the home may be heard a moment later, and its changes cost less than
            // a whole copy.
            let soon = cx.now.plus_millis(cx.config.pull_ms);
            let is_urgent = ahead.contains(&peer);
            let first = if is_urgent { cx.now } else { soon };
            let next = self.next_pulls.entry(peer.clone()).or_insert(first);
            if is_urgent {
                *next = soon.min(*next);
            }
            if cx.now >= *next {
                *next = cx.now.plus_millis(cx.config.silence_ms);
                // No relay continues the copy of another, for whose parts it would be blamed.
                send_pull(cx, &peer, None);
                self.asked.insert(peer);
            }
        }
    }

    pub(super) fn next_at(&self) -> Option<Timestamp> {
        match &self.transfer {
            Some(transfer) => Some(transfer.next_pull),
            None => self.next_pulls.values().min().copied(),
        }
    }

    /// Returns `true` if this part is to be proposed. The state machine checks the proof again;
    /// this keeps useless parts out of the log.
    pub(super) fn accept(
        &mut self,
        cx: &Context,
        from: &Region,
        copy: &IdentityCopy,
        proof: &IdentityProof,
    ) -> bool {
        let is_expected = match &self.transfer {
            Some(transfer) => transfer.from == *from && is_next_part(cx, copy),
            None => copy.part == 0 && self.asked.remove(from),
        };
        let is_useful = is_expected
            && copy.position > *cx.state.identity().position()
            && (cx.state.rules()).accepts_identity_copy(cx.state.is_signed_by_home(proof));
        if is_useful {
            self.transfer = Some(Transfer {
                from: from.clone(),
                deadline: cx.now.plus_millis(cx.config.silence_ms),
                next_pull: cx.now,
            });
        }
        is_useful
    }

    pub(super) fn concluded(&mut self, cx: &Context, outcome: Option<&Outcome>) {
        let Some(mut transfer) = self.transfer.take() else {
            return;
        };
        if matches!(outcome, Some(Outcome::Refused(_))) {
            self.suspend(cx, transfer.from);
        } else if cx.state.identity().incoming().is_some() {
            // The time in the own log is not the relay's fault.
            transfer.deadline = cx.now.plus_millis(cx.config.silence_ms);
            self.transfer = Some(transfer);
        }
    }

    fn suspend(&mut self, cx: &Context, relay: Region) {
        self.asked.remove(&relay);
        let until = cx.now.plus_millis(cx.config.silence_ms);
        self.suspended_until.insert(relay, until);
    }
}
