//! Where each input goes: the Region's new state, messages of other Regions, and the outcomes of
//! proposals.

use kms_state::{Outcome, State};
use kms_types::Region;

use super::Machine;
use crate::{
    Ack, Message, RecordsDigest, delete, directory::announce, hints::hint_records, install, learn,
    pending::Pending, pull, survey, voter,
};

impl Machine {
    /// The Region's state has moved on.
    pub(super) fn observe(&mut self, state: State) {
        let is_first = !self.cx.state.is_bootstrapped();
        self.cx.state = state;
        if self.cx.follow_directory() {
            self.count_votes_anew();
        }
        let cx = &mut self.cx;
        let changed = self.learning.changed(cx);
        cx.digests.update(&cx.state, &changed);
        for key in &changed {
            self.watched.follow(cx, *key, &mut self.primary.acks);
            self.primary.removals.look_at(cx, key);
            self.unheld.look_at(cx, *key);
            self.deletions.look_at(cx, *key);
        }
        self.learning.forget_known(cx);
        if !is_first && cx.state.has_vote() {
            learn::push(cx, &changed);
        } else if changed
            .iter()
            .any(|key| cx.committed_as_primary(key).is_some())
        {
            // A new leader or a restored Region sees records that the others may long have.
            hint_records(cx);
        }
    }

    /// What was said to this Region under another directory counts nothing any more (rule 12): a
    /// voter may have been replaced by one that has said nothing.
    fn count_votes_anew(&mut self) {
        let cx = &self.cx;
        self.pulls.follow_directory(cx);
        self.survey.begin_anew();
        self.primary.acks.forget_all();
        self.rounds.ask_anew(cx);
        self.promotions.ask_anew();
        // No record has changed, and yet a member may have left the deployment.
        for key in cx.keys() {
            self.primary.removals.look_at(cx, &key);
        }
        self.unheld.look_at_all(cx);
    }

    /// A message whose sender is proven.
    pub(super) fn receive(&mut self, from: Region, message: Message) {
        let cx = &mut self.cx;
        match cx.peers.get_mut(&from) {
            Some(peer) => peer.last_heard = Some(cx.now),
            // A Region that is about to come in, or that has sent a directory before it was
            // known here.
            None if message.is_of_any_generation() => {}
            None => return,
        }
        match message {
            Message::Prepare { epochs } => self.voter.on_prepare(cx, from, epochs),
            Message::Promise { answers } => {
                self.promotions
                    .on_promise(cx, &mut self.learning, &from, answers);
            }
            Message::IdentityPromise { answer, claim } => {
                // A witness has no identities, whatever it says.
                if cx.is_data(&from) {
                    self.promotions.on_identity_claim(&answer.key, &from, claim);
                }
                self.promotions
                    .on_promise(cx, &mut self.learning, &from, vec![*answer]);
            }
            Message::Accept { records } => self.voter.on_accept(cx, from, records),
            Message::Accepted { answers } => {
                self.rounds.on_accepted(cx, &from, &answers);
                self.unfinished.on_accepted(cx, &answers);
            }
            Message::Pull { cursor, acks } => self.on_pull(&from, cursor, &acks, None),
            Message::DigestPull {
                cursor,
                acks,
                digest,
            } => self.on_pull(&from, cursor, &acks, Some(digest)),
            Message::Records {
                since,
                cursor,
                sequence,
                records,
            } => {
                self.learning.learn(cx, records);
                self.pulls.on_records(cx, &from, since, cursor, sequence);
            }
            Message::Learn { records } => self.learning.learn(cx, records),
            Message::Hint { sequence } => self.pulls.on_hint(cx, &from, sequence, None),
            Message::DigestHint { sequence, digest } => {
                self.pulls.on_hint(cx, &from, sequence, Some(digest));
            }
            Message::Offer(offer) => install::on_offer(cx, from, offer),
            Message::Material(delivery) => install::on_material(cx, from, delivery),
            Message::Leave { keys } => {
                delete::on_leave(cx, &mut self.primary.removals, &from, &keys);
            }
            Message::IdentityHint { position } => self.identity.on_hint(cx, &from, position),
            Message::ConfirmIdentities { position } => {
                self.identity.hear_position(cx, &from, position, true);
            }
            Message::IdentityPull { position, copy } => {
                self.identity.server.on_pull(cx, &from, &position, copy);
            }
            Message::SignedIdentityPull {
                position,
                copy,
                confirms,
            } => {
                if confirms {
                    let confirmations = &mut self.identity.confirmations;
                    confirmations.on_confirmation(cx, &from, &position);
                }
                self.identity.server.on_pull(cx, &from, &position, copy);
            }
            Message::IdentityChanges { entries, newest } => {
                self.identity.on_changes(cx, &from, entries, newest, None);
            }
            Message::SignedIdentityChanges { entries, proof } => {
                let newest = proof.position.clone();
                self.identity
                    .on_changes(cx, &from, entries, newest, Some(proof));
            }
            Message::IdentityPart { copy } => self.identity.on_part(cx, &from, copy),
            Message::SignedIdentityPart { copy, proof } => {
                self.identity.on_signed_part(cx, &from, copy, proof);
            }
            Message::AskLostChanges { after } => self.identity.revocations.on_ask(cx, &from, after),
            Message::LostChanges {
                epoch,
                after,
                changes,
            } => (self.identity.revocations).on_changes(cx, from, &epoch, after, changes),
            Message::DirectoryPrepare { generation, ballot } => {
                voter::on_directory_prepare(cx, from, generation, ballot);
            }
            Message::DirectoryPromise { answer } => self.directory.on_promise(cx, &from, *answer),
            Message::DirectoryAccept { proposed } => {
                voter::on_directory_accept(cx, from, proposed);
            }
            Message::DirectoryAccepted { answer } => self.directory.on_accepted(cx, &from, &answer),
            Message::DirectoryAsk => announce::on_ask(cx, &from),
            Message::DirectoryLearn { directory } => {
                self.survey.on_announcement(cx, &from, directory.generation);
                announce::on_learn(cx, directory);
            }
            Message::Survey { after } => survey::answer(cx, &from, after),
            Message::SurveyPage {
                after,
                registers,
                last,
            } => self.survey.on_page(cx, from, after, registers, last),
            // The driver's.
            Message::Greeting
            | Message::AskHoldings
            | Message::Holdings(_)
            | Message::AskKeyState { .. }
            | Message::KeyStateIs { .. }
            | Message::AskSuccessor { .. }
            | Message::SuccessorReply { .. }
            | Message::StopPoll(_)
            | Message::StopReply(_) => {}
            Message::Unfinished { epochs } => {
                self.unfinished
                    .on_unfinished(cx, &mut self.promotions, &from, epochs);
            }
        }
    }

    fn on_pull(&mut self, from: &Region, cursor: u64, acks: &[Ack], digest: Option<RecordsDigest>) {
        let cx = &mut self.cx;
        for ack in acks {
            self.primary.displaced.take(cx, ack);
            self.primary.acks.take(cx, from, ack);
            self.watched.touch(ack.key);
        }
        pull::answer(cx, from, cursor, digest);
    }

    /// What became of a proposal; `None` when that is unknown. Whatever was asked is asked again by
    /// its own timer.
    pub(super) fn conclude(&mut self, tag: u64, outcome: Option<Outcome>) {
        let cx = &mut self.cx;
        let Some(pending) = cx.pending.remove(&tag) else {
            return;
        };
        if outcome.is_none() {
            cx.rest_from_proposals();
        }
        match pending {
            Pending::Accept { to, asked } => self.voter.answer_accept(cx, &to, &asked, outcome),
            Pending::Promise { to, asked } => self.voter.answer_promise(cx, &to, &asked, outcome),
            Pending::OwnPromise { asked } => {
                self.promotions.own_promise_concluded(cx, asked, outcome);
            }
            Pending::Promotions { records } => {
                self.promotions
                    .records_concluded(cx, &mut self.learning, &records, outcome);
            }
            Pending::Record { key } => {
                self.primary.record_concluded(cx, key, outcome.as_ref());
                self.watched.touch(key);
            }
            Pending::Install { keys } => keys.into_iter().for_each(|key| self.watched.touch(key)),
            Pending::Commit { records } if outcome.is_none() => self.learning.commit_lost(&records),
            // The state shows what came of these.
            Pending::Commit { .. } | Pending::Directory => {}
            Pending::Identity => self.identity.concluded(cx, outcome.as_ref()),
            Pending::Confirmations => self.identity.confirmations.concluded(),
            Pending::Revocations { from, last } => {
                (self.identity.revocations).concluded(cx, from, last, outcome.as_ref());
            }
            Pending::Destroy { key } => self.deletions.destroy_concluded(&key),
            Pending::OwnDirectory => self.directory.own_concluded(cx, outcome),
            Pending::AnswerDirectory { to, asked } => {
                voter::answer_directory(cx, &to, asked, outcome);
            }
            Pending::Merge {
                from,
                reached,
                last,
            } => {
                let applied = outcome == Some(Outcome::Applied);
                self.survey
                    .merge_concluded(cx, &from, reached, last, applied);
            }
            Pending::FinishSurvey => self.survey.finish_concluded(),
        }
    }
}
