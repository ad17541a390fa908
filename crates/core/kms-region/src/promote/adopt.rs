//! Rule 7: adopting the highest accepted record, and writing it into the own register. Every
//! committed record was accepted by a majority, so one of the promises names it or a later one
//! (C5).

use kms_state::{Command, ControlRecord, Outcome, RecordError, Refusal};
use kms_types::KeyId;

use super::{Promotions, Purpose, identities::IdentityReadiness};
use crate::{
    Alarm, Force, KeyResult, ballot::Phase, context::Context, learn::Learning, message::batches,
    pending::Pending, stranded, unheld::newest_record,
};

impl Promotions {
    /// The record to propose: the highest one with this Region as the primary, or as the tombstone
    /// of a key that nobody holds.
    pub(super) fn adopt(
        &mut self,
        cx: &mut Context,
        key: &KeyId,
        how: Force,
    ) -> Option<ControlRecord> {
        // The promises stay, and the next pass comes back here.
        if !cx.may_propose() {
            return None;
        }
        let promotion = self.running.get_mut(key)?;
        match promotion.identity_readiness(cx, key) {
            IdentityReadiness::Ready(regions) if regions.is_empty() => {}
            IdentityReadiness::Ready(regions) => cx.alarm(Alarm::IdentitiesUnchecked { regions }),
            IdentityReadiness::Waiting => return None,
            IdentityReadiness::Refused(result) => {
                self.finish(cx, key, result);
                return None;
            }
        }
        let promises = promotion.ballot.promises()?;
        let Some(highest) = cx.state.rules().record_to_adopt(&promises.given) else {
            // Nobody who has promised has accepted anything: there is no such key.
            self.finish(cx, key, KeyResult::NotFound);
            return None;
        };
        let is_forced = (promotion.purpose, promotion.force) == (Purpose::Lead, Force::Unsafe);
        let earlier = stranded::before_removal(cx, &highest, &promises.given);
        let (highest, how) = match earlier.filter(|_| is_forced) {
            Some(earlier) => (earlier, Force::Unsafe),
            None => (highest, how),
        };
        promotion.unsafely = how == Force::Unsafe;
        let directory = cx.state.directory()?;
        let epoch = promotion.ballot.number.clone();
        let record = match (promotion.purpose, how) {
            (Purpose::GiveUp, _) => highest.give_up(epoch, directory, cx.state.rules()),
            (Purpose::Lead, Force::Safe) => highest.promote(epoch),
            (Purpose::Lead, Force::Unsafe) => highest.promote_unsafely(epoch),
        };
        let result = match record {
            Ok(record) => return Some(record),
            Err(RecordError::Destroyed(_)) => KeyResult::Destroyed,
            Err(RecordError::NotActiveMember { .. }) => KeyResult::NotActiveMember,
            Err(other) => KeyResult::Refused(other.to_string()),
        };
        self.finish(cx, key, result);
        None
    }

    /// Records that share an entry share every message and signature of a message after it, too.
    pub(super) fn propose(&mut self, cx: &mut Context, records: Vec<ControlRecord>) {
        for record in &records {
            self.note_proposed(cx, record);
        }
        let (takeovers, records): (Vec<_>, Vec<_>) = records.into_iter().partition(|record| {
            let promotion = self.running.get(&record.key);
            promotion.is_some_and(|it| it.is_takeover)
        });
        for records in batches(takeovers) {
            let command = Command::ProposeTakeovers {
                records: records.clone(),
            };
            cx.propose(command, Pending::Promotions { records });
        }
        for records in batches(records) {
            let command = match records.as_slice() {
                [record] => Command::ProposePromotion {
                    record: Box::new(record.clone()),
                },
                _ => Command::ProposePromotions {
                    records: records.clone(),
                },
            };
            cx.propose(command, Pending::Promotions { records });
        }
    }

    fn note_proposed(&mut self, cx: &mut Context, record: &ControlRecord) {
        let Some(promotion) = self.running.get_mut(&record.key) else {
            return;
        };
        promotion.ballot.phase = Phase::Proposing(());
        // From now on it waits for acceptances, as long again as it waited for promises.
        promotion.ballot.deadline = cx.now.plus_millis(cx.config.majority_ms);
        let lost = newest_record(cx, &record.key).filter(|_| record.is_given_up());
        if let Some(lost) = lost {
            cx.alarm(Alarm::KeyLost {
                key: record.key,
                primary: lost.primary.clone(),
            });
        }
        if promotion.unsafely {
            cx.alarm(Alarm::UnsafePromotion {
                key: record.key,
                epoch: record.version.epoch.clone(),
            });
        }
    }

    /// What became of adopted records in the own log.
    pub(crate) fn records_concluded(
        &mut self,
        cx: &mut Context,
        learning: &mut Learning,
        records: &[ControlRecord],
        outcome: Option<Outcome>,
    ) {
        for (place, record) in records.iter().enumerate() {
            let of_record = match &outcome {
                Some(Outcome::PromotionsProposed(each)) => each.get(place).cloned(),
                Some(Outcome::RecordProposed { .. }) => Some(Ok(())),
                Some(Outcome::Refused(refusal)) => Some(Err(refusal.clone())),
                _ => None,
            };
            self.record_concluded(cx, learning, record, of_record);
        }
    }

    fn record_concluded(
        &mut self,
        cx: &mut Context,
        learning: &mut Learning,
        record: &ControlRecord,
        outcome: Option<Result<(), Refusal>>,
    ) {
        let key = record.key;
        let Some(promotion) = self.running_in(&key, &record.version.epoch) else {
            return;
        };
        // An earlier copy of the same proposal may have got there first: what is in the register
        // counts.
        let accepted = cx.register(&key).and_then(|r| r.accepted.as_deref());
        let written = accepted.filter(|accepted| accepted.version == record.version);
        if outcome == Some(Ok(())) || written.is_some() {
            promotion.ballot.phase = Phase::Accepting(());
            if promotion.unsafely {
                // Rule 9: no majority will confirm it; it takes effect here and now.
                learning.learn(cx, [written.unwrap_or(record).clone()]);
            }
            return;
        }
        match outcome {
            Some(Err(Refusal::WrongState { .. })) => {
                self.finish(cx, &key, KeyResult::PendingDeletion);
            }
            Some(Err(Refusal::Record(reason))) => {
                self.finish(cx, &key, KeyResult::Refused(reason));
            }
            Some(_) => self.rest(cx, &key),
            // Lost: the own promise is asked for again, in the same epoch.
            None => promotion.ballot.phase = Phase::Begin,
        }
    }
}
