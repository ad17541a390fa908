//! One record per version, proposed or committed (C2), and every promotion carries on the newest
//! record that may have been agreed on: nothing that was committed below it is missing in it (C3,
//! C5).
//!
//! Voters keep their promises (rule 3), candidates have those of a majority (rule 7), and members
//! hold what counts on them (C1).
//!
//! A promotion changes the primary and the phase and nothing else, so that the record it carries on
//! is known by its content.

use super::{Newest, Violation, broken, is_majority, reading};
use crate::address::RegionNumber;
use crate::deployment::{region_name, region_number};
use kms_state::{ControlRecord, Register};
use kms_types::{KeyId, RecordVersion};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

#[derive(Default)]
pub(crate) struct Chain {
    /// Every record that any Region has ever accepted or committed.
    records: BTreeMap<(KeyId, RecordVersion), Arc<ControlRecord>>,
    committed: BTreeSet<(KeyId, RecordVersion)>,
    /// What was looked at last.
    seen: BTreeMap<(RegionNumber, KeyId), Seen>,
    /// Up to which entry each Region last read what others had agreed on.
    reads: BTreeMap<RegionNumber, u64>,
}

/// It ends with the answers of enough voters. Those of the others may be on their way into the log.
const LATE_ANSWERS: u64 = 50;

struct Seen {
    register: Arc<Register>,
    reading: (u64, bool),
}

impl Chain {
    /// Another incarnation of the Region begins.
    pub(crate) fn forget(&mut self, region: RegionNumber) {
        self.seen.retain(|(of, _), _| *of != region);
        self.reads.remove(&region);
    }

    pub(crate) fn see(&mut self, region: RegionNumber, newest: &Newest) -> Result<(), Violation> {
        let Some(applied) = newest.of(region) else {
            return Ok(());
        };
        let state = &applied.state;
        let reading = reading(state);
        if reading.1 {
            self.reads.insert(region, applied.index);
        }
        let last_read = self.reads.get(&region);
        let reads_late = last_read.is_some_and(|read| applied.index <= read + LATE_ANSWERS);
        for (key, register) in state.registers() {
            let place = (region, *key);
            let before = self.seen.get(&place);
            // A register that has not changed is shared between states.
            if before.is_some_and(|before| {
                before.reading == reading && Arc::ptr_eq(&before.register, register)
            }) {
                continue;
            }
            // What is learned, or read elsewhere after a change of the directory, is not this
            // voter's own agreement.
            let has_read =
                reads_late || before.map_or((0, false), |before| before.reading) != reading;
            if !has_read && version(&register.accepted) != version(&register.committed) {
                keeps_promise(
                    region,
                    key,
                    before.map(|before| &*before.register),
                    register,
                )?;
            }
            let seen = Seen {
                register: register.clone(),
                reading,
            };
            self.seen.insert(place, seen);
            for record in register.accepted.iter().chain(&register.committed) {
                self.is_one(region, record, newest)?;
            }
            if let Some(record) = &register.committed
                && self.committed.insert((*key, record.version.clone()))
            {
                self.is_carried_on(record)?;
                self.is_held(record, newest)?;
            }
        }
        Ok(())
    }

    fn is_one(
        &mut self,
        region: RegionNumber,
        record: &Arc<ControlRecord>,
        newest: &Newest,
    ) -> Result<(), Violation> {
        let place = (record.key, record.version.clone());
        // When it is first seen: later there may be other voters.
        let candidate = region_number(&record.version.epoch.region);
        // A hostile candidate asks nobody. Voters cannot see that, and let it change nothing.
        let is_bound = candidate.is_none() || candidate != newest.hostile;
        if !self.records.contains_key(&place) && is_promotion(record) && is_bound {
            promised_by_majority(region, record, newest)?;
        }
        let place = self.records.entry(place);
        match *place.or_insert_with(|| record.clone()) == *record {
            true => Ok(()),
            false => {
                let name = region_name(region);
                broken(
                    "C2",
                    format!(
                        "{name} has another record {} of {}",
                        record.version, record.key
                    ),
                )
            }
        }
    }

    /// The record is in every committed promotion above it, and if it is a promotion, every
    /// committed one below is in it.
    fn is_carried_on(&self, record: &ControlRecord) -> Result<(), Violation> {
        let of_key = |(key, _): &&(KeyId, RecordVersion)| *key == record.key;
        let committed = self
            .committed
            .iter()
            .filter(of_key)
            .filter_map(|place| self.records.get(place));
        let committed: Vec<&Arc<ControlRecord>> =
            committed.filter(|other| !other.is_destroyed()).collect();
        for promotion in committed.iter().filter(|other| is_promotion(other)) {
            let base = self.base(promotion);
            let below = committed
                .iter()
                .filter(|other| other.version < promotion.version);
            // What was committed above its base is missing in the promotion.
            let lost = below
                .max_by(|a, b| a.version.cmp(&b.version))
                .filter(|newest| {
                    !is_same(newest, promotion) && base.is_none_or(|base| base < &newest.version)
                });
            if let Some(lost) = lost {
                let key = record.key;
                let version = &promotion.version;
                return broken(
                    "C5",
                    format!("{version} of {key} does not carry on {}", lost.version),
                );
            }
        }
        Ok(())
    }

    /// Every active member holds the material that the newest record makes current (C1).
    fn is_held(&self, record: &ControlRecord, newest: &Newest) -> Result<(), Violation> {
        // Of the newest record only: members of an older one may have left since.
        let above = (record.key, record.version.next());
        let overtaken = self
            .committed
            .range(above..)
            .next()
            .is_some_and(|(key, _)| *key == record.key);
        let Some(current) = record
            .current
            .filter(|_| !overtaken && !record.is_destroyed())
        else {
            return Ok(());
        };
        for member in record.active_members().filter_map(region_number) {
            if newest.lacks(member, &record.key, &current) {
                let name = region_name(member);
                let version = &record.version;
                return broken(
                    "C1",
                    format!("{version} of {} counts on {current} in {name}", record.key),
                );
            }
        }
        Ok(())
    }

    /// The newest record below a promotion that it can have carried on.
    fn base(&self, promotion: &ControlRecord) -> Option<&RecordVersion> {
        let below = self
            .records
            .range(..(promotion.key, promotion.version.clone()));
        let of_key = below
            .rev()
            .take_while(|((key, _), _)| *key == promotion.key);
        of_key
            .filter(|(_, other)| is_same(other, promotion))
            .map(|((_, version), _)| version)
            .next()
    }
}

fn version(record: &Option<Arc<ControlRecord>>) -> Option<&RecordVersion> {
    Some(&record.as_ref()?.version)
}

/// Rule 3: what a voter accepts is not below what it has promised.
fn keeps_promise(
    region: RegionNumber,
    key: &KeyId,
    before: Option<&Register>,
    now: &Register,
) -> Result<(), Violation> {
    let Some(accepted) = version(&now.accepted) else {
        return Ok(());
    };
    // What was accepted before the promise was given may stay.
    let is_known = before.and_then(|before| version(&before.accepted)) == Some(accepted);
    let promised = before.and_then(|before| before.promised.as_ref());
    match is_known || Some(&accepted.epoch) >= promised {
        true => Ok(()),
        false => broken(
            "rule 3",
            format!(
                "{} accepts {accepted} of {key} below its promise",
                region_name(region)
            ),
        ),
    }
}

/// Rule 7: whoever proposes a promotion has promises of a majority, each in its voter's log.
fn promised_by_majority(
    region: RegionNumber,
    record: &ControlRecord,
    newest: &Newest,
) -> Result<(), Violation> {
    let directory = newest
        .of(region)
        .and_then(|applied| applied.state.directory());
    let voters = directory.map_or(0, |directory| directory.voters.len());
    let promised = newest.voters().filter(|(_, applied)| {
        let register = applied.state.register(&record.key);
        register
            .and_then(|r| r.promised.as_ref())
            .is_some_and(|epoch| *epoch >= record.version.epoch)
    });
    let promised: BTreeSet<RegionNumber> = promised.map(|(region, _)| region).collect();
    let count = promised.len();
    match is_majority(directory, &promised) {
        true => Ok(()),
        false => broken(
            "rule 7",
            format!(
                "{} of {} is proposed with {count} promises of {voters}",
                record.version, record.key
            ),
        ),
    }
}

fn is_promotion(record: &ControlRecord) -> bool {
    // Of a promotion without a majority none of this is promised (rule 9).
    record.version.n == 1 && record.version.epoch.counter > 1 && record.unsafe_promotions == 0
}

fn is_same(one: &ControlRecord, other: &ControlRecord) -> bool {
    (&one.members, &one.materials, one.current, &one.removed)
        == (
            &other.members,
            &other.materials,
            other.current,
            &other.removed,
        )
        && one.rotation == other.rotation
}
