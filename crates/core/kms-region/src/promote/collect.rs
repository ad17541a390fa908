//! Rule 7: asking the voters for promises, and what their answers lead to.

use kms_state::PromiseAnswer;
use kms_types::{Epoch, KeyId, Region, Timestamp};
use std::collections::BTreeMap;

use super::{Promotion, Promotions};
use crate::{
    Force, KeyResult, Message, ballot::Promises, context::Context, learn::Learning,
    message::batches_with_bases,
};

/// What follows from the answers so far.
enum Verdict {
    /// A majority has promised.
    Adopt,
    /// Too many have promised a higher epoch to somebody else.
    Overtaken,
    /// No majority answers.
    GiveUp,
    Wait,
}

impl Promotions {
    pub(super) fn collect_promises(&mut self, cx: &mut Context) {
        self.ask(cx);
        let asking = self
            .running
            .iter()
            .filter(|(_, p)| p.ballot.promises().is_some());
        let keys: Vec<KeyId> = asking.map(|(key, _)| *key).collect();
        let mut adopted = Vec::new();
        for key in keys {
            let Some(promotion) = self.running.get(&key) else {
                continue;
            };
            match promotion.judge(cx) {
                // With a majority it is an ordinary promotion, forced or not (rule 9).
                Verdict::Adopt => adopted.extend(self.adopt(cx, &key, Force::Safe)),
                Verdict::Overtaken => self.rest(cx, &key),
                Verdict::GiveUp if promotion.force == Force::Unsafe => {
                    self.note_unanswered(promotion.request, promotion.missing(cx));
                    adopted.extend(self.adopt(cx, &key, Force::Unsafe));
                }
                Verdict::GiveUp => {
                    let missing = promotion.missing(cx);
                    self.finish(cx, &key, KeyResult::NoMajority { missing });
                }
                Verdict::Wait => {}
            }
        }
        self.propose(cx, adopted);
    }

    /// Asks who has not answered, at growing intervals.
    fn ask(&mut self, cx: &mut Context) {
        let mut batch: BTreeMap<Region, Vec<(KeyId, Epoch)>> = BTreeMap::new();
        for (key, Promotion { ballot, .. }) in &mut self.running {
            let epoch = ballot.number.clone();
            let Some(promises) = ballot.promises_mut() else {
                continue;
            };
            if !promises.question.is_due(cx) {
                continue;
            }
            for to in cx.others_without(|region| promises.has_answer_of(region)) {
                batch.entry(to).or_default().push((*key, epoch.clone()));
            }
        }
        for (to, epochs) in batch {
            for epochs in batches_with_bases(&cx.state, epochs, |(key, _)| *key) {
                cx.send(&to, Message::Prepare { epochs });
            }
        }
    }

    /// Voters have answered.
    pub(crate) fn on_promise(
        &mut self,
        cx: &Context,
        learning: &mut Learning,
        from: &Region,
        answers: Vec<PromiseAnswer>,
    ) {
        // Even a late answer shows that the voter is worth waiting for again.
        let running = self.running.values_mut().map(|it| &mut it.unanswered);
        for voters in running.chain(self.unanswered.values_mut()) {
            voters.retain(|voter| voter != from);
        }
        for answer in answers {
            // Whatever the voter knows to be committed, is: it may be the tombstone.
            learning.learn(cx, answer.committed.as_deref().cloned());
            if let Some(highest) = answer.highest.as_ref().filter(|_| !answer.promised) {
                self.note_epoch(answer.key, highest);
            }
            let promotion = self.running_in(&answer.key, &answer.epoch);
            let Some(promises) = promotion.and_then(|p| p.ballot.promises_mut()) else {
                continue;
            };
            if answer.promised {
                promises.given.insert(from.clone(), answer);
            } else if let Some(highest) = answer.highest.filter(|highest| *highest > answer.epoch) {
                promises.refused.insert(from.clone(), highest);
            }
            // Any other refusal passes: a Region that has just come in reads before it votes.
        }
    }
}

impl Promises<PromiseAnswer> {
    pub(super) fn has_answer_of(&self, region: &Region) -> bool {
        self.given.contains_key(region) || self.refused.contains_key(region)
    }
}

impl Promotion {
    /// Goes on with a majority, rests when none is left to win, and stops when time is up.
    fn judge(&self, cx: &Context) -> Verdict {
        let Some(promises) = self.ballot.promises() else {
            return Verdict::Wait;
        };
        let directory = cx.state.directory();
        if directory.is_some_and(|directory| cx.state.rules().may_adopt(directory, &promises.given))
        {
            return Verdict::Adopt;
        }
        // Whoever has promised more to somebody else does not promise this epoch any more.
        let possible = cx.others_without(|region| promises.refused.contains_key(region));
        if !is_majority_with_own(cx, possible.iter()) {
            return Verdict::Overtaken;
        }
        // Every voter hints much more often than `silence_ms`: who is silent is down or cut off,
        // and the operator need not wait for the deadline to hear that.
        let asked_since = |region: &Region| match self.unanswered.contains(region) {
            true => Timestamp::default(),
            false => promises.asked_since,
        };
        let has_promised = |region: &&Region| promises.given.contains_key(*region);
        let alive = possible
            .iter()
            .filter(|region| has_promised(region) || !is_silent(cx, region, asked_since(region)));
        let is_awaited =
            |region: &Region| !has_promised(&region) && !self.unanswered.contains(region);
        let has_waited = cx.now.millis_since(promises.asked_since) >= cx.config.silence_ms;
        // A voter that refuses is alive, and would promise a higher epoch. A forced promotion needs
        // that promise too, or it would miss what only this voter has accepted.
        let is_forced = self.force == Force::Unsafe;
        let is_worth_outbidding = |others: Vec<&Region>| {
            let voters = others.into_iter().chain(promises.refused.keys());
            !promises.refused.is_empty() && (is_forced || is_majority_with_own(cx, voters))
        };
        if cx.now >= self.ballot.deadline {
            Verdict::GiveUp
        } else if has_waited && is_worth_outbidding(alive.clone().filter(has_promised).collect()) {
            // The others may be heard without hearing the question.
            Verdict::Overtaken
        } else if is_majority_with_own(cx, alive.clone()) {
            Verdict::Wait
        } else if is_worth_outbidding(alive.clone().collect()) {
            Verdict::Overtaken
        } else if is_forced && !has_waited && alive.clone().any(is_awaited) {
            // The command has stopped waiting for some voters, but not for the others.
            Verdict::Wait
        } else {
            Verdict::GiveUp
        }
    }

    /// The voters that have not promised.
    fn missing(&self, cx: &Context) -> Vec<Region> {
        let promises = self.ballot.promises();
        let promised = |region: &Region| promises.is_some_and(|p| p.given.contains_key(region));
        cx.others_without(promised)
    }
}

fn is_majority_with_own<'a>(cx: &'a Context, others: impl Iterator<Item = &'a Region>) -> bool {
    cx.is_majority(others.chain(std::iter::once(&cx.region)))
}

/// Nothing came from the voter for long, although it was asked for a promise.
fn is_silent(cx: &Context, voter: &Region, asked_since: Timestamp) -> bool {
    let peer = cx.peers.get(voter);
    let last_heard = peer.and_then(|peer| peer.last_heard).unwrap_or_default();
    cx.now.millis_since(last_heard.max(asked_since)) >= cx.config.silence_ms
}
