//! Committed control records form one sequence: one record per version and one primary per epoch
//! (C2), no material that was ever active is dropped (C3), a record that has effect was accepted by
//! a majority of voters (rule 1), and a Region's own record never goes back to a lower version
//! (C6).
//!
//! The protocol is docs/adr/0005-region-protocol.md.

use super::{Newest, Violation, broken, deletions, is_majority};
use crate::address::RegionNumber;
use crate::deployment::region_name;
use kms_raft::Applied;
use kms_state::{ControlRecord, State, invariants};
use kms_types::{KeyId, RecordVersion};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

#[derive(Default)]
pub(crate) struct Records {
    committed: BTreeMap<(KeyId, RecordVersion), Arc<ControlRecord>>,
    /// What each Region goes by.
    held: BTreeMap<(RegionNumber, KeyId), Arc<ControlRecord>>,
    /// The last states of incarnations of Regions that have ended.
    ended: Vec<(RegionNumber, Arc<Applied>)>,
}

impl Records {
    /// Another incarnation of the Region begins; what the last one had accepted by then counts.
    pub(crate) fn end(&mut self, region: RegionNumber, last: Arc<Applied>) {
        self.held.retain(|(of, _), _| *of != region);
        self.ended.push((region, last));
    }

    /// Looks at every record of a Region that is new.
    pub(crate) fn see(&mut self, region: RegionNumber, newest: &Newest) -> Result<(), Violation> {
        let Some(applied) = newest.of(region) else {
            return Ok(());
        };
        for (key, register) in applied.state.registers() {
            let Some(record) = &register.committed else {
                continue;
            };
            let before = self.held.insert((region, *key), record.clone());
            if let Some(before) = before {
                // A record that has not changed is shared between states.
                if Arc::ptr_eq(&before, record) || before.version == record.version {
                    continue;
                }
                if before.version > record.version {
                    let name = region_name(region);
                    let before = &before.version;
                    let now = &record.version;
                    return broken(
                        "C6",
                        format!("{name} went back from {before} to {now} of {key}"),
                    );
                }
            }
            if !self.is_new(region, record)? {
                continue;
            }
            let last = self.below(record);
            if record.is_destroyed() {
                deletions::destroyed(record, last, applied.state.directory())?;
            }
            self.keeps_materials(record)?;
            self.accepted_by_majority(record, newest, &applied.state)?;
        }
        Ok(())
    }

    /// True when nobody went by this version before; whoever did has the same record.
    fn is_new(
        &mut self,
        region: RegionNumber,
        record: &Arc<ControlRecord>,
    ) -> Result<bool, Violation> {
        let key = record.key;
        let version = &record.version;
        match self.committed.get(&(key, version.clone())) {
            Some(known) if known == record => return Ok(false),
            Some(_) => {
                let name = region_name(region);
                return broken(
                    "C3",
                    format!("{name} has another record {version} of {key}"),
                );
            }
            None => {}
        }
        if !invariants::primary_owns_epoch(record) {
            let primary = &record.primary;
            return broken(
                "C2",
                format!("{primary} is primary of {key} in the epoch of {version}"),
            );
        }
        self.committed
            .insert((key, version.clone()), record.clone());
        Ok(true)
    }

    /// The newest committed record of lower version.
    fn below(&self, record: &ControlRecord) -> Option<&ControlRecord> {
        let mut lower = self.committed.range(..(record.key, record.version.clone()));
        let ((key, _), last) = lower.next_back()?;
        (*key == record.key).then_some(last)
    }

    /// The oldest committed record of higher version.
    fn above(&self, record: &ControlRecord) -> Option<&ControlRecord> {
        let next = (record.key, record.version.next());
        let ((key, _), first) = self.committed.range(next..).next()?;
        (*key == record.key).then_some(first)
    }

    /// Nothing is lost between a record and its neighbours, and therefore nothing between any two.
    fn keeps_materials(&self, record: &ControlRecord) -> Result<(), Violation> {
        let pairs = [
            self.below(record).map(|below| (below, record)),
            self.above(record).map(|above| (record, above)),
        ];
        for (lower, higher) in pairs.into_iter().flatten() {
            if !higher.is_destroyed() && !invariants::keeps_materials(lower, higher) {
                let key = record.key;
                let lower = &lower.version;
                let higher = &higher.version;
                return broken(
                    "C3",
                    format!("record {higher} of {key} drops a material of {lower}"),
                );
            }
        }
        Ok(())
    }

    /// Rule 1, by what the newest state of each voter has accepted when the first Region goes by
    /// the record.
    fn accepted_by_majority(
        &self,
        record: &ControlRecord,
        newest: &Newest,
        own: &State,
    ) -> Result<(), Violation> {
        // A new key's first record concerns nobody else; its id is fresh, so nobody else can have
        // another.
        let is_first = record.version.epoch.counter <= 1 && record.version.n == 1;
        if record.unsafe_promotions > 0 || is_first {
            return Ok(());
        }
        let ended = self
            .ended
            .iter()
            .map(|(region, applied)| (*region, applied));
        let accepted = newest.voters().chain(ended).filter(|(_, applied)| {
            let register = applied.state.register(&record.key);
            register
                .and_then(|r| r.accepted.as_ref())
                .is_some_and(|a| a.version >= record.version)
        });
        let accepted: BTreeSet<RegionNumber> = accepted.map(|(region, _)| region).collect();
        let voters = own
            .directory()
            .map_or(0, |directory| directory.voters.len());
        let count = accepted.len();
        match is_majority(own.directory(), &accepted) {
            true => Ok(()),
            false => broken(
                "rule 1",
                format!(
                    "record {} of {} has effect, and {count} of {voters} accepted it",
                    record.version, record.key
                ),
            ),
        }
    }
}
