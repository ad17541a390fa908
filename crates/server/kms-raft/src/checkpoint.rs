//! The log entries at which all nodes of a Region compare their states (invariant A3).
//!
//! Nodes publish their states after groups of entries that differ from node to node, so the state
//! machine keeps the state at entries that every node chooses alike.

use kms_state::State;
use kms_types::Timestamp;
use parking_lot::Mutex;

/// The interval between checkpoints of a small state, in Region time.
const INTERVAL_MS: u64 = 10_000;
/// A state is hashed at about this many records per interval at most; larger states get longer
/// intervals.
const RECORDS_PER_INTERVAL: u64 = 25_000;

/// The state after one entry.
#[derive(Debug)]
pub struct Checkpoint {
    /// The index of the entry.
    pub index: u64,
    state: Mutex<Option<State>>,
}

impl Checkpoint {
    /// Returns a checkpoint if the entry moved Region time from `before` into another interval.
    pub(crate) fn after_entry(index: u64, before: Timestamp, state: &State) -> Option<Self> {
        let now = state.region_time();
        (now != before && is_due(before, now, state.record_count())).then(|| Self {
            index,
            state: Mutex::new(Some(state.clone())),
        })
    }

    /// Takes the state, so that its old rows are freed once it has been hashed.
    pub fn take_state(&self) -> Option<State> {
        self.state.lock().take()
    }
}

fn is_due(before: Timestamp, now: Timestamp, records: u64) -> bool {
    // With powers of two, states of different sizes still have checkpoints in common.
    let interval_ms = INTERVAL_MS * (records / RECORDS_PER_INTERVAL + 1).next_power_of_two();
    before.as_millis() / interval_ms != now.as_millis() / interval_ms
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn checkpoints_of_a_large_state_are_rarer_and_among_those_of_a_small_one() {
        let due_seconds = |records| -> Vec<u64> {
            let at = |second: u64| Timestamp::from_millis(second * 1_000);
            let due = |second: &u64| is_due(at(second - 1), at(*second), records);
            (1..=80).filter(due).collect()
        };
        assert_eq!(due_seconds(10), [10, 20, 30, 40, 50, 60, 70, 80]);
        assert_eq!(due_seconds(60_000), [40, 80]);
    }
}
