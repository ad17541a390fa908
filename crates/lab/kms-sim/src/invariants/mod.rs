//! What must hold after each step: the lines of docs/spec/invariants.md that can be seen from
//! outside the nodes.
//!
//! The judge sees what every process has applied, as a client of the disk could, and what clients
//! were answered. What can be seen in a single state or record is asked by the predicates of
//! `kms_state::invariants`, which kms-model asks as well.

mod acknowledged;
mod chain;
mod deletions;
mod directories;
mod logs;
mod materials;
mod records;
mod region_time;
mod tombstones;

use crate::address::{Address, RegionNumber};
use crate::deployment::{Deployment, region_name};
use crate::region_condition::KnownIncarnations;
use crate::workload::Fact;
use acknowledged::Acknowledged;
use chain::Chain;
use deletions::Deletions;
use directories::Directories;
use kms_raft::Applied;
use kms_state::{Directory, State, invariants};
use kms_types::{KeyId, MaterialId, Region};
use logs::Logs;
use records::Records;
use region_time::RegionTimes;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;
use tombstones::Tombstones;

/// A rule that was broken.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Violation {
    /// Which, by its id in docs/spec/invariants.md.
    pub rule: &'static str,
    /// How.
    pub text: String,
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.rule, self.text)
    }
}

pub(crate) fn broken<T>(rule: &'static str, text: impl Into<String>) -> Result<T, Violation> {
    Err(Violation {
        rule,
        text: text.into(),
    })
}

/// The newest state of every Region that was ever seen. What a Region has applied it cannot lose
/// (A1), so this is what it knows, also while none of its nodes runs.
#[derive(Default)]
pub(crate) struct Newest {
    living: BTreeMap<RegionNumber, Arc<Applied>>,
    /// Of Regions that went back and were not found out yet: what they promise and accept until
    /// then counts for those who ask, as long as these remember no more of them (A5).
    set_back: BTreeMap<RegionNumber, Arc<Applied>>,
    /// Regions that go on from a backup (docs/adr/0035-backups.md).
    from_backup: BTreeSet<RegionNumber>,
    /// Those that lack what came after it: they count as members that hold everything, and ask the
    /// others for it.
    behind: BTreeSet<RegionNumber>,
    /// The Region whose keys a thief has: it keeps no rule that is its own to keep.
    hostile: Option<RegionNumber>,
}

impl Newest {
    /// True when the others count on a Region for a material that it does not hold. One that goes
    /// on from a backup may lack it for a while, or for ever if nobody else had it.
    fn lacks(&self, region: RegionNumber, key: &KeyId, material: &MaterialId) -> bool {
        let holds =
            |applied: &Arc<Applied>| invariants::holds_material(&applied.state, key, material);
        let is_lost =
            self.from_backup.contains(&region) && !self.each().any(|(_, applied)| holds(applied));
        !self.behind.contains(&region)
            && !is_lost
            && self.of(region).is_some_and(|applied| !holds(applied))
    }

    pub(crate) fn of(&self, region: RegionNumber) -> Option<&Arc<Applied>> {
        self.living.get(&region)
    }

    pub(crate) fn each(&self) -> impl Iterator<Item = (RegionNumber, &Arc<Applied>)> {
        self.living
            .iter()
            .map(|(region, applied)| (*region, applied))
    }

    /// Everybody who may have taken part in an agreement.
    pub(crate) fn voters(&self) -> impl Iterator<Item = (RegionNumber, &Arc<Applied>)> {
        self.each().chain(
            self.set_back
                .iter()
                .map(|(region, applied)| (*region, applied)),
        )
    }
}

/// The generation that a Region goes by, and whether it still reads what the voters before had
/// agreed on. What it knows when this changes may be what it has read, and not its own agreement.
pub(crate) fn reading(state: &State) -> (u64, bool) {
    (
        state
            .directory()
            .map_or(0, |directory| directory.generation),
        state.is_survey_open(),
    )
}

/// True when the Region has the current material of every key that it is an active member of. It
/// leaves keys that came to it after the backup.
fn has_current_materials(state: &State) -> bool {
    let registers = state.registers();
    let committed = registers.filter_map(|(_, register)| register.committed.as_ref());
    let mut active = committed.filter(|record| {
        let is_member = |region| record.is_active_member(region);
        !record.is_destroyed() && state.region().is_some_and(is_member)
    });
    active.all(|record| {
        let holds = |material| invariants::holds_material(state, &record.key, &material);
        record.current.is_none_or(holds)
    })
}

/// True for a majority of the voters, or of those of the generation before: what was agreed on by
/// them just before the directory changed may take effect just after, and everybody reads it (rule
/// 12).
pub(crate) fn is_majority(directory: Option<&Directory>, regions: &BTreeSet<RegionNumber>) -> bool {
    let Some(directory) = directory else {
        return false;
    };
    let names: Vec<Region> = regions
        .iter()
        .filter_map(|number| region_name(*number).parse().ok())
        .collect();
    let before = names
        .iter()
        .filter(|name| directory.before.contains(*name))
        .count();
    directory.is_majority(&names) || before * 2 > directory.before.len()
}

/// Remembers, and judges.
#[derive(Default)]
pub(crate) struct Judge {
    seen: BTreeMap<Address, (u64, u64)>,
    pub(crate) newest: Newest,
    logs: Logs,
    records: Records,
    tombstones: Tombstones,
    deletions: Deletions,
    chain: Chain,
    directories: Directories,
    times: RegionTimes,
    pub(crate) acknowledged: Acknowledged,
    /// Which incarnation of each Region is looked at.
    incarnations: KnownIncarnations,
}

impl Judge {
    pub(crate) fn new(hostile: Option<RegionNumber>) -> Self {
        let newest = Newest {
            hostile,
            ..Newest::default()
        };
        Self {
            newest,
            ..Self::default()
        }
    }

    /// Looks at every process that has applied something since the last step; returns those
    /// Regions.
    pub(crate) fn look(&mut self, deployment: &Deployment) -> Result<Vec<RegionNumber>, Violation> {
        let mut changed = Vec::new();
        self.times.tick(deployment);
        for region in self
            .incarnations
            .begun(&deployment.conditions, deployment.regions())
        {
            self.forget(region);
            if deployment.conditions.is_from_backup(region) {
                self.newest.from_backup.insert(region);
                self.newest.behind.insert(region);
            }
        }
        for (address, host) in &deployment.hosts {
            let Some(applied) = host.applied() else {
                continue;
            };
            // Not judged: it is broken on purpose. Its promises count all the same
            // (`Newest::set_back`).
            if !deployment.conditions.is_living(address.region) {
                let known = self
                    .newest
                    .set_back
                    .entry(address.region)
                    .or_insert_with(|| applied.clone());
                if applied.index > known.index {
                    *known = applied;
                }
                continue;
            }
            let now = (host.life(), applied.index);
            let before = self.seen.insert(*address, now);
            if before == Some(now) {
                continue;
            }
            self.logs.see(*address, host.life(), &applied)?;
            self.times.see(*address, &applied)?;
            if let Some(peer) = applied.state.rolled_back() {
                return broken(
                    "A5",
                    format!("{address} is taken by {peer} for a Region that went back"),
                );
            }
            let known = self
                .newest
                .of(address.region)
                .map_or(0, |newest| newest.index);
            if applied.index > known || known == 0 {
                let region = address.region;
                let before = self.newest.living.insert(region, applied.clone());
                changed.push(region);
                if self.newest.behind.contains(&region) {
                    // It uses no copy before it has read what the others have agreed on.
                    if !applied.state.has_vote() {
                        continue;
                    }
                    if has_current_materials(&applied.state) {
                        self.newest.behind.remove(&region);
                    }
                }
                let before = before.as_ref().map(|before| &before.state);
                let before = before.filter(|before| before.has_vote());
                self.tombstones.see(region, &applied.state)?;
                self.deletions.see(region, &applied.state)?;
                materials::see(region, &applied.state, before)?;
            }
        }
        // After all of them were looked at, because these rules compare Regions.
        for region in &changed {
            self.chain.see(*region, &self.newest)?;
            self.directories.see(*region, &self.newest)?;
            self.records.see(*region, &self.newest)?;
        }
        Ok(changed)
    }

    /// Another incarnation of the Region begins. What the last one has agreed to stays agreed.
    fn forget(&mut self, region: RegionNumber) {
        let last = [
            self.newest.living.remove(&region),
            self.newest.set_back.remove(&region),
        ];
        for last in last.into_iter().flatten() {
            self.records.end(region, last);
        }
        self.newest.from_backup.remove(&region);
        self.newest.behind.remove(&region);
        self.logs.forget(region);
        self.times.forget(region);
        self.tombstones.forget(region);
        self.deletions.forget(region);
        self.chain.forget(region);
        self.directories.forget(region);
        self.acknowledged.forget(region);
    }

    /// Now and then: equal positions mean equal states (A3).
    pub(crate) fn compare_hashes(&mut self, deployment: &Deployment) -> Result<(), Violation> {
        let living = |address: &Address| deployment.conditions.is_living(address.region);
        deployment
            .hosts
            .iter()
            .filter(|(address, _)| living(address))
            .try_for_each(|(address, host)| match host.applied() {
                Some(applied) => self.logs.compare(*address, &applied),
                None => Ok(()),
            })
    }

    /// Holds the deployment to what an answer promises.
    pub(crate) fn check_answer(&mut self, fact: Fact) -> Result<(), Violation> {
        match fact {
            Fact::Created { key, region } => self.acknowledged.created(key, region),
            Fact::Sealed {
                key,
                material,
                region,
            } => {
                materials::sealed(key, material, region, &self.newest)?;
            }
            Fact::Shared {
                key,
                region,
                change,
            } => {
                self.acknowledged
                    .shared(key, region, change, &self.newest)?;
            }
            Fact::Violated { rule, text } => return broken(rule, text),
        }
        Ok(())
    }

    /// At the end: nothing that was acknowledged is gone.
    pub(crate) fn finish(&self) -> Result<(), Violation> {
        self.acknowledged.finish(&self.newest)
    }
}
