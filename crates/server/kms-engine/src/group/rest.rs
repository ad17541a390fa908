//! A Region that nobody calls rests: its time moves seldom, and its nodes say less to each other
//! (docs/adr/0059-a-region-at-rest.md). Nothing is dated by a time that has rested: whatever reads
//! or changes the state wakes the leader first, and waits for a tick.
//!
//! ```text
//! awake ── no call for three seconds, or another node leads ──► resting
//!   ▲                                                              │ a call
//!   └─────────────────────── a tick ───────────── waking ◄─────────┘
//! ```

use super::{Group, GroupParts};
use kms_raft::Applied;
use kms_types::Timestamp;
use std::{
    sync::atomic::{AtomicBool, Ordering},
    time::Duration,
};
use tokio::{sync::watch, time::timeout};

/// Longest wait for the tick: a little more than a silent voter holds it up.
const WAKE_TIMEOUT: Duration = Duration::from_millis(400);

/// Whether this node keeps its Region's time up to date.
#[derive(Debug, Default)]
pub struct Rest {
    phase: watch::Sender<Phase>,
    was_called: AtomicBool,
}

#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
enum Phase {
    /// It ticks every second. Also until the Region has a time to keep.
    #[default]
    Awake,
    /// It has left out a tick, or does not know whether another leader has.
    Resting,
    /// Calls wait for a tick.
    Waking,
}

impl Rest {
    /// True when the Region's time may be older than a tick: at rest, while waking, and on every
    /// node that does not lead.
    pub(super) fn is_time_stale(&self) -> bool {
        *self.phase.borrow() != Phase::Awake
    }

    /// From now on calls wait for a tick.
    pub(super) fn begin(&self) {
        self.change(Phase::Awake, Phase::Resting);
    }

    /// Lets them go on.
    pub(super) fn end(&self) {
        self.change(Phase::Resting, Phase::Awake);
        self.change(Phase::Waking, Phase::Awake);
    }

    /// Has the Region's time move every second again, from now on.
    pub(super) fn disturb(&self) {
        self.was_called.store(true, Ordering::Relaxed);
        if self.is_time_stale() {
            self.change(Phase::Resting, Phase::Waking);
        }
    }

    /// Completes when somebody waits for a tick.
    pub(super) async fn until_disturbed(&self) {
        self.until(Phase::Waking).await;
    }

    /// True when somebody waits for a tick, or has called since this was asked last.
    pub(super) fn take_calls(&self) -> bool {
        self.was_called.swap(false, Ordering::Relaxed) || *self.phase.borrow() == Phase::Waking
    }

    fn change(&self, from: Phase, to: Phase) {
        self.phase.send_if_modified(|phase| {
            let applies = *phase == from;
            if applies {
                *phase = to;
            }
            applies
        });
    }

    async fn until(&self, wanted: Phase) {
        let mut phase = self.phase.subscribe();
        // The sender is this.
        let _ = phase.wait_for(|phase| *phase == wanted).await;
    }
}

/// For how long the time of a state has stood still, in whole seconds: none while ticks come. Not
/// by this node's calendar, which may be wrong.
pub fn rested_ms(applied: &Applied) -> u64 {
    applied.since_tick().as_secs().saturating_mul(1_000)
}

impl GroupParts {
    /// Before a leader confirms a read or takes a change. False unless the Region's time is fresh:
    /// this node does not lead, or has not ticked in time.
    pub(super) async fn wake(&self) -> bool {
        self.rest.disturb();
        if !self.rest.is_time_stale() {
            return true;
        }
        // Not left to consensus, which leads a moment before it says so.
        if !self.is_leader() {
            return false;
        }
        // Boxed: every call would carry room for it.
        let awake = Box::pin(timeout(WAKE_TIMEOUT, self.rest.until(Phase::Awake)));
        awake.await.is_ok()
    }
}

impl Group {
    /// The date of a record for which nobody is asked, such as that of a stranger's call.
    pub fn record_time(&self) -> Timestamp {
        let applied = self.applied();
        applied
            .state
            .calendar_time()
            .plus_millis(rested_ms(&applied))
    }

    /// Brings the time of [`Group::applied`] up to date, for what must be dated also where no
    /// majority answers.
    pub async fn refresh_time(&self) {
        if self.hears_its_region() {
            let _ = self.read_view_within(WAKE_TIMEOUT).await;
        }
    }
}
