//! What clients asked and what was answered: one history per Region and key, to be judged for
//! linearizability at the end.

use crate::address::RegionNumber;
use crate::key_model::OutsideChanges;
use kms_state::State;
use kms_types::{GrantId, KeyId, KeyState};
use std::collections::{BTreeMap, BTreeSet};

/// What was asked of one key in one Region.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Asked {
    Use,
    /// By the grantee, who may only while the grant exists.
    UseGrant,
    Describe,
    Disable,
    Enable,
    Describing(u32),
    Schedule,
    Cancel,
    Grant,
    Revoke(GrantId),
}

/// What was answered.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Answered {
    Done,
    Description(KeyState, u32),
    Granted(GrantId),
    Disabled,
    PendingDeletion,
    NotPendingDeletion,
    NotFound,
    Denied,
    NoSuchGrant,
    /// The answer was lost, or says that nothing is known.
    Nothing,
}

impl Asked {
    /// True when it leaves no trace, so that without an answer there is nothing to judge.
    pub(crate) fn only_looks(&self) -> bool {
        matches!(self, Self::Use | Self::UseGrant | Self::Describe)
    }
}

/// One call.
#[derive(Debug, Clone)]
pub(crate) struct Call {
    pub(crate) asked: Asked,
    pub(crate) answered: Answered,
    /// Steps of the simulation.
    pub(crate) began: u64,
    /// Never when nothing was answered: the call may have its effect at any later time.
    pub(crate) ended: Option<u64>,
}

/// A key in a Region.
pub(crate) type Place = (RegionNumber, KeyId);

/// All calls, by Region and key.
#[derive(Debug, Default)]
pub(crate) struct CallHistory {
    calls: BTreeMap<Place, Vec<Call>>,
    /// What happened to copies of keys without a call.
    outside: BTreeMap<Place, OutsideChanges>,
    /// Where a key was, and is no more.
    gone: BTreeSet<Place>,
    here: BTreeSet<Place>,
    /// Copies of which no client knows what they were when they came: they are from a backup.
    unknown: BTreeSet<Place>,
    /// Of earlier incarnations of Regions.
    ended: Vec<(Place, Vec<Call>, OutsideChanges)>,
}

impl CallHistory {
    pub(crate) fn add(&mut self, region: RegionNumber, key: KeyId, call: Call) {
        // Whoever looked and saw nothing says nothing about the key.
        let says_nothing = call.answered == Answered::Nothing && call.asked.only_looks();
        if !says_nothing && !self.unknown.contains(&(region, key)) {
            self.calls.entry((region, key)).or_default().push(call);
        }
    }

    /// What the newest state of a Region shows of its copies.
    pub(crate) fn see(&mut self, region: RegionNumber, state: &State) {
        let now: BTreeSet<Place> = state.keys().map(|key| (region, key.id)).collect();
        let left = self
            .here
            .iter()
            .filter(|place| place.0 == region && !now.contains(place));
        self.gone.extend(left.copied().collect::<Vec<_>>());
        for place in &now {
            if self.gone.remove(place) {
                // ReplicateKey has brought it back, as another copy.
                self.outside.entry(*place).or_default().returns += 1;
            }
        }
        self.here.retain(|place| place.0 != region);
        self.here.extend(now);
        for (key, _) in state
            .registers()
            .filter(|(_, register)| register.is_destroyed())
        {
            self.outside.entry((region, *key)).or_default().is_destroyed = true;
        }
    }

    /// The Region's incarnation has ended; its calls are judged as they are.
    pub(crate) fn end(&mut self, region: RegionNumber) {
        let places: Vec<Place> = self
            .calls
            .keys()
            .filter(|place| place.0 == region)
            .copied()
            .collect();
        for place in places {
            let outside = self.outside.get(&place).copied().unwrap_or_default();
            self.ended.extend(
                self.calls
                    .remove(&place)
                    .map(|calls| (place, calls, outside)),
            );
        }
        self.outside.retain(|place, _| place.0 != region);
        self.gone.retain(|place| place.0 != region);
        self.here.retain(|place| place.0 != region);
        self.unknown.retain(|place| place.0 != region);
    }

    /// The Region goes on with these keys from a backup.
    pub(crate) fn go_on(&mut self, region: RegionNumber, state: &State) {
        self.unknown
            .extend(state.keys().map(|key| (region, key.id)));
    }

    /// True where the key was and is no more.
    pub(crate) fn is_gone(&self, place: &Place) -> bool {
        self.gone.contains(place)
    }

    /// Every history, with what may have happened to the copy besides.
    pub(crate) fn each(&self) -> impl Iterator<Item = (&Place, &Vec<Call>, OutsideChanges)> {
        let present = self.calls.iter().map(|(place, calls)| {
            (
                place,
                calls,
                self.outside.get(place).copied().unwrap_or_default(),
            )
        });
        present.chain(
            self.ended
                .iter()
                .map(|(place, calls, outside)| (place, calls, *outside)),
        )
    }
}
