//! Carries out the effects of the protocol machine: messages, proposals and envelopes.

use kms_crypto::ReceiverKey;
use kms_raft::blocking;
use kms_region::{
    Alarm, Attachments, CarryOut, Delivery, DirectoryResult, Input, Message, Offer, Want,
};
use kms_state::{
    AlarmKind, Command, Level, PeerPositions, Proof, SignedPosition, State, StoredAlarm,
};
use kms_types::Region;
use std::sync::Arc;
use tokio::{sync::Semaphore, time::Duration};

use super::{
    super::{handle::KeyResults, materials, signed_message::View},
    Session,
};
use crate::entropy::OsEntropy;

/// A Region without a leader fails proposals at once.
const ALARM_RETRY_PAUSE: Duration = Duration::from_millis(100);

impl Session {
    /// What came with the messages of peers goes into the log with what they led to: their
    /// positions, by which a peer that is set back later is found out, and the proofs.
    pub(super) fn with_proofs(&mut self, command: Command) -> Command {
        let state = self.view().state;
        let news = self
            .positions
            .iter()
            .filter(|(peer, known)| state.peer_memory(peer) != Some(&known.position));
        let news: Vec<(Region, SignedPosition)> = news
            .map(|(peer, known)| (peer.clone(), known.clone()))
            .collect();
        let positions: PeerPositions = news
            .iter()
            .map(|(peer, known)| (peer.clone(), known.position))
            .collect();
        let mut proofs = self.notary.proofs(&state, &command);
        let signed = |(region, signed)| Proof::Position { region, signed };
        proofs.extend(news.into_iter().map(signed));
        if positions.is_empty() && proofs.is_empty() {
            command
        } else {
            Command::FromPeers {
                positions,
                proofs,
                command: Box::new(command),
            }
        }
    }

    /// The machine raises an alarm before it proposes the entry by which the event takes effect.
    fn store_alarm(&mut self, kind: AlarmKind, subject: String) {
        if self.view().state.has_alarm(kind, &subject) {
            return;
        }
        // Further subjects would not be named anyway.
        let permits = || Arc::new(Semaphore::new(StoredAlarm::MAX_SUBJECTS + 1));
        let permits = self.alarm_proposals.entry(kind).or_insert_with(permits);
        let Ok(permit) = permits.clone().try_acquire_owned() else {
            return;
        };
        let proposal = self.proposal(Command::RaiseAlarm { kind, subject });
        let own = self.own.clone();
        self.tasks.spawn(async move {
            while own.propose(proposal.clone()).await.is_none() {
                tokio::time::sleep(ALARM_RETRY_PAUSE).await;
            }
            drop(permit);
            None
        });
    }

    pub(super) fn spawn_blocking(&mut self, work: impl FnOnce() -> Option<Input> + Send + 'static) {
        let done = blocking(work);
        self.tasks.spawn(async { done.await.unwrap_or_default() });
    }
}

/// What the machine asks for. Answers that take time come as inputs when their task ends.
impl CarryOut for Session {
    /// A candidate that is to be slow asks for promises later; what has changed meanwhile makes
    /// them void, not wrong.
    fn send(&mut self, to: Region, message: Message) {
        // Lost in any case. In a promotion, every other message is for the Region that is gone.
        if self.outbox.is_down(&to) {
            return;
        }
        let wait = match message {
            Message::Prepare { .. } => self.disturbances.borrow().candidate_slowness(),
            _ => Duration::ZERO,
        };
        let view = self.view();
        let mut message = message.for_level(self.levels.get(&to).copied());
        let signing = self.signing.of(&view.state);
        message.sign_identities(&view.state, &signing);
        let attached = self.notary.attach(&view.state, &signing, &message);
        if wait.is_zero() {
            return self.outbox.send(&view, &to, &message, &attached);
        }
        let applied = self.applied.clone();
        let outbox = self.outbox.clone();
        self.tasks.spawn(async move {
            tokio::time::sleep(wait).await;
            let applied = applied.borrow().clone();
            let view = View {
                state: applied.state.clone(),
                index: applied.index,
            };
            outbox.send(&view, &to, &message, &attached);
            None
        });
    }

    fn propose(&mut self, tag: u64, command: Command) -> Option<Input> {
        let command = self.with_proofs(command);
        let proposal = self.proposal(command);
        let own = self.own.clone();
        let permits = self.proposals.clone();
        self.tasks.spawn(async move {
            // Waited for in the task: the session goes on.
            let _permit = permits.acquire_owned().await;
            Some(match own.propose(proposal).await {
                Some(outcome) => Input::Outcome { tag, outcome },
                // It may be committed all the same (B4).
                None => Input::Lost { tag },
            })
        });
        // The outcome comes with the task's end.
        None
    }

    /// Sealing takes a fraction of a millisecond per material: off the async threads.
    fn send_materials(&mut self, to: Region, offer: Offer) {
        let view = self.view();
        let keyring = self.keyring.clone();
        let outbox = self.outbox.clone();
        let runtime = tokio::runtime::Handle::current();
        self.spawn_blocking(move || {
            // `send` may have to start the task of the peer's queue.
            let _entered = runtime.enter();
            if let Some(delivery) =
                materials::seal(&view.state, &*keyring, &to, offer, &mut OsEntropy)
            {
                let message = Message::Material(delivery);
                outbox.send(&view, &to, &message, &Attachments::default());
            }
            None
        });
    }

    fn request_materials(&mut self, from: Region, wants: Vec<Want>) {
        let view = self.view();
        let offer = self.offers.open(
            from.clone(),
            wants,
            view.state.region_time(),
            &mut OsEntropy,
        );
        let nothing = Attachments::default();
        self.outbox
            .send(&view, &from, &Message::Offer(offer), &nothing);
    }

    fn open_envelopes(&mut self, from: Region, delivery: Delivery) -> Option<Input> {
        let state = self.view().state;
        // Used up from here on, whatever comes of this delivery (rule 14).
        let key = self.offers.take(&from, &delivery, state.region_time());
        let opened = key.and_then(|key| Ok((key, materials::wrapping_key(&*self.keyring)?)));
        match opened {
            Ok((key, domain)) => {
                // Only the installation is late; the material is opened at once
                // (docs/adr/0016-faults.md).
                let wait = self.disturbances.borrow().slowness(&from);
                let opened = blocking(move || open(&state, &key, &domain, from, delivery));
                self.tasks.spawn(async move {
                    let opened = opened.await.ok();
                    tokio::time::sleep(wait).await;
                    opened
                });
            }
            Err(error) => {
                tracing::warn!(%from, %error, "rejected key material from another Region")
            }
        }
        None
    }

    fn report(&mut self, request: u64, results: KeyResults) {
        if let Some(reply) = self.replies.remove(&request) {
            drop(reply.send(Ok(results)));
        }
    }

    fn report_directory(&mut self, request: u64, result: DirectoryResult) {
        if let Some(reply) = self.directory_replies.remove(&request) {
            drop(reply.send(Ok(result)));
        }
    }

    fn alarm(&mut self, alarm: Alarm) {
        tracing::warn!(%alarm, "alarm of the Region protocol");
        self.alarms.count(&alarm);
        let can_store = self.view().state.level() >= Level::STORED_ALARMS;
        match alarm.to_store().filter(|_| can_store) {
            Some((kind, subject)) => self.store_alarm(kind, subject),
            None => self.alarms.add(&alarm, self.now()),
        }
    }
}

pub(super) fn open(
    state: &State,
    key: &ReceiverKey,
    domain: &kms_crypto::DomainKey,
    from: Region,
    delivery: Delivery,
) -> Input {
    let (materials, refused) = materials::open(state, key, domain, &from, delivery, &mut OsEntropy);
    Input::Opened {
        from,
        materials,
        refused,
    }
}
