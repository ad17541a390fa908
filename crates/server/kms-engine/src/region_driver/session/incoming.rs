//! Verifies the messages of other Regions, and handles those that are refused.

use kms_region::{Admitted, Input, Message, SenderRefused, Unproven};
use kms_state::{Command, Outcome, RegionPosition};
use kms_transport::KeyReport;
use kms_types::Region;
use std::sync::atomic::Ordering;
use tokio::sync::mpsc;

use super::{
    super::{
        rules,
        signed_message::{Read, ReadError, View},
    },
    BATCH, Session,
};
use crate::group::RegionInput;

impl Session {
    pub(super) fn take_batch(
        &mut self,
        first: RegionInput,
        inbox: &mut mpsc::Receiver<RegionInput>,
    ) {
        self.take(first);
        for _ in 1..BATCH {
            let Ok(input) = inbox.try_recv() else { return };
            self.take(input);
        }
    }

    /// Outcomes are judged by the state that they led to, or a newer one.
    pub(super) fn take_done(&mut self, first: Option<Input>) {
        let mut batch = vec![first];
        while batch.len() < BATCH {
            let Some(done) = self.tasks.try_join_next() else {
                break;
            };
            batch.push(done.unwrap_or_default());
        }
        self.feed_applied();
        for done in batch.into_iter().flatten() {
            self.feed(done);
        }
    }

    /// A message that does not prove its sender is counted and otherwise as if lost.
    pub(super) fn read(&mut self, bytes: &[u8]) {
        let view = self.view();
        if view.state.is_excluded() {
            return;
        }
        match self.reader.read(&view, bytes) {
            Ok(Read {
                from,
                mut message,
                attached,
                clocks,
                level,
                position,
            }) => {
                let leader = position.position.position.leadership;
                self.counters.taken.fetch_add(1, Ordering::Relaxed);
                // Before the machine has the message: whatever it proposes because of it carries
                // the position.
                self.positions.insert(from.clone(), position);
                self.levels.insert(from.clone(), level);
                self.feed(Input::PeerLevel {
                    from: from.clone(),
                    level,
                });
                if let Some(time) = self.clocks.hear(&view.state, &from, clocks) {
                    self.own.confirm_time(time);
                }
                self.answer_memory(&view, &from);
                let exchange = &mut self.stops.exchange;
                exchange.observe(&view.state);
                exchange.observe_leader(&from, leader);
                if exchange.must_wait(&view.state, &from, &message) {
                    return;
                }
                exchange.drop_unprotected_material(&view.state, &from, &mut message);
                match message {
                    Message::Learn { .. } if self.machine.is_backlogged() => return,
                    Message::StopPoll(poll) => return self.take_stop_poll(from, poll),
                    Message::StopReply(reply) => return self.take_stop_reply(&view, &from, reply),
                    Message::AskHoldings => return self.tell_holdings(view, from),
                    Message::Holdings(holdings) => return self.take_holdings(&from, &holdings),
                    Message::AskKeyState { key } => return self.tell_key_state(from, key),
                    Message::KeyStateIs { key, state } => {
                        let report = KeyReport {
                            state,
                            denial: None,
                        };
                        return self.take_key_report(&from, key, None, report);
                    }
                    Message::AskSuccessor { key, caller } => {
                        return self.reply_as_successor(&view, &from, key, caller);
                    }
                    Message::SuccessorReply {
                        key,
                        caller,
                        state,
                        denial,
                    } => {
                        let report = KeyReport { state, denial };
                        return self.take_key_report(&from, key, Some(&caller), report);
                    }
                    _ => {}
                }
                let notary = &mut self.notary;
                let admitted = rules::admit(notary, &view.state, &from, message, attached);
                let Admitted { message, refused } = admitted;
                for what in refused {
                    self.note_unproven(&from, what);
                }
                if let Some(message) = message {
                    self.feed(Input::Message { from, message });
                }
            }
            Err(error) => self.refuse(&view, error),
        }
    }

    /// A Region says what it cannot prove: it is hostile, or this Region lacks what others know.
    pub(super) fn note_unproven(&mut self, from: &Region, what: Unproven) {
        let from = from.clone();
        self.count_refusal(&ReadError::Unproven { from, what });
    }

    pub(super) fn count_refusal(&mut self, error: &ReadError) {
        let refused = self.counters.refused.fetch_add(1, Ordering::Relaxed) + 1;
        // 1, 2, 4, 8, ... so that a flood of them cannot flood the log.
        if refused.is_power_of_two() {
            tracing::warn!(%error, refused, "rejected a message from another Region");
        }
        self.refusals.add(error, self.now());
    }

    pub(super) fn refuse(&mut self, view: &View, error: ReadError) {
        self.count_refusal(&error);
        match error {
            ReadError::SenderRefused(SenderRefused::WrongGeneration { region, theirs, .. }) => {
                self.feed(Input::OtherDirectory {
                    from: region,
                    theirs,
                });
            }
            ReadError::SenderRefused(SenderRefused::Removed { region, .. }) => {
                self.feed(Input::OtherDirectory {
                    from: region,
                    // Older than every directory, so that it is sent the one that it is not in.
                    theirs: 0,
                });
            }
            ReadError::Unconfirmed(peer) => {
                self.answer_memory(view, &peer);
                self.greet(view, &peer);
            }
            ReadError::RolledBack { peer, memory } => self.note_rollback(peer, memory),
            _ => {}
        }
    }

    /// The log judges it: this leader may have been deposed without knowing, and not know what the
    /// peer was told since. From the next applied state on a Region that went back neither speaks,
    /// votes nor serves (invariant A5).
    pub(super) fn note_rollback(&mut self, peer: Region, memory: RegionPosition) {
        // One question to the log at a time; every message of the peer would ask it.
        if self.noting_rollback.swap(true, Ordering::Relaxed) {
            return;
        }
        let own = self.own.clone();
        let noting = self.noting_rollback.clone();
        let proposal = self.proposal(Command::NoteRollback {
            peer: peer.clone(),
            memory,
        });
        self.tasks.spawn(async move {
            // Found out again with the next message if it is lost.
            if own.propose(proposal).await == Some(Outcome::Applied) {
                tracing::error!(
                    %peer,
                    "this Region was rolled back: a peer has seen a later state of it"
                );
            }
            noting.store(false, Ordering::Relaxed);
            None
        });
    }
}
