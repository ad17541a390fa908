//! Rule 20: the home collects which Regions have stored its changes, and writes that to its log.

use kms_state::{Command, IdentityConfirmations, Level, Position};
use kms_types::{Incarnation, Region};
use std::collections::BTreeMap;

use crate::{context::Context, pending::Pending};

#[derive(Debug, Clone, Default)]
pub(crate) struct Confirmations {
    /// The newest position that each peer has confirmed to this leader.
    received: BTreeMap<Incarnation, Position>,
    /// One entry at a time, which has all that arrived during the previous one.
    is_proposed: bool,
}

impl Confirmations {
    pub(crate) fn on_confirmation(&mut self, cx: &Context, from: &Region, position: &Position) {
        let own = cx.state.identity().position();
        // Nobody can have stored a change that was not made yet.
        if let Some(peer) = cx.peers.get(from)
            && position.epoch == own.epoch
            && position <= own
        {
            let newest = self.received.entry(peer.incarnation).or_default();
            *newest = position.max(newest).clone();
        }
    }

    pub(super) fn run(&mut self, cx: &mut Context) {
        if self.is_proposed || !cx.may_propose() {
            return;
        }
        let none = IdentityConfirmations::default();
        let logged = cx.state.identity_confirmations().unwrap_or(&none);
        let known = self.merged(cx, logged);
        if known != *logged {
            self.is_proposed = true;
            let command = Command::RecordIdentityConfirmations(Box::new(known));
            cx.propose(command, Pending::Confirmations);
        }
    }

    pub(crate) fn concluded(&mut self) {
        self.is_proposed = false;
    }

    fn merged(&self, cx: &Context, logged: &IdentityConfirmations) -> IdentityConfirmations {
        let mut known = IdentityConfirmations::default();
        for (region, peer) in cx.peers.iter().filter(|(region, _)| cx.is_data(region)) {
            let id = peer.incarnation;
            if let Some(position) = logged.stored.get(&id).max(self.received.get(&id)) {
                known.stored.insert(id, position.clone());
            }
            // A new leader keeps what its predecessor knew, until it knows better.
            let was_silent = peer.last_heard.is_none() && logged.unreachable.contains(region);
            if was_silent || cx.is_silent(region) || cx.state.is_isolated_from(region) {
                known.unreachable.insert(region.clone());
            }
            let is_below = peer.level.map(|level| level < Level::SIGNED_IDENTITIES);
            // Only a confirmation shows the level of a Region that this leader has not heard.
            if is_below.unwrap_or_else(|| {
                !logged.stored.contains_key(&id) || logged.below_level.contains(region)
            }) {
                known.below_level.insert(region.clone());
            }
        }
        known
    }
}

/// Returns `true` if this Region may confirm its position: any later promise reports it, and the
/// candidate can take the records.
pub(super) fn may_confirm(cx: &Context) -> bool {
    let record = cx.state.identity_record();
    let promised = record.and_then(|record| cx.register(&record.key)?.promised.as_ref());
    let has_promised_higher = promised > cx.state.identity().position().epoch.as_ref();
    cx.state.rules().confirms_identities(has_promised_higher) && cx.state.identity_proof().is_some()
}

/// Returns `true` if the home's log has the confirmation of its newest change by `region`.
pub(super) fn has_confirmed(cx: &Context, region: &Region) -> bool {
    let own = cx.state.identity().position();
    let stored = || {
        let known = cx.state.identity_confirmations()?;
        known.stored.get(&cx.peers.get(region)?.incarnation)
    };
    own.epoch.is_none() || stored() == Some(own)
}
