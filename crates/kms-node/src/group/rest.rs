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
    /// True when the Region's time may be older than a tick.
    pub(super) fn is_resting(&self) -> bool {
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
        if self.is_resting() {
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

impl GroupParts {
    /// Before a leader confirms a read or takes a change. False when it rested, and has not ticked
    /// in time.
    pub(super) async fn wake(&self) -> bool {
        self.rest.disturb();
        // Who does not lead refuses both anyway.
        if !self.rest.is_resting() || !self.is_leader() {
            return true;
        }
        // Boxed: every call would carry room for it.
        let awake = Box::pin(timeout(WAKE_TIMEOUT, self.rest.until(Phase::Awake)));
        awake.await.is_ok()
    }
}

impl Group {
    /// Brings the time of [`Group::applied`] up to date, for what must be dated also where no
    /// majority answers.
    pub(crate) async fn refresh_time(&self) {
        if self.hears_its_region() {
            let _ = self.read_view_within(WAKE_TIMEOUT).await;
        }
    }
}
