//! Invariant B8 for IAM changes. It goes by which users and access keys each Region has, and by
//! what clients were told, never by the positions, digests or proofs of the protocol.

use super::IdentityCoverage;
use crate::address::RegionNumber;
use crate::deployment::region_name;
use crate::invariants::{Violation, broken};
use kms_state::{IdentityRecord, State};
use kms_types::Epoch;
use std::collections::{BTreeMap, BTreeSet};

/// What one Region has, with every change and access key by its number.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Records {
    changes: BTreeSet<u64>,
    access_keys: BTreeSet<u64>,
    /// The epoch in which the Region accepts changes, if it does.
    home_epoch: Option<Epoch>,
}

#[derive(Default)]
pub(super) struct Checker {
    pub(super) coverage: BTreeMap<IdentityCoverage, u64>,
    /// Every change that was sent, with the access key that it deletes.
    sent: BTreeMap<u64, Option<u64>>,
    /// The access keys that a change has deleted in some Region.
    deleted: BTreeSet<u64>,
    /// The changes that were acknowledged as safe, with the epoch of their home.
    safe: BTreeMap<u64, Epoch>,
    /// The newest records of each Region, with their log index.
    regions: BTreeMap<RegionNumber, (u64, Records)>,
    homes: BTreeMap<Epoch, Home>,
    /// A Region that has isolated the home, and the first change that it must not take.
    isolating: Option<(RegionNumber, u64)>,
}

struct Home {
    region: RegionNumber,
    first_changes: BTreeSet<u64>,
    last_changes: BTreeSet<u64>,
}

impl Records {
    pub(super) fn of(state: &State) -> Self {
        let mut records = Self::default();
        for stored in state.identity().all() {
            match &stored.record {
                IdentityRecord::User(it) => records.changes.extend(it.name.parse::<u64>()),
                IdentityRecord::AccessKey(it) => records.access_keys.extend(it.id.parse::<u64>()),
                _ => {}
            }
        }
        let home = state.identity_home().filter(|_| state.is_identity_home());
        records.home_epoch = home.map(|(_, epoch)| epoch.clone());
        records
    }
}

impl Checker {
    pub(super) fn count(&mut self, situation: IdentityCoverage, times: usize) {
        *self.coverage.entry(situation).or_default() += times as u64;
    }

    /// Returns the number of a new change.
    pub(super) fn note_change(&mut self, revoked: Option<u64>) -> u64 {
        let number = self.sent.len() as u64;
        self.sent.insert(number, revoked);
        number
    }

    /// The promise also binds a home that was promoted before the client got its response.
    pub(super) fn note_safe(&mut self, change: u64, epoch: Epoch) -> Result<(), Violation> {
        for (later, home) in self.homes.iter().filter(|(other, _)| **other > epoch) {
            if !home.first_changes.contains(&change) {
                return lost_safe_change(change, home.region, later);
            }
        }
        self.safe.insert(change, epoch);
        Ok(())
    }

    /// From now on, `region` must take no change that is yet to be sent.
    pub(super) fn forbid_new_changes(&mut self, region: Option<RegionNumber>) {
        self.isolating = region.map(|region| (region, self.sent.len() as u64));
    }

    /// A node that restarts replays states that were seen before.
    pub(super) fn is_newer(&self, region: RegionNumber, index: u64) -> bool {
        self.regions
            .get(&region)
            .is_none_or(|(seen, _)| index > *seen)
    }

    pub(super) fn observe(
        &mut self,
        region: RegionNumber,
        index: u64,
        records: Records,
    ) -> Result<(), Violation> {
        if self.records_of(region) != Some(&records) {
            let revoked = records.changes.iter().filter_map(|it| *self.sent.get(it)?);
            self.deleted.extend(revoked);
            self.check_records(region, &records)?;
            if let Some(epoch) = &records.home_epoch {
                self.check_home(region, epoch, &records.changes)?;
            }
        }
        self.regions.insert(region, (index, records));
        Ok(())
    }

    fn check_records(&self, region: RegionNumber, records: &Records) -> Result<(), Violation> {
        let name = region_name(region);
        let mut expected = records.changes.clone();
        for change in &records.changes {
            let Some(revoked) = self.sent.get(change) else {
                return broken("K1", format!("{name} has taken a forged copy"));
            };
            revoked.map(|key| expected.remove(&key));
        }
        // A later home repeats a deletion without the rest of its change (rule 22).
        let was_deleted = |key: &u64| self.deleted.contains(key);
        let mut wrong = records.access_keys.symmetric_difference(&expected);
        if let Some(key) = wrong.find(|key| !(expected.contains(key) && was_deleted(key))) {
            let text = format!("access key {key} in {name} contradicts the changes that it has");
            return broken("B8", text);
        }
        if let Some((_, first)) = self.isolating.filter(|(wary, _)| *wary == region)
            && let Some(change) = records.changes.range(first..).next()
        {
            return broken(
                "K1",
                format!("{name} has change {change} of an isolated home"),
            );
        }
        Ok(())
    }

    fn check_home(
        &mut self,
        region: RegionNumber,
        epoch: &Epoch,
        changes: &BTreeSet<u64>,
    ) -> Result<(), Violation> {
        let earlier = self.safe.iter().filter(|(_, of)| *of < epoch);
        let earlier: BTreeSet<u64> = earlier.map(|(change, _)| *change).collect();
        if let Some(change) = earlier.difference(changes).next() {
            return lost_safe_change(*change, region, epoch);
        }
        if let Some(home) = self.homes.get_mut(epoch) {
            if let Some(change) = home.last_changes.difference(changes).next() {
                let name = region_name(region);
                return broken("B8", format!("the home {name} has undone change {change}"));
            }
            home.last_changes.clone_from(changes);
            return Ok(());
        }
        self.count(IdentityCoverage::SafeChangeKept, earlier.len());
        let home = Home {
            region,
            first_changes: changes.clone(),
            last_changes: changes.clone(),
        };
        self.homes.insert(epoch.clone(), home);
        Ok(())
    }

    /// Checks a new home that had the changes `own`, when responding Regions had `required`.
    pub(super) fn check_promotion(
        &mut self,
        region: RegionNumber,
        own: &BTreeSet<u64>,
        required: &BTreeSet<u64>,
    ) -> Result<(), Violation> {
        if let Some(change) = required.difference(&self.changes_of(region)).next() {
            let name = region_name(region);
            let text = format!("the new home {name} lacks change {change} of a responding Region");
            return broken("B8", text);
        }
        let fetched = || required.difference(own);
        let safe = fetched().filter(|it| self.safe.contains_key(it)).count();
        self.count(IdentityCoverage::SafeChangeFetched, safe);
        self.count(IdentityCoverage::RespondersChangeFetched, fetched().count());
        Ok(())
    }

    /// Returns the Region that became the home last.
    pub(super) fn home(&self) -> Result<RegionNumber, Violation> {
        let newest = self.homes.values().next_back();
        newest.map_or_else(|| broken("H2", "there is no home"), |it| Ok(it.region))
    }

    pub(super) fn homes(&self) -> usize {
        self.homes.len()
    }

    pub(super) fn safe_changes(&self) -> usize {
        self.safe.len()
    }

    /// Returns the changes that every home has had since they were made. A home that began without
    /// one has forked the history, and a later promotion can keep only one of the branches.
    pub(super) fn changes_never_left_behind(&self) -> BTreeSet<u64> {
        let mut changes = self.changes_of_newest_home();
        changes.retain(|change| {
            let has_it = self
                .homes
                .values()
                .map(|home| home.last_changes.contains(change));
            has_it.skip_while(|has_it| !has_it).all(|has_it| has_it)
        });
        changes
    }

    fn changes_of_newest_home(&self) -> BTreeSet<u64> {
        let newest = self.homes.values().next_back();
        newest.map(|it| it.last_changes.clone()).unwrap_or_default()
    }

    pub(super) fn changes_of(&self, region: RegionNumber) -> BTreeSet<u64> {
        let records = self.records_of(region);
        records.map(|it| it.changes.clone()).unwrap_or_default()
    }

    pub(super) fn access_keys_of(&self, region: RegionNumber) -> Vec<u64> {
        let records = self.records_of(region).into_iter();
        records.flat_map(|it| &it.access_keys).copied().collect()
    }

    pub(super) fn all_agree(&self) -> bool {
        let changes = self.changes_of_newest_home();
        self.regions.values().all(|(_, it)| it.changes == changes)
    }

    fn records_of(&self, region: RegionNumber) -> Option<&Records> {
        self.regions.get(&region).map(|(_, records)| records)
    }
}

fn lost_safe_change(change: u64, region: RegionNumber, epoch: &Epoch) -> Result<(), Violation> {
    let name = region_name(region);
    let text = format!("{name}, the home in epoch {epoch}, lacks the safe change {change}");
    broken("B8", text)
}
