//! Counts the times that this node was without a quorum for longer than an election takes.
//!
//! An outage is a gap between contacts, so a process that was frozen notices it too.

use super::{Group, GroupParts};
use parking_lot::Mutex;
use std::time::Duration;

/// An election with one split vote is shorter than both.
const MIN_OUTAGE: Duration = Duration::from_secs(2);
const MIN_OUTAGE_TIMEOUTS: u32 = 6;

#[derive(Debug, Default)]
pub(super) struct QuorumWatch(Mutex<OutageCounter>);

#[derive(Debug, Clone, Copy)]
pub(super) enum QuorumEvent {
    /// A heartbeat was received, or acknowledged by a quorum, this long ago.
    Heartbeat(Duration),
    /// Whether a quorum confirmed a read. Among five nodes, a follower may hear a leader that has
    /// no quorum.
    Read(bool),
}

/// All times are since the machine's boot.
#[derive(Debug, Default)]
struct OutageCounter {
    count: u64,
    /// `None` before the first contact, and during an outage that is already counted.
    contact_at: Option<Duration>,
    failing_since: Option<Duration>,
}

impl Group {
    /// Returns a number that grows with each outage, before the first read after it is confirmed.
    pub fn quorum_outages(&self) -> u64 {
        self.quorum.observe(&self.core, None)
    }

    pub(super) fn note_quorum(&self, event: Option<QuorumEvent>) {
        self.quorum.observe(&self.core, event);
    }
}

impl QuorumWatch {
    pub(super) fn observe(&self, core: &GroupParts, event: Option<QuorumEvent>) -> u64 {
        // Not extended on a slow machine: a needless catch-up costs less than a missed one.
        let limit = MIN_OUTAGE.max(core.elections.timing().timeout() * MIN_OUTAGE_TIMEOUTS);
        let now = core.clock.since_boot();
        let mut counter = self.0.lock();
        counter.observe(now, limit, event)
    }
}

impl OutageCounter {
    fn observe(&mut self, now: Duration, limit: Duration, event: Option<QuorumEvent>) -> u64 {
        let is_old = |at: Duration| now.saturating_sub(at) > limit;
        self.count += u64::from(self.contact_at.take_if(|at| is_old(*at)).is_some());
        match event {
            Some(QuorumEvent::Heartbeat(ago)) if ago <= limit => {
                self.contact_at = self.contact_at.max(Some(now.saturating_sub(ago)));
            }
            Some(QuorumEvent::Read(true)) => {
                self.contact_at = Some(now);
                self.failing_since = None;
            }
            Some(QuorumEvent::Read(false)) => {
                self.count += u64::from(is_old(*self.failing_since.get_or_insert(now)));
            }
            Some(QuorumEvent::Heartbeat(_)) | None => {}
        }
        self.count
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HEARD: Option<QuorumEvent> = Some(QuorumEvent::Heartbeat(Duration::ZERO));
    const READ: Option<QuorumEvent> = Some(QuorumEvent::Read(true));
    const FAILED: Option<QuorumEvent> = Some(QuorumEvent::Read(false));

    fn counts<const N: usize>(events: [(u64, Option<QuorumEvent>); N]) -> [u64; N] {
        let mut counter = OutageCounter::default();
        events.map(|(s, event)| counter.observe(Duration::from_secs(s), MIN_OUTAGE, event))
    }

    #[test]
    fn neither_the_start_nor_an_election_is_an_outage() {
        let events = [
            (9, HEARD),
            (10, FAILED),
            (11, HEARD),
            (13, HEARD),
            (14, READ),
        ];
        assert_eq!(counts(events), [0; 5]);
    }

    #[test]
    fn a_gap_counts_once_whether_or_not_the_process_ran_during_it() {
        let stale = Some(QuorumEvent::Heartbeat(Duration::from_secs(4)));
        let events = [(0, HEARD), (3, None), (4, stale), (9, READ), (12, HEARD)];
        assert_eq!(counts(events), [0, 1, 1, 1, 2]);
    }

    #[test]
    fn an_idle_follower_among_five_counts_three_seconds_without_a_quorum_whenever_they_begin() {
        let step = Duration::from_millis(250);
        for start in 1..40 {
            let mut counter = OutageCounter::default();
            let mut probe_at = Duration::ZERO;
            for n in 0..60 {
                let now = step * n;
                let has_quorum = !(start..start + 12).contains(&n);
                counter.observe(now, MIN_OUTAGE, HEARD);
                if now >= probe_at {
                    counter.observe(now, MIN_OUTAGE, Some(QuorumEvent::Read(has_quorum)));
                    if has_quorum {
                        probe_at = now + crate::group::probes::read_probe_interval(5);
                    }
                }
            }
            assert!(counter.count > 0, "from step {start}");
        }
    }

    #[test]
    fn heartbeats_of_a_leader_without_a_quorum_hide_no_outage() {
        let events = [(0, HEARD), (0, FAILED), (2, HEARD), (3, FAILED), (4, READ)];
        assert_eq!(counts(events), [0, 0, 0, 1, 1]);
    }
}
