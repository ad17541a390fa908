//! Queries between Regions that do not pass through the protocol machine: holdings, key states and
//! log positions.

use kms_region::{Attachments, Holdings, Message};
use kms_types::{KeyId, KeyState, Region};

use super::{super::signed_message::View, Session};
use crate::group::KeyStateQuestion;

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

    pub(super) fn ask_key_state(&mut self, question: KeyStateQuestion) {
        let message = Message::AskKeyState { key: question.key };
        let nothing = Attachments::default();
        self.outbox
            .send(&self.view(), &question.region, &message, &nothing);
        // Those who asked in vain have gone.
        self.key_state_questions
            .retain(|earlier| !earlier.reply.is_closed());
        self.key_state_questions.push(question);
    }

    /// Only members of the key are told (invariant K2).
    pub(super) fn tell_key_state(&self, view: &View, to: &Region, key: KeyId) {
        let state = &view.state;
        let is_member = state
            .committed(&key)
            .is_some_and(|record| record.is_member(to));
        let (Some(own), Some(region)) = (state.key(&key), state.region()) else {
            return;
        };
        if is_member {
            let state = own.state(region);
            let message = Message::KeyStateIs { key, state };
            self.outbox
                .send(view, to, &message, &Attachments::default());
        }
    }

    pub(super) fn take_key_state(&mut self, from: &Region, key: KeyId, state: KeyState) {
        let asked = self
            .key_state_questions
            .extract_if(.., |asked| asked.region == *from && asked.key == key);
        for question in asked {
            // Who asked may have stopped waiting.
            let _ = question.reply.send(state);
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
