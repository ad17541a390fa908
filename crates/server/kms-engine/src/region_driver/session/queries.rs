//! Queries between Regions that do not pass through the protocol machine: holdings and log
//! positions.

use kms_region::{Attachments, Holdings, Message};
use kms_types::Region;

use super::{super::signed_message::View, Session};

impl Session {
    /// Peers accept a new leader once it has shown that its history holds the position that they
    /// remember; this begins the exchange.
    pub(super) fn greet_all(&self) {
        let view = self.view();
        let voters = view
            .state
            .directory()
            .map(|directory| directory.voters.clone())
            .unwrap_or_default();
        for peer in voters
            .keys()
            .filter(|peer| view.state.region() != Some(*peer))
        {
            self.greet(&view, peer);
        }
    }

    pub(super) fn greet(&self, view: &View, peer: &Region) {
        let nothing = Attachments::default();
        self.outbox.send(view, peer, &Message::Greeting, &nothing);
    }

    /// Only Regions with keys are told: a witness learns nothing of any (invariant K2).
    pub(super) fn tell_holdings(&mut self, view: View, to: Region) {
        let directory = view.state.directory();
        if !directory.is_some_and(|directory| directory.is_data(&to)) {
            return;
        }
        let outbox = self.outbox.clone();
        let runtime = tokio::runtime::Handle::current();
        // It looks at every key.
        self.spawn_blocking(move || {
            let _entered = runtime.enter();
            let message = Message::Holdings(Holdings::of(&view.state));
            outbox.send(&view, &to, &message, &Attachments::default());
            None
        });
    }

    pub(super) fn take_holdings(&mut self, from: &Region, holdings: &Holdings) {
        let asked = self.holdings_replies.extract_if(.., |(of, _)| of == from);
        for (_, reply) in asked {
            drop(reply.send(Ok(holdings.clone())));
        }
    }

    /// The peer accepts this leader once it is shown the position that it remembers, so that this
    /// is sent as soon as it is known.
    pub(super) fn answer_memory(&self, view: &View, peer: &Region) {
        let Some(position) = self.reader.remembered(peer) else {
            return;
        };
        let earlier = Some(position.leadership) != view.state.leadership();
        if self.outbox.note_remembered(peer, position) && earlier {
            self.greet(view, peer);
        }
    }
}
