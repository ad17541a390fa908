//! Queries about another Region's copy of a key: whether a new replica has arrived (rule 5), and
//! whether a replica may become the primary (rule 8).

use kms_ops::successor;
use kms_region::{Attachments, Message};
use kms_state::{Level, State};
use kms_transport::{KeyQuery, KeyReport};
use kms_types::{KeyId, KeyState, Region};
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};

use super::{super::signed_message::View, Session};
use crate::group::KeyStateQuestion;

pub(super) const MAX_DEFERRED: usize = 1_024;
/// A query is repeated sooner than this.
const MAX_DEFERRAL: Duration = Duration::from_millis(500);
const CONGESTION_PAUSE: Duration = Duration::from_millis(10);
/// Even an idle Region sends a message every two seconds.
const SILENT_AFTER: Duration = Duration::from_secs(5);

impl Session {
    pub(super) fn ask_key_state(&mut self, question: KeyStateQuestion) {
        let KeyQuery {
            region,
            key,
            caller,
        } = question.query.clone();
        if let Some(caller) = caller {
            if self.can_authorize(&region) {
                let caller = caller.into();
                let message = Message::AskSuccessor { key, caller };
                self.outbox
                    .send(&self.view(), &region, &message, &Attachments::default());
            }
        } else if self.is_silent(&region) {
            // Dropping the question ends the wait, so an outage does not slow down ReplicateKey.
            return;
        } else {
            self.send_deferred(region, move |_| Some(Message::AskKeyState { key }));
        }
        self.key_state_questions
            .retain(|earlier| !earlier.reply.is_closed());
        self.key_state_questions.push(question);
    }

    /// The query about a new replica arrives before its record, so the reply waits for that.
    pub(super) fn tell_key_state(&mut self, to: Region, key: KeyId) {
        self.send_deferred(to.clone(), move |state| {
            state_for_member(state, &to, key).map(|state| Message::KeyStateIs { key, state })
        });
    }

    pub(super) fn reply_as_successor(&self, view: &View, to: &Region, key: KeyId, caller: Vec<u8>) {
        if let Some(state) = state_for_member(&view.state, to, key) {
            let denial = successor::denial_code(&view.state, key, &caller);
            let reply = Message::SuccessorReply {
                key,
                caller,
                state,
                denial,
            };
            self.outbox.send(view, to, &reply, &Attachments::default());
        }
    }

    pub(super) fn take_key_report(
        &mut self,
        from: &Region,
        key: KeyId,
        caller: Option<&[u8]>,
        report: KeyReport,
    ) {
        // The reply to another query must not pass for this caller's permission.
        let is_answered = |KeyStateQuestion { query, .. }: &mut KeyStateQuestion| {
            query.region == *from && query.key == key && query.caller.as_deref() == caller
        };
        for question in self.key_state_questions.extract_if(.., is_answered) {
            // The request may have stopped waiting.
            let _ = question.reply.send(report);
        }
    }

    /// An earlier release would count the query or its reply as a rejected message, and alert.
    fn can_authorize(&self, peer: &Region) -> bool {
        self.levels.get(peer) >= Some(&Level::SUCCESSOR_POLICY)
    }

    fn is_silent(&self, peer: &Region) -> bool {
        let peers = self.publish.borrow().shown(Instant::now());
        let last_heard_ms = peers.get(peer).and_then(|peer| peer.last_heard_ms);
        let silence = last_heard_ms.map_or(self.started.elapsed(), Duration::from_millis);
        silence > SILENT_AFTER
    }

    /// Sends a message once `compose` returns one. There is one for each new replica, so they yield
    /// to the protocol's messages about other keys.
    fn send_deferred(
        &mut self,
        to: Region,
        compose: impl Fn(&State) -> Option<Message> + Send + Sync + 'static,
    ) {
        let Ok(permit) = self.deferred_messages.clone().try_acquire_owned() else {
            return;
        };
        let outbox = self.outbox.clone();
        let mut applied = self.applied.clone();
        let send = async move {
            applied
                .wait_for(|now| compose(&now.state).is_some())
                .await
                .ok()?;
            while outbox.is_congested(&to) {
                sleep(CONGESTION_PAUSE).await;
            }
            let now = applied.borrow().clone();
            let view = View {
                state: now.state.clone(),
                index: now.index,
            };
            outbox.send(&view, &to, &compose(&view.state)?, &Attachments::default());
            Some(())
        };
        self.tasks.spawn(async move {
            let _ = timeout(MAX_DEFERRAL, send).await;
            drop(permit);
            None
        });
    }
}

/// Only members of the key are told its state (invariant K2).
fn state_for_member(state: &State, member: &Region, key: KeyId) -> Option<KeyState> {
    state
        .committed(&key)
        .filter(|record| record.is_member(member))?;
    Some(state.key(&key)?.state(state.region()?))
}
