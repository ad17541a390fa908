//! What the clocks of other Regions show. When this Region's own have jumped, because most of them
//! are wrong or the Region was off for long, a majority of the others tells which (K5,
//! docs/adr/0037).

use kms_state::State;
use kms_types::{Region, Timestamp};
use std::collections::BTreeMap;

/// The newest time that each peer has signed.
#[derive(Debug, Default)]
pub(super) struct PeerClocks(BTreeMap<Region, Timestamp>);

impl PeerClocks {
    /// Notes what a peer shows. The time that most of the others have reached, while it matters.
    pub(super) fn hear(
        &mut self,
        state: &State,
        from: &Region,
        clocks: Timestamp,
    ) -> Option<Timestamp> {
        self.0.insert(from.clone(), clocks);
        if state.held_back_ms() == 0 {
            return None;
        }
        let own = state.region();
        let voters = state.directory()?.voters.keys();
        let others: Vec<&Region> = voters.filter(|region| Some(*region) != own).collect();
        let shown = others.iter().filter_map(|region| self.0.get(*region));
        reached_by_most(others.len(), shown.copied().collect())
    }
}

/// The latest time that more than half of `others` have reached.
fn reached_by_most(others: usize, mut shown: Vec<Timestamp>) -> Option<Timestamp> {
    shown.sort_unstable_by(|a, b| b.cmp(a));
    shown.get(others / 2).copied()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_wrong_region_confirms_nothing_beside_a_right_one() {
        let reached = |others, shown: &[u64]| {
            let shown = shown.iter().copied().map(Timestamp::from_millis);
            reached_by_most(others, shown.collect()).map(Timestamp::as_millis)
        };
        assert_eq!(reached(2, &[900, 10]), Some(10));
        assert_eq!(reached(3, &[900, 10, 11]), Some(11));
        assert_eq!(reached(1, &[10]), Some(10));
        assert_eq!(reached(2, &[900]), None, "the other one is silent");
        assert_eq!(reached(0, &[]), None, "a Region alone asks its operator");
    }
}
