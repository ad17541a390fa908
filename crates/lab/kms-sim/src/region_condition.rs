//! Whether a Region's nodes are to be believed: the Region may be lost for ever, or set back to an
//! earlier state, and its name comes back with another incarnation (invariant A5).

use crate::address::RegionNumber;
use std::collections::{BTreeMap, BTreeSet};

/// What a Region is at present.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum RegionCondition {
    /// Its nodes carry on its log.
    #[default]
    Living,
    /// Its nodes run with an earlier state. What they say is not to be believed.
    SetBack,
    /// Its nodes are gone, or are not to be started again with what they have.
    Lost,
}

/// What an incarnation of a Region begins with.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Beginning {
    Empty,
    FromBackup,
}

/// Which incarnation of each Region somebody knows.
#[derive(Debug, Default)]
pub(crate) struct KnownIncarnations(BTreeMap<RegionNumber, u32>);

impl KnownIncarnations {
    /// The Regions that have come back as another incarnation since this was asked last.
    pub(crate) fn begun(
        &mut self,
        conditions: &RegionConditions,
        regions: usize,
    ) -> Vec<RegionNumber> {
        let begun = |region: &RegionNumber| {
            let incarnation = conditions.incarnation(*region);
            let known = self.0.insert(*region, incarnation);
            known.is_some_and(|known| known != incarnation)
        };
        (0..regions).filter(begun).collect()
    }
}

/// What every Region is at present, and which incarnation.
#[derive(Debug, Default)]
pub(crate) struct RegionConditions {
    now: BTreeMap<RegionNumber, RegionCondition>,
    incarnations: BTreeMap<RegionNumber, u32>,
    /// Regions whose present incarnation began with what an earlier one had.
    from_backup: BTreeSet<RegionNumber>,
}

impl RegionConditions {
    pub(crate) fn of(&self, region: RegionNumber) -> RegionCondition {
        self.now.get(&region).copied().unwrap_or_default()
    }

    pub(crate) fn is_living(&self, region: RegionNumber) -> bool {
        self.of(region) == RegionCondition::Living
    }

    pub(crate) fn set(&mut self, region: RegionNumber, condition: RegionCondition) {
        self.now.insert(region, condition);
    }

    /// The Region's name comes back with another incarnation.
    pub(crate) fn begin_again(&mut self, region: RegionNumber, beginning: Beginning) {
        self.set(region, RegionCondition::Living);
        *self.incarnations.entry(region).or_default() += 1;
        match beginning {
            Beginning::Empty => self.from_backup.remove(&region),
            Beginning::FromBackup => self.from_backup.insert(region),
        };
    }

    /// True when the Region's present incarnation began with what an earlier one had.
    pub(crate) fn is_from_backup(&self, region: RegionNumber) -> bool {
        self.from_backup.contains(&region)
    }

    /// Which incarnation of the Region this is, counted from 0.
    pub(crate) fn incarnation(&self, region: RegionNumber) -> u32 {
        self.incarnations.get(&region).copied().unwrap_or_default()
    }
}
