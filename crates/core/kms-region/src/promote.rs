//! Rule 7: becoming the primary of a key. An operator asks for it; or UpdatePrimaryRegion has named
//! this Region (update_primary.rs); or a primary takes back what another candidate did not finish
//! (unfinished.rs). A key that nobody holds gets its tombstone in the same way (unheld.rs).
//!
//! The way is that of ballot.rs: promises of a majority (collect.rs), then the highest record that
//! any of them names, with this Region as the primary (adopt.rs), then a round (rounds.rs).

mod adopt;
mod collect;
mod identities;

use kms_state::{Command, ControlRecord, Lifecycle, Outcome, PromiseAnswer};
use kms_types::{Epoch, KeyId, Region, Timestamp};
use std::collections::BTreeMap;
use std::sync::Arc;

use crate::{
    Force, KeyResult, PromoteOptions, PromoteScope,
    ballot::{self, Ballot, Overtaken, Phase},
    context::Context,
    delete::due_deletion,
    message::{MAX_ITEMS, batches},
    pending::Pending,
    rounds::Rounds,
    stranded,
    unheld::is_unheld,
    update_primary::{is_handed_to, is_successor},
};
use identities::{IdentityCatchUp, is_identity_key};

/// Promotions or evictions at a time. Every pass looks at all of them, and every voter signs and
/// checks what they ask: with all keys of a lost Region at once, answers would come too late.
pub(crate) const MOST_RUNNING: usize = 2 * MAX_ITEMS;

#[derive(Debug, Clone, Default)]
pub(crate) struct Promotions {
    running: BTreeMap<KeyId, Promotion>,
    /// Keys of operators' commands whose turn has not come.
    waiting: BTreeMap<KeyId, Terms>,
    /// For each of these commands, the voters that have left other keys of it unanswered.
    unanswered: BTreeMap<u64, Vec<Region>>,
    /// The highest epochs that voters have named.
    highest: BTreeMap<KeyId, Epoch>,
    /// When this Region may begin by itself again, for each key.
    next_own: BTreeMap<KeyId, Timestamp>,
}

/// What a candidate does with the record that it adopts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Purpose {
    /// It becomes the primary.
    Lead,
    /// It writes the tombstone of a key that nobody holds.
    GiveUp,
}

/// What an operator has asked for.
#[derive(Debug, Clone)]
struct Terms {
    request: u64,
    force: Force,
    lost: Option<Region>,
    accepts_iam_loss: bool,
    is_failback: bool,
}

#[derive(Debug, Clone)]
struct Promotion {
    purpose: Purpose,
    request: Option<u64>,
    force: Force,
    /// The voters that were asked in vain for other keys of the command.
    unanswered: Vec<Region>,
    /// The value is in the own register.
    ballot: Ballot<PromiseAnswer, ()>,
    /// Its record takes effect without a majority (rule 9).
    unsafely: bool,
    /// The former primary is recorded for a failback (rule 21).
    is_takeover: bool,
    identities: IdentityCatchUp,
}

impl Promotions {
    pub(crate) fn is_idle(&self) -> bool {
        self.running.is_empty() && self.waiting.is_empty()
    }

    /// True also before its turn has come.
    pub(crate) fn is_running(&self, key: &KeyId) -> bool {
        self.running.contains_key(key) || self.waiting.contains_key(key)
    }

    pub(crate) fn has_room(&self) -> bool {
        self.running.len() < MOST_RUNNING
    }

    /// An operator's command.
    pub(crate) fn promote(
        &mut self,
        cx: &mut Context,
        scope: PromoteScope,
        force: Force,
        options: PromoteOptions,
        request: u64,
    ) {
        let is_failback = options.failback.is_some();
        let (keys, lost) = match (scope, options.failback) {
            (PromoteScope::Key(key), _) => (vec![key], None),
            (PromoteScope::AllOf(lost), None) => (keys_of_primary(cx, &lost), Some(lost)),
            (PromoteScope::AllOf(holder), Some(mut keys)) => {
                // The order covers no other keys.
                keys.retain(|key| cx.committed(key).is_some_and(|it| it.primary == holder));
                (keys, None)
            }
        };
        let terms = Terms {
            request,
            force,
            lost,
            accepts_iam_loss: options.accepts_iam_loss || force == Force::Unsafe,
            is_failback,
        };
        cx.open_request(request, &keys);
        for key in keys {
            let is_lost = |record: Arc<ControlRecord>| stranded::may_give_up(cx, &record);
            if force == Force::Unsafe && cx.committed(&key).is_some_and(is_lost) {
                // A tombstone always needs a majority.
                let safe = Terms {
                    force: Force::Safe,
                    ..terms.clone()
                };
                let result = match self.has_room() {
                    true => self.begin(cx, key, Purpose::GiveUp, Some(&safe)),
                    false => Some(KeyResult::InProgress),
                };
                if let Some(result) = result {
                    cx.report_key(Some(request), key, result);
                }
                continue;
            }
            let is_behind = is_identity_key(cx, &key)
                && !options.identities_ahead.is_empty()
                && !terms.accepts_iam_loss;
            let behind = || KeyResult::IdentitiesBehind {
                ahead: options.identities_ahead.clone(),
                silent: cx.others_without(|it| !cx.is_data(it) || cx.is_heard(it)),
            };
            let result = refused(cx, &key)
                // A primary whose key is unsettled promotes itself again, which ends that.
                .or_else(|| is_settled_primary(cx, &key).then_some(KeyResult::AlreadyPrimary))
                .or_else(|| is_behind.then(behind))
                .or_else(|| self.begin_or_wait(cx, key, &terms));
            if let Some(result) = result {
                cx.report_key(Some(request), key, result);
            }
        }
    }

    fn begin_or_wait(&mut self, cx: &Context, key: KeyId, terms: &Terms) -> Option<KeyResult> {
        if self.waiting.contains_key(&key) {
            return Some(KeyResult::InProgress);
        }
        if self.has_room() || self.running.contains_key(&key) {
            return self.begin(cx, key, Purpose::Lead, Some(terms));
        }
        self.waiting.insert(key, terms.clone());
        None
    }

    /// Begins what had to wait, as others end.
    fn begin_waiting(&mut self, cx: &mut Context) {
        // In lots: a few keys at a time would each pay for messages and entries of their own.
        if self.running.len() > MOST_RUNNING / 2 {
            return;
        }
        while self.has_room()
            && let Some((key, terms)) = self.waiting.pop_first()
        {
            let request = terms.request;
            let unanswered = self.unanswered.get(&request).cloned().unwrap_or_default();
            // Somebody may have changed the key meanwhile.
            let result =
                refused(cx, &key).or_else(|| self.begin(cx, key, Purpose::Lead, Some(&terms)));
            match (result, self.running.get_mut(&key)) {
                (Some(result), _) => cx.report_key(Some(request), key, result),
                (None, Some(promotion)) => promotion.unanswered = unanswered,
                (None, None) => {}
            }
        }
        if self.waiting.is_empty() {
            self.unanswered.clear();
        }
    }

    /// Begins without an operator, for keys of which this Region is or should be the primary, and
    /// at most once in `reclaim_ms` for each.
    pub(crate) fn promote_own(&mut self, cx: &Context, keys: impl IntoIterator<Item = KeyId>) {
        self.next_own.retain(|_, at| *at > cx.now);
        for key in keys {
            if self.may_begin(&key) && refused(cx, &key).is_none() {
                self.begin_own(cx, key, Purpose::Lead);
            }
        }
    }

    /// True when this Region may begin by itself now.
    pub(crate) fn may_begin(&self, key: &KeyId) -> bool {
        self.has_room() && !self.is_running(key) && !self.next_own.contains_key(key)
    }

    pub(crate) fn begin_own(&mut self, cx: &Context, key: KeyId, purpose: Purpose) {
        let again = cx.now.plus_millis(cx.config.reclaim_ms);
        self.next_own.insert(key, again);
        self.begin(cx, key, purpose, None);
    }

    /// Answers at once only when the operator must wait for another command.
    fn begin(
        &mut self,
        cx: &Context,
        key: KeyId,
        purpose: Purpose,
        terms: Option<&Terms>,
    ) -> Option<KeyResult> {
        let request = terms.map(|terms| terms.request);
        // Only an operator may go on without a majority (rule 9).
        let force = terms.map_or(Force::Safe, |terms| terms.force);
        if let Some(running) = self.running.get_mut(&key) {
            if running.request.is_some() || running.purpose != purpose {
                return Some(KeyResult::InProgress);
            }
            // The Region's own attempt becomes the operator's.
            running.request = request;
            running.force = force;
            terms.inspect(|terms| running.identities.set_terms(terms));
            running.ballot.deadline = cx.now.plus_millis(cx.config.majority_ms);
            return None;
        }
        let epoch = self.next_epoch(cx, &key);
        let mut identities = IdentityCatchUp::default();
        terms.inspect(|terms| identities.set_terms(terms));
        let promotion = Promotion {
            purpose,
            request,
            force,
            unanswered: Vec::new(),
            ballot: Ballot::new(cx, epoch),
            unsafely: false,
            is_takeover: purpose == Purpose::Lead && terms.is_some_and(|it| !it.is_failback),
            identities,
        };
        self.running.insert(key, promotion);
        None
    }

    /// Above everything that this Region has promised, accepted or been refused with (C2).
    fn next_epoch(&self, cx: &Context, key: &KeyId) -> Epoch {
        let register = cx.register(key);
        let promised = register.and_then(|register| register.promised.as_ref());
        let accepted = register.and_then(|register| register.accepted.as_ref());
        let accepted = accepted.map(|record| &record.version.epoch);
        let known = [promised, accepted, self.highest.get(key)];
        ballot::next_number(cx, known.into_iter().flatten())
    }

    /// Another epoch of a key has been seen: the next own one is above it.
    pub(crate) fn note_epoch(&mut self, key: KeyId, epoch: &Epoch) {
        let highest = self.highest.entry(key).or_insert_with(|| epoch.clone());
        if *highest < *epoch {
            *highest = epoch.clone();
        }
    }

    pub(crate) fn run(&mut self, cx: &mut Context, rounds: &Rounds) {
        self.conclude(cx, rounds);
        self.begin_waiting(cx);
        if cx.may_propose() {
            self.promise_to_self(cx);
        }
        self.collect_promises(cx);
    }

    /// Reports promotions that the state, a higher epoch or the clock has decided, and wakes the
    /// resting ones.
    fn conclude(&mut self, cx: &mut Context, rounds: &Rounds) {
        let keys: Vec<KeyId> = self.running.keys().copied().collect();
        for key in keys {
            let result = self
                .running
                .get(&key)
                .and_then(|p| p.result(cx, rounds, &key));
            if let Some(result) = result {
                self.finish(cx, &key, result);
                continue;
            }
            let epoch = self.next_epoch(cx, &key);
            if let Some(promotion) = self.running.get_mut(&key) {
                promotion.ballot.wake(cx.now, epoch);
            }
        }
    }

    fn finish(&mut self, cx: &mut Context, key: &KeyId, result: KeyResult) {
        let Some(Promotion { request, .. }) = self.running.remove(key) else {
            return;
        };
        if matches!(result, KeyResult::NoMajority { .. }) {
            // Whoever does not answer for one key does not for the next: the operator need not hear
            // that of each in turn.
            let same = |_: &KeyId, waiting: &mut Terms| Some(waiting.request) == request;
            for (key, _) in self.waiting.extract_if(.., same) {
                cx.report_key(request, key, result.clone());
            }
        }
        cx.report_key(request, *key, result);
    }

    /// The operator goes on without a majority, and the rest of the command need not wait for it
    /// again.
    fn note_unanswered(&mut self, request: Option<u64>, voters: Vec<Region>) {
        if let Some(request) = request.filter(|_| !self.waiting.is_empty()) {
            self.unanswered.insert(request, voters);
        }
    }

    /// A higher epoch was met: tries one above it later, or leaves the key to the other candidate.
    fn rest(&mut self, cx: &mut Context, key: &KeyId) {
        let Some(promotion) = self.running.get_mut(key) else {
            return;
        };
        if promotion.force == Force::Unsafe {
            // It must not fail for lack of a majority because the time ran out while it rested.
            promotion.ballot.deadline = cx.now.plus_millis(cx.config.majority_ms);
        }
        if promotion.ballot.rest(cx) == Overtaken::GivesWay {
            let highest = self.highest.get(key);
            let by = highest.unwrap_or(&promotion.ballot.number).clone();
            self.finish(cx, key, KeyResult::Superseded { by });
        }
    }

    /// The directory has changed: every voter is asked anew, in the same epoch (failure case 24).
    pub(crate) fn ask_anew(&mut self) {
        for promotion in self.running.values_mut() {
            // A record that is proposed already is asked about anew by its round (rounds.rs).
            if promotion.ballot.promises().is_some() {
                promotion.ballot.phase = Phase::Begin;
            }
        }
    }

    /// The own promise comes first, and is in the own log before anybody else is asked.
    fn promise_to_self(&mut self, cx: &mut Context) {
        let mut epochs = Vec::new();
        for (key, Promotion { ballot, .. }) in &mut self.running {
            if matches!(ballot.phase, Phase::Begin) {
                ballot.phase = Phase::OwnPromise;
                epochs.push((*key, ballot.number.clone()));
            }
        }
        for epochs in batches(epochs) {
            let asked = epochs.clone();
            let command = Command::PromiseEpochs { epochs };
            cx.propose(command, Pending::OwnPromise { asked });
        }
    }

    pub(crate) fn own_promise_concluded(
        &mut self,
        cx: &mut Context,
        asked: Vec<(KeyId, Epoch)>,
        outcome: Option<Outcome>,
    ) {
        if let Some(Outcome::Promised(answers)) = outcome {
            for answer in answers {
                self.own_promise(cx, answer);
            }
            return;
        }
        for (key, epoch) in asked {
            // Asked again in the same epoch, which is safe: nothing was proposed in it.
            if let Some(promotion) = self.running_in(&key, &epoch) {
                promotion.ballot.phase = Phase::Begin;
            }
        }
    }

    fn own_promise(&mut self, cx: &mut Context, answer: PromiseAnswer) {
        let key = answer.key;
        let Some(promotion) = self.running_in(&key, &answer.epoch) else {
            return;
        };
        if answer.promised {
            return promotion.ballot.ask_others(cx, answer);
        }
        if let Some(highest) = &answer.highest {
            self.note_epoch(key, highest);
        }
        self.rest(cx, &key);
    }

    /// What is said about another epoch than the present one counts nothing.
    fn running_in(&mut self, key: &KeyId, epoch: &Epoch) -> Option<&mut Promotion> {
        let promotion = self.running.get_mut(key);
        promotion.filter(|promotion| promotion.ballot.number == *epoch)
    }
}

impl Promotion {
    /// What has become of it, once that is decided.
    fn result(&self, cx: &Context, rounds: &Rounds, key: &KeyId) -> Option<KeyResult> {
        let Some(record) = cx.committed(key) else {
            return self.result_of_phase(cx, rounds, key);
        };
        if record.is_destroyed() {
            return Some(KeyResult::Destroyed);
        }
        let epoch = &record.version.epoch;
        if *epoch == self.ballot.number {
            let version = record.version.clone();
            return Some(match self.unsafely {
                true => KeyResult::PromotedUnsafely { version },
                false => KeyResult::Promoted { version },
            });
        }
        // Somebody has committed in a higher epoch, and this one wins nothing any more (C6).
        if *epoch > self.ballot.number || self.has_lost_its_reason(cx, &record) {
            let by = epoch.clone();
            return Some(KeyResult::Superseded { by });
        }
        self.result_of_phase(cx, rounds, key)
    }

    fn result_of_phase(&self, cx: &Context, rounds: &Rounds, key: &KeyId) -> Option<KeyResult> {
        let late = cx.now >= self.ballot.deadline;
        match &self.ballot.phase {
            // Judged by what the voters have answered (collect.rs).
            Phase::Promises(_) => None,
            Phase::Proposing(()) => late.then(|| rounds.unconfirmed(cx, key)),
            // Only the operator stops waiting: the record is in the register, its round goes on.
            Phase::Accepting(()) => match rounds.fenced_by(key).cloned() {
                Some(by) => Some(KeyResult::Superseded { by }),
                None => late.then(|| rounds.unconfirmed(cx, key)),
            },
            _ => late.then(|| KeyResult::NoMajority {
                missing: cx.others(),
            }),
        }
    }

    /// The Region began by itself, to take back what was its own or was handed to it, and an
    /// operator has given the key to another one meanwhile. What was promised here and elsewhere is
    /// for the new primary to take back.
    fn has_lost_its_reason(&self, cx: &Context, record: &ControlRecord) -> bool {
        match self.purpose {
            Purpose::Lead => {
                self.request.is_none() && record.primary != cx.region && !is_successor(cx, record)
            }
            Purpose::GiveUp => !is_unheld(cx, &record.key) && !stranded::may_give_up(cx, record),
        }
    }
}

/// The stop conditions of rule 7 that this Region can judge alone.
fn refused(cx: &Context, key: &KeyId) -> Option<KeyResult> {
    let Some(record) = cx.committed(key) else {
        return Some(KeyResult::NotFound);
    };
    if !cx.state.has_vote() || cx.state.is_excluded() {
        return Some(KeyResult::NotVoter);
    }
    let own = cx.state.key(key);
    if record.primary == cx.region && !record.is_destroyed() {
        // Taking the own key back after a candidate did not finish, in whatever state it is. One
        // that only another history of this Region had is given up instead (unheld.rs).
        return own.is_none().then_some(KeyResult::NotActiveMember);
    }
    let Some(own) = own.filter(|_| may_be_active(cx, &record)) else {
        return Some(match record.is_destroyed() {
            true => KeyResult::Destroyed,
            false => KeyResult::NotActiveMember,
        });
    };
    match own.lifecycle {
        // Nobody can cancel it any more, and without a primary it could not end (rule 11).
        Lifecycle::PendingDeletion { .. } if due_deletion(cx, key).is_some() => None,
        Lifecycle::PendingDeletion { .. } | Lifecycle::PendingReplicaDeletion { .. } => {
            Some(KeyResult::PendingDeletion)
        }
        Lifecycle::Enabled | Lifecycle::Disabled => None,
    }
}

/// True when this Region is an active member, or has accepted a later record that makes it one. The
/// primary may have been lost before it committed that: it was proposed once this Region had
/// everything, and the promises of a majority say whether it counts.
fn may_be_active(cx: &Context, committed: &ControlRecord) -> bool {
    let accepted = cx
        .register(&committed.key)
        .and_then(|register| register.accepted.as_deref())
        .filter(|accepted| accepted.version > committed.version);
    let mut records = accepted.into_iter().chain([committed]);
    records.any(|record| record.is_active_member(&cx.region))
}

/// The keys here whose primary is `lost`, or may be: it can have taken over a key from this Region
/// without this Region having learned of it.
fn keys_of_primary(cx: &Context, lost: &Region) -> Vec<KeyId> {
    let committed = cx
        .state
        .registers()
        .filter_map(|(_, register)| register.committed.as_ref());
    let theirs = committed
        .filter(|c| c.primary == *lost || is_handed_to(cx, c, lost))
        .filter(|c| !c.is_destroyed() && c.is_member(&cx.region));
    theirs.map(|record| record.key).collect()
}

/// Returns `false` during a handover, because the successor may already have taken over.
fn is_settled_primary(cx: &Context, key: &KeyId) -> bool {
    let settled = cx.register(key).is_some_and(|r| !r.is_unsettled());
    let record = cx.committed_as_primary(key);
    settled && record.is_some_and(|it| !matches!(it.phase, kms_state::Phase::Updating { .. }))
}
