//! Rule 2, one record at a time: a primary proposes the next one after a settled record, if
//! anything asks for it.

use kms_state::{Command, ControlRecord, Outcome};
use kms_types::{KeyId, Timestamp};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::{
    acks::Acks,
    context::Context,
    delete,
    displaced::Displaced,
    evict::{self, Evictions, Removals},
    next::Next,
    pending::Pending,
    promote::Promotions,
    replicate, rotate,
    rounds::Rounds,
    watch::{Turn, Watched},
};

/// What this Region knows of the keys whose primary it is. Nothing of it is stored: a new leader or
/// primary is sent it anew (rule 7).
#[derive(Debug, Clone, Default)]
pub(crate) struct Primary {
    pub(crate) acks: Acks,
    pub(crate) displaced: Displaced,
    pub(crate) removals: Removals,
    /// Keys with a proposal in the own log.
    proposing: BTreeSet<KeyId>,
    /// Keys whose last proposal was refused, until when they rest.
    resting: BTreeMap<KeyId, Timestamp>,
}

impl Primary {
    /// The keys that this pass looks at: those `wanted`, and those of which members have said
    /// something. One that a member is to leave waits for its lot.
    pub(crate) fn turn<'a>(
        &mut self,
        wanted: impl Iterator<Item = &'a KeyId>,
        rounds: &Rounds,
        evictions: &Evictions,
    ) -> Turn {
        let under_way = self.proposing.iter().chain(rounds.keys());
        let mut keys = self.removals.next_lot(under_way);
        keys.extend(evictions.running());
        let others = wanted.copied().chain(self.displaced.keys().copied());
        keys.extend(others.filter(|key| !self.removals.is_wanted(key)));
        keys
    }

    pub(crate) fn run(
        &mut self,
        cx: &mut Context,
        watched: &mut Watched,
        promotions: &Promotions,
        keys: Turn,
    ) {
        if !cx.state.has_vote() {
            return;
        }
        if !cx.may_propose() {
            return keys.into_iter().for_each(|key| watched.defer(key));
        }
        self.resting.retain(|_, until| *until > cx.now);
        for key in keys {
            // A promotion decides about the key's next record, also when it is this Region's own.
            if promotions.is_running(&key) {
                continue;
            }
            if self.resting.contains_key(&key) {
                watched.defer(key);
            } else if let Some(record) = self.settled(cx, &key) {
                self.advance(cx, watched, &record);
            }
        }
    }

    /// The committed record of a key for which this Region may propose the next one now.
    fn settled(&self, cx: &Context, key: &KeyId) -> Option<Arc<ControlRecord>> {
        let register = cx.register(key)?;
        // One record at a time (rule 2), and none after a promise to a candidate (C6).
        if self.proposing.contains(key) || register.is_unsettled() {
            return None;
        }
        cx.committed_as_primary(key)
            .filter(|record| !record.is_destroyed())
    }

    fn advance(&mut self, cx: &mut Context, watched: &mut Watched, record: &ControlRecord) {
        match self.next_record(cx, watched, record) {
            Some(Ok(next)) => {
                self.proposing.insert(record.key);
                let command = Command::ProposeRecord {
                    record: Box::new(next),
                    base: record.version.clone(),
                    material: None,
                };
                cx.propose(command, Pending::Record { key: record.key });
            }
            // The phase forbids it for now, for example while the primary is being changed.
            Some(Err(_)) => {}
            None => rotate::alarm_if_held_up(cx, &self.acks, watched, record),
        }
    }

    /// The first of these that has something to change. The others follow when its record is
    /// committed.
    fn next_record(&mut self, cx: &mut Context, watched: &Watched, record: &ControlRecord) -> Next {
        let leaving = self.removals.next(cx, record);
        // No other record is accepted while a Region that left the deployment is a member (rule
        // 12): such a one goes before everything else.
        let has_left = leaving.as_ref().is_some_and(|region| cx.has_left(region));
        if !has_left && let Some(next) = self.displaced.next_record(cx, record) {
            return Some(next);
        }
        if let Some(region) = leaving {
            return Some(evict::next_record(cx, record, &region));
        }
        delete::next_record(cx, record)
            .or_else(|| replicate::next_record(cx, &self.acks, watched, record))
            .or_else(|| rotate::next_record(cx, &self.acks, watched, record))
    }

    pub(crate) fn record_concluded(&mut self, cx: &Context, key: KeyId, outcome: Option<&Outcome>) {
        self.proposing.remove(&key);
        if matches!(outcome, Some(Outcome::Refused(_))) {
            // Without a rest every pass would propose it again, to the same state.
            let until = cx.now.plus_millis(cx.config.resend_ms);
            self.resting.insert(key, until);
        }
    }
}
