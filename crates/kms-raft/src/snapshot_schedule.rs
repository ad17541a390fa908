//! Decides when the next snapshot is worth its cost (docs/adr/0002-storage.md).

use std::time::Duration;
use tokio::time::Instant;

/// A snapshot is followed by a pause of one second for this many records. Without it, a busy node
/// spends a fifth of its time on snapshots.
const RECORDS_PER_SECOND: u64 = 1_000;
/// Bounds the growth of the log during a pause.
const MAX_PAUSE: Duration = Duration::from_secs(30);

pub(crate) struct SnapshotSchedule {
    /// The log index of the newest snapshot.
    index: u64,
    /// See [`crate::StorageOptions::snapshot_records_per_entry`].
    records_per_entry: u64,
    pause_ends: Option<Instant>,
}

impl SnapshotSchedule {
    pub(crate) fn new(index: u64, records_per_entry: u64) -> Self {
        Self {
            index,
            records_per_entry,
            pause_ends: None,
        }
    }

    /// Notes a snapshot that was started or received.
    pub(crate) fn note(&mut self, index: u64, records: u64, now: Instant) {
        let pause = Duration::from_secs(records / RECORDS_PER_SECOND);
        self.index = index;
        self.pause_ends = Some(now + pause.min(MAX_PAUSE));
    }

    pub(crate) fn is_due(&self, index: u64, records: u64, now: Instant) -> bool {
        let entries = index.saturating_sub(self.index);
        entries.saturating_mul(self.records_per_entry) >= records
            && self.pause_ends.is_none_or(|end| now >= end)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The seconds of the first snapshots of a state of constant size under a constant load.
    fn snapshot_times(records: u64, entries_per_second: u64) -> Vec<u64> {
        let start = Instant::now();
        let mut schedule = SnapshotSchedule::new(0, 4);
        let times = (1..10_000).filter(|second| {
            let index = second * entries_per_second;
            let now = start + Duration::from_secs(*second);
            let is_due = schedule.is_due(index, records, now);
            if is_due {
                schedule.note(index, records, now);
            }
            is_due
        });
        times.take(3).collect()
    }

    #[test]
    fn a_busy_node_pauses_in_proportion_to_its_state_up_to_a_limit() {
        assert_eq!(snapshot_times(100, 5_000), [1, 2, 3]);
        assert_eq!(snapshot_times(10_000, 5_000), [1, 11, 21]);
        assert_eq!(snapshot_times(100_000, 5_000), [5, 35, 65]);
    }

    #[test]
    fn a_quiet_node_waits_for_enough_entries() {
        assert_eq!(snapshot_times(10_000, 10), [250, 500, 750]);
    }
}
