//! What the clocks of other Regions show. When this Region's own have jumped, because most of them
//! are wrong or the Region was off for long, a majority of the others tells which (K5,
//! docs/adr/0037).

use kms_raft::Applied;
use kms_state::{Command, Level, State};
use kms_types::{Region, Timestamp};
use std::{collections::BTreeMap, time::Duration};
use tokio::time::Instant;

/// A smaller offset may be only the age of an idle peer's time.
const MIN_OFFSET_MS: u64 = 20_000;
/// Measurements vary with the intervals of ticks and messages.
const MIN_CHANGE_MS: u64 = 5_000;

/// The newest time that each peer has signed, and when it was first heard.
#[derive(Debug, Default)]
pub(super) struct PeerClocks(BTreeMap<Region, (Timestamp, Instant)>);

impl PeerClocks {
    /// Notes what a peer shows. The time that most of the others have reached, while it matters.
    pub(super) fn hear(
        &mut self,
        state: &State,
        from: &Region,
        clocks: Timestamp,
    ) -> Option<Timestamp> {
        // An idle peer repeats the time of its last tick.
        if self.0.get(from).is_none_or(|(known, _)| *known != clocks) {
            self.0.insert(from.clone(), (clocks, Instant::now()));
        }
        if state.held_back_ms() == 0 {
            return None;
        }
        let own = state.region();
        let voters = state.directory()?.voters.keys();
        let others: Vec<&Region> = voters.filter(|region| Some(*region) != own).collect();
        let shown = others.iter().filter_map(|region| self.0.get(*region));
        reached_by_most(others.len(), shown.map(|(time, _)| *time).collect())
    }

    /// Returns the command that records a peer's offset, if one has changed. A silent peer's clocks
    /// are taken to run on, so that a jump of this Region's shows at once.
    pub(super) fn changed_offset(&self, applied: &Applied) -> Option<Command> {
        let state = &applied.state;
        if state.level() < Level::CLOCK_SETBACKS {
            return None;
        }
        let own_ms = running_ms(state.outside_time(), applied.ticked_at?.elapsed())?;
        self.0.iter().find_map(|(region, (clocks, heard_at))| {
            let ahead_ms = running_ms(*clocks, heard_at.elapsed())?.checked_signed_diff(own_ms)?;
            let recorded_ms = state.peer_clock_offset(region).map_or(0, |it| it.ahead_ms);
            let region = is_worth_recording(recorded_ms, ahead_ms).then(|| region.clone())?;
            Some(Command::RecordPeerClock { region, ahead_ms })
        })
    }
}

/// Returns `None` for a Region that has no time yet.
fn running_ms(shown: Timestamp, age: Duration) -> Option<u64> {
    let age_ms = u64::try_from(age.as_millis()).ok()?;
    (shown != Timestamp::default()).then(|| shown.plus_millis(age_ms).as_millis())
}

fn is_worth_recording(recorded_ms: i64, measured_ms: i64) -> bool {
    recorded_ms.unsigned_abs().max(measured_ms.unsigned_abs()) > MIN_OFFSET_MS
        && recorded_ms.abs_diff(measured_ms) > MIN_CHANGE_MS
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
