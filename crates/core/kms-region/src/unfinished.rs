//! Rule 7: promotions that nobody finishes (docs/adr/0005). A candidate that stops midway leaves
//! promises behind: its own, and those of the voters that it asked. Each Region that holds one for
//! long reports it to the key's primary, which takes the key back. That is also how an unfinished
//! UpdatePrimaryRegion ends whose successor died after it had collected promises; one that died
//! before is in update_primary.rs. Where the primary is lost too, only an operator
//! knows who should follow it, and is alarmed.
//!
//! A record that this Region has accepted and whose end it never hears of is told in the same way:
//! its primary has forgotten it, or somebody else has asked with the primary's keys.

use kms_state::{AcceptAnswer, ControlRecord};
use kms_types::{Epoch, KeyId, RecordVersion, Region, Timestamp};
use std::collections::{BTreeMap, BTreeSet};

use crate::{
    Alarm, Message, context::Context, learn, message::batches, promote::Promotions, rounds::Rounds,
    voter::Voter,
};

/// Promises above the committed record; noticed anew by the next leader.
#[derive(Debug, Clone, Default)]
pub(crate) struct Unfinished {
    /// Those of this Region, for keys of other primaries.
    held: BTreeMap<KeyId, Held>,
    /// Records that this Region has accepted and that are not committed, by keys of other
    /// primaries, with the time at which to say so.
    accepted: BTreeMap<KeyId, (RecordVersion, Timestamp)>,
    /// The highest that other voters have reported, for keys of this primary.
    reported: BTreeMap<KeyId, Epoch>,
    /// Records that other voters have accepted and that this primary does not know, and since when
    /// that is so.
    forgotten: BTreeMap<KeyId, (RecordVersion, Timestamp)>,
    /// Since when this primary can change nothing about a key, because somebody was promised a
    /// higher epoch.
    fenced_since: BTreeMap<KeyId, Timestamp>,
    /// When the loss of each primary was last alarmed about.
    alarmed_at: BTreeMap<Region, Timestamp>,
}

#[derive(Debug, Clone)]
struct Held {
    epoch: Epoch,
    primary: Region,
    /// Since when this machine has seen this very promise.
    since: Timestamp,
    next_report: Timestamp,
}

/// Keys of one primary with promises that nobody finishes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UnfinishedPromotions {
    /// How many keys.
    pub keys: usize,
    /// One of them.
    pub example: KeyId,
    /// Since when, in the driver's time.
    pub since: Timestamp,
}

impl Unfinished {
    /// As a voter: reports the promises that this Region holds.
    pub(crate) fn report(&mut self, cx: &mut Context, promotions: &Promotions, voter: &mut Voter) {
        self.follow(cx, promotions);
        self.tell_primaries(cx);
        self.repeat_acceptances(cx, voter);
        self.alarm(cx);
    }

    fn follow(&mut self, cx: &Context, promotions: &Promotions) {
        // What is not found again below was finished.
        let mut before = std::mem::take(&mut self.held);
        for key in cx.state.unsettled() {
            // This Region is about to finish its own.
            if promotions.is_running(key) {
                continue;
            }
            let Some((epoch, primary)) = promised_to_another(cx, key) else {
                continue;
            };
            let same = before.remove(key);
            // Another epoch or another primary is another promotion, which gets its own time.
            let same = same.filter(|held| held.epoch == epoch && held.primary == primary);
            let held = same.unwrap_or_else(|| Held {
                epoch,
                primary,
                since: cx.now,
                next_report: cx.now.plus_millis(cx.config.reclaim_ms),
            });
            self.held.insert(*key, held);
        }
    }

    fn tell_primaries(&mut self, cx: &mut Context) {
        let mut batch: BTreeMap<Region, Vec<(KeyId, Epoch)>> = BTreeMap::new();
        for (key, held) in &mut self.held {
            if cx.state.rules().is_to_be_reported(held.next_report, cx.now) {
                held.next_report = cx.now.plus_millis(cx.config.resend_most_ms);
                let epochs = batch.entry(held.primary.clone()).or_default();
                epochs.push((*key, held.epoch.clone()));
            }
        }
        // A primary that has left the deployment takes nothing back; the alarm is for that.
        batch.retain(|primary, _| cx.peers.contains_key(primary));
        for (primary, epochs) in batch {
            for epochs in batches(epochs) {
                cx.send(&primary, Message::Unfinished { epochs });
            }
        }
    }

    /// Answers once more to who has asked to accept a record and has not said what became of it.
    fn repeat_acceptances(&mut self, cx: &mut Context, voter: &mut Voter) {
        let mut before = std::mem::take(&mut self.accepted);
        let mut due: BTreeMap<Region, Vec<ControlRecord>> = BTreeMap::new();
        for key in cx.state.unsettled() {
            let Some(record) = accepted_of_another(cx, key) else {
                continue;
            };
            let same = before.remove(key);
            let same = same.filter(|(version, _)| *version == record.version);
            let first = cx.now.plus_millis(cx.config.reclaim_ms);
            let (version, mut next) = same.unwrap_or_else(|| (record.version.clone(), first));
            // One that is silent asks again by itself when it is back, if it still knows.
            if cx.state.rules().is_to_be_reported(next, cx.now) && cx.is_heard(&record.primary) {
                next = cx.now.plus_millis(cx.config.resend_most_ms);
                let records = due.entry(record.primary.clone()).or_default();
                records.push(record.clone());
            }
            self.accepted.insert(*key, (version, next));
        }
        for (primary, records) in due {
            for records in batches(records) {
                voter.on_accept(cx, primary.clone(), records);
            }
        }
    }

    fn alarm(&mut self, cx: &mut Context) {
        let all = self.promotions();
        self.alarmed_at
            .retain(|primary, _| all.contains_key(primary));
        for (primary, unfinished) in all {
            let UnfinishedPromotions {
                keys,
                example,
                since,
            } = unfinished;
            // Counted from the promise on, so that the primary has time to take its keys back.
            let last = self.alarmed_at.entry(primary.clone()).or_insert(since);
            if cx.now.millis_since(*last) >= cx.config.alarm_ms {
                *last = cx.now;
                cx.alarm(Alarm::PromotionUnfinished {
                    primary,
                    keys,
                    example,
                    since,
                });
            }
        }
    }

    /// Promises that this Region holds and nobody has finished, by the primaries that should take
    /// the keys back.
    pub(crate) fn promotions(&self) -> BTreeMap<Region, UnfinishedPromotions> {
        let mut all: BTreeMap<Region, UnfinishedPromotions> = BTreeMap::new();
        for (key, held) in &self.held {
            let first = UnfinishedPromotions {
                keys: 0,
                example: *key,
                since: held.since,
            };
            let of_primary = all.entry(held.primary.clone()).or_insert(first);
            of_primary.keys += 1;
            of_primary.since = of_primary.since.min(held.since);
        }
        all
    }

    /// As the primary: a voter reports promises. Counts for keys whose primary this Region is:
    /// whoever reports to another one pulls the newer record soon.
    pub(crate) fn on_unfinished(
        &mut self,
        cx: &mut Context,
        promotions: &mut Promotions,
        from: &Region,
        epochs: Vec<(KeyId, Epoch)>,
    ) {
        // A voter that has missed the tombstone would report for ever.
        learn::send_tombstones(cx, from, epochs.iter().map(|(key, _)| *key));
        for (key, epoch) in epochs {
            if is_above_own(cx, &key, &epoch) {
                // The own next epoch has to be above it, or this voter would refuse that one, too.
                promotions.note_epoch(key, &epoch);
                self.reported.insert(key, epoch);
            }
        }
    }

    /// As the primary: a voter has accepted records, perhaps some that this Region did not propose:
    /// whoever had its keys did, or the Region itself before it lost its newest entries.
    pub(crate) fn on_accepted(&mut self, cx: &Context, answers: &[AcceptAnswer]) {
        let accepted = answers.iter().filter(|answer| answer.accepted);
        for AcceptAnswer { key, version, .. } in accepted {
            if is_forgotten(cx, key, version) {
                let known = self.forgotten.entry(*key);
                known.or_insert_with(|| (version.clone(), cx.now));
            }
        }
    }

    /// As the primary: the keys to take back, by promoting this Region to a still higher epoch.
    pub(crate) fn keys_to_take_back(&mut self, cx: &Context, rounds: &Rounds) -> Vec<KeyId> {
        let mut keys = self.fenced_for_long(cx, rounds);
        self.reported
            .retain(|key, epoch| is_above_own(cx, key, epoch));
        keys.extend(self.reported.keys());
        self.forgotten
            .retain(|key, (version, _)| is_forgotten(cx, key, version));
        // A new leader may still be reading its own log.
        let for_long = |since: Timestamp| cx.now.millis_since(since) >= cx.config.resend_most_ms;
        let forgotten = self.forgotten.iter();
        let forgotten = forgotten.filter(|(_, (_, since))| for_long(*since));
        keys.extend(forgotten.map(|(key, _)| *key));
        keys
    }

    /// A candidate was promised a higher epoch and did not finish: neither it nor the primary can
    /// change anything. Any of the two may try again; the primary does so by itself.
    fn fenced_for_long(&mut self, cx: &Context, rounds: &Rounds) -> Vec<KeyId> {
        let is_fenced =
            |key: &&KeyId| cx.committed_as_primary(key).is_some() && !rounds.may_win(key);
        let fenced: BTreeSet<KeyId> = cx.state.unsettled().filter(is_fenced).copied().collect();
        self.fenced_since.retain(|key, _| fenced.contains(key));
        for key in fenced {
            self.fenced_since.entry(key).or_insert(cx.now);
        }
        // Alone, it has fenced its keys itself, in a recovery. Among others it must wait even then,
        // because it cannot see an operator's promotion that has only collected promises.
        let patience_ms = if cx.peers.is_empty() {
            0
        } else {
            cx.config.reclaim_ms
        };
        let since = self.fenced_since.iter();
        since
            .filter(|(_, since)| cx.now.millis_since(**since) >= patience_ms)
            .map(|(key, _)| *key)
            .collect()
    }
}

/// The epoch above the committed one that this Region has promised, and the primary that can change
/// nothing because of it.
fn promised_to_another(cx: &Context, key: &KeyId) -> Option<(Epoch, Region)> {
    let register = cx.register(key)?;
    let promised = register.promised.as_ref()?;
    let committed = register.committed.as_ref()?;
    let above = *promised > committed.version.epoch && committed.primary != cx.region;
    above.then(|| (promised.clone(), committed.primary.clone()))
}

/// The record of another primary that this Region has accepted in the epoch of the committed one,
/// and that is not committed as far as it knows. Records of higher epochs are promises, too.
fn accepted_of_another<'a>(cx: &'a Context, key: &KeyId) -> Option<&'a ControlRecord> {
    let register = cx.register(key).filter(|r| r.has_outstanding())?;
    let accepted = register.accepted.as_deref()?;
    let committed = register.committed.as_ref()?;
    let same = accepted.version.epoch == committed.version.epoch;
    (same && committed.primary != cx.region).then_some(accepted)
}

/// True for a record of this primary's present epoch that it has neither accepted nor committed. It
/// accepts each before it asks others (rule 2), so no late or repeated answer names such a one.
fn is_forgotten(cx: &Context, key: &KeyId, version: &RecordVersion) -> bool {
    let Some(committed) = cx.committed_as_primary(key) else {
        return false;
    };
    let register = cx.register(key);
    let accepted = register.and_then(|register| register.accepted.as_ref());
    let newest = accepted.map_or(&committed.version, |accepted| {
        (&accepted.version).max(&committed.version)
    });
    !committed.is_destroyed() && version.epoch == committed.version.epoch && version > newest
}

/// True when the epoch keeps this Region from changing a key of which it is the primary. A late or
/// repeated report says nothing of that kind (C7).
fn is_above_own(cx: &Context, key: &KeyId, epoch: &Epoch) -> bool {
    cx.committed_as_primary(key)
        .is_some_and(|record| !record.is_destroyed() && record.version.epoch < *epoch)
}
