//! What a former identity home keeps of its lost changes, and whose the present home repeats
//! (rule 22).
//!
//! Each row names a Region's signing key, so that a rekey or a recovery voids it: the changes may
//! be a thief's.

use kms_crypto::VerifyingKey;
use kms_types::{Epoch, Region, limits};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

use super::{State, table::Table};
use crate::{
    ControlRecord, Identity, IdentityRecord, Level, Refusal,
    iam::{IdentityPart, LostChange, SinceFork},
};

/// For each retained change that this Region made as the home, the digests of what it replaced.
pub(super) type ReplacedValues =
    Table<b'g', u64, (VerifyingKey, BTreeMap<IdentityPart, Option<[u8; 32]>>)>;

/// This Region's own lost changes that no home has considered yet, in the order of their repeat.
pub(super) type LostRevocations = Table<b'h', u64, (VerifyingKey, LostChange)>;

/// The Regions that have been the home. No other Region can have anything revoked.
pub(super) type FormerHomes = Table<b'j', Region, FormerHome>;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct FormerHome {
    /// Its last epoch as the home.
    epoch: Epoch,
    /// Its signing key, until its lost changes have been considered.
    key: Option<VerifyingKey>,
}

impl State {
    /// Returns this Region's own lost changes that follow the part `after`, and are still lost.
    pub fn lost_changes_after<'a>(
        &'a self,
        after: Option<&'a IdentityPart>,
    ) -> impl Iterator<Item = &'a LostChange> {
        let rows = self.tables.lost_revocations.values();
        let own = rows.filter(|(key, _)| Some(*key) == self.own_verifying_key());
        own.map(|(_, change)| change).filter(move |change| {
            Some(change.part.repeat_order()) > after.map(IdentityPart::repeat_order)
                && self.is_part_lost(&change.part)
        })
    }

    /// Returns the Regions whose lost changes this one, as the home, has yet to consider.
    pub fn former_homes(&self) -> impl Iterator<Item = &Region> {
        let rows = self.tables.former_homes.iter();
        let peers = rows.filter(|(region, home)| {
            home.key.is_some()
                && self.voter_key(region) == home.key
                && !self.is_isolated_from(region)
                && self.evicted_from_identity().all(|it| it.0 != *region)
        });
        let has_own = !self.tables.lost_revocations.is_empty();
        let own = self.region().filter(|_| has_own);
        own.into_iter().chain(peers.map(|(region, _)| region))
    }

    pub(crate) fn repeat_revocations(
        &mut self,
        from: &Region,
        changes: &[LostChange],
    ) -> Result<(), Refusal> {
        let home = self.identity_home();
        let Some((_, epoch)) = home.filter(|_| self.is_identity_home()) else {
            return Err(Refusal::NotIdentityHome(home.map(|(home, _)| home.clone())));
        };
        if self.former_homes().all(|region| region != from) {
            return Err(Refusal::IdentityGap);
        }
        self.repeat_in(&epoch.clone(), from, changes)
    }

    /// Returns the changes that this former home would offer to a home with the records `newer`.
    pub fn changes_lost_to(&self, newer: &Identity) -> Vec<LostChange> {
        let mut returned = self.clone();
        returned.recover_identity(newer);
        returned.lost_changes_after(None).cloned().collect()
    }

    /// Repeats revocations offline, as the next changes of the home that wrote these records. A
    /// running Region's state may already have the renewal of `from`.
    pub fn recover_revocations(
        &mut self,
        from: &Region,
        changes: &[LostChange],
    ) -> Result<(), Refusal> {
        let epoch = self.identity().position().epoch.clone();
        self.repeat_in(&epoch.ok_or(Refusal::IdentityGap)?, from, changes)
    }

    fn repeat_in(
        &mut self,
        epoch: &Epoch,
        from: &Region,
        changes: &[LostChange],
    ) -> Result<(), Refusal> {
        let before = self.identity().clone();
        let noted = self.tables.changed_parts.clone();
        // The sender names the fork, and must not reach what was created after its epoch.
        let latest_fork = match self.tables.former_homes.get(from) {
            Some(home) => before.end_of_epoch(&home.epoch).unwrap_or_default(),
            None => u64::MAX,
        };
        let mut since_by_fork = BTreeMap::new();
        for lost in changes {
            let fork = lost.fork.min(latest_fork);
            let since = since_by_fork.entry(fork).or_insert_with(|| SinceFork {
                fork,
                parts: noted.range(fork..).flat_map(|(_, parts)| parts).collect(),
                is_complete: noted.contains_key(&fork),
                records: &before,
            });
            if let Some(change) = lost.repeat(self.identity(), since, self.calendar_time()) {
                self.change_identity(&change, epoch)?;
            }
        }
        Ok(())
    }

    pub(crate) fn finish_revocations(&mut self, from: &Region) {
        if self.region() == Some(from) {
            self.tables.lost_revocations = LostRevocations::default();
        }
        if let Some(FormerHome { epoch, .. }) = self.tables.former_homes.get(from).cloned() {
            // The row stays, so that an old record of that epoch cannot open it again.
            let finished = FormerHome { epoch, key: None };
            self.tables.former_homes.put(from.clone(), finished);
        }
    }

    /// Called for the older of two committed records, or the loser of two unsafe promotions.
    pub(crate) fn note_change_of_home(&mut self, loser: &ControlRecord, winner: &ControlRecord) {
        if loser.primary != winner.primary && self.identity_key_id() == Some(loser.key) {
            self.note_former_home(loser.primary.clone(), loser.version.epoch.clone());
        }
    }

    /// Epoch markers name the homes that came and went while this Region was away.
    pub(super) fn note_marked_homes<'a>(
        &mut self,
        before: &Identity,
        records: impl IntoIterator<Item = &'a IdentityRecord>,
    ) {
        for record in records {
            if let Some(epoch) = record.marked_epoch()
                && before.stored(&record.key()).is_none()
            {
                self.note_former_home(epoch.region.clone(), epoch);
            }
        }
    }

    /// Called after each of this Region's own changes, once its parts are noted.
    pub(super) fn note_replaced_values(&mut self, before: &Identity) {
        let sequence = self.identity().position().sequence;
        if self.level() >= Level::REPEATED_REVOCATIONS
            && let Some(key) = self.own_verifying_key()
        {
            let parts = self
                .tables
                .changed_parts
                .get(&sequence)
                .into_iter()
                .flatten();
            let replaced = parts
                .map(|part| (part.clone(), part.digest_in(before)))
                .collect();
            let table = &mut self.tables.replaced_values;
            table.put(sequence, (key, replaced));
            let expired = sequence.saturating_sub(limits::IDENTITY_TAIL as u64);
            while let Some(oldest) = table.keys().next().copied().filter(|it| *it <= expired) {
                table.remove(&oldest);
            }
        }
    }

    /// Called once a whole copy has replaced the records of `earlier`.
    pub(super) fn keep_lost_revocations(&mut self, earlier: &Self) {
        let own = earlier.identity();
        let (Some(key), Some(fork)) = (self.own_verifying_key(), own.fork_from(self.identity()))
        else {
            return;
        };
        let mut lost = BTreeMap::new();
        // Newest first, so that the value at the fork stays.
        for (sequence, (signer, replaced)) in earlier.tables.replaced_values.range(fork..).rev() {
            self.tables.replaced_values.remove(sequence);
            for (part, replaced) in replaced.iter().filter(|_| *signer == key) {
                let change = LostChange {
                    part: part.clone(),
                    fork,
                    replaced: *replaced,
                    value: part.value_in(own),
                };
                lost.insert(part, change);
            }
        }
        for change in earlier.lost_changes_after(None) {
            lost.entry(&change.part).or_insert_with(|| LostChange {
                fork: change.fork.min(fork),
                ..change.clone()
            });
        }
        let mut lost = Vec::from_iter(lost.into_values().filter(|it| self.is_part_lost(&it.part)));
        lost.sort_by(|one, other| one.part.repeat_order().cmp(&other.part.repeat_order()));
        self.tables.lost_revocations = LostRevocations::default();
        for (number, change) in (0..).zip(lost) {
            self.tables.lost_revocations.put(number, (key, change));
        }
    }

    fn note_former_home(&mut self, region: Region, epoch: Epoch) {
        let known = self.tables.former_homes.get(&region);
        if self.level() >= Level::REPEATED_REVOCATIONS
            && self.region() != Some(&region)
            && known.is_none_or(|known| known.epoch < epoch)
        {
            let key = self.voter_key(&region);
            let home = FormerHome { epoch, key };
            self.tables.former_homes.put(region, home);
        }
    }

    fn voter_key(&self, region: &Region) -> Option<VerifyingKey> {
        Some(self.directory()?.voters.get(region)?.verifying_key)
    }
}
