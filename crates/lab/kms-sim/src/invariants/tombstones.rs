//! Destroyed is for ever: a key that was destroyed in a Region has no record and no material there
//! again (D3).

use super::{Violation, broken};
use crate::address::RegionNumber;
use crate::deployment::region_name;
use kms_state::{State, invariants};
use kms_types::KeyId;
use std::collections::BTreeSet;

#[derive(Default)]
pub(crate) struct Tombstones {
    /// Single-Region keys that are there.
    living: BTreeSet<(RegionNumber, KeyId)>,
    gone: BTreeSet<(RegionNumber, KeyId)>,
}

impl Tombstones {
    /// Another incarnation of the Region begins.
    pub(crate) fn forget(&mut self, region: RegionNumber) {
        self.living.retain(|place| place.0 != region);
        self.gone.retain(|place| place.0 != region);
    }

    pub(crate) fn see(&mut self, region: RegionNumber, state: &State) -> Result<(), Violation> {
        let now: BTreeSet<(RegionNumber, KeyId)> = state
            .keys()
            // A multi-Region key may come back as a replica; its register decides below.
            .filter(|key| !key.id.is_multi_region())
            .map(|key| (region, key.id))
            .collect();
        let name = region_name(region);
        if let Some((_, key)) = now.iter().find(|place| self.gone.contains(place)) {
            return broken(
                "D3",
                format!("key {key} is back in {name} after it was destroyed"),
            );
        }
        let left: Vec<_> = self
            .living
            .iter()
            .filter(|p| p.0 == region && !now.contains(p))
            .copied()
            .collect();
        self.gone.extend(left);
        self.living.retain(|place| place.0 != region);
        self.living.extend(now);
        for (key, register) in state.registers() {
            if register.is_destroyed() {
                let copy = state.key(key);
                if !copy.is_none_or(|copy| invariants::is_destroyed_copy(copy)) {
                    return broken(
                        "D3",
                        format!("{name} still has {key} in use, which is destroyed"),
                    );
                }
                self.gone.insert((region, *key));
            } else if self.gone.contains(&(region, *key)) {
                return broken("D3", format!("the tombstone of {key} is gone in {name}"));
            }
        }
        Ok(())
    }
}
