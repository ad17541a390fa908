//! Whether a node may be sent calls.
//!
//! A node serves once its Region's calendar has moved since it started: before that it could
//! neither date a signature nor know that a leader reaches it. It stops when it shuts down, its
//! audit log fails (failure case 28), it leads without a quorum, or it follows a leader that it
//! does not hear: cut off from the others, it could neither read nor write, and would not know that
//! another leads. It pauses while it catches up, its disk is nearly full, or its root key is
//! sealed. It stops for good when it, or its Region, was removed or went back to an earlier state
//! (invariant A5).

use kms_engine::{
    group::{Group, READ_DEADLINE},
    keyring::RegionKeyRing,
};
use kms_state::State;
use kms_types::{Timestamp, limits::MOST_CLOCK_STEP_MS};
use std::sync::{
    Arc,
    atomic::{AtomicBool, Ordering},
};
use tokio::time::timeout;

use crate::host::space::Space;

/// A call waits for all that is committed. So many entries are a fraction of a second of the most
/// that a Region writes, and come within a call's deadline over a link of 2 Mbit/s.
const MOST_ENTRIES_BEHIND: u64 = 512;

/// The answer of `GET /ready`.
pub(crate) struct Readiness {
    group: Group,
    space: Arc<Space>,
    keyring: Arc<RegionKeyRing>,
    started_at: Timestamp,
    refusing: AtomicBool,
}

impl Readiness {
    /// Not ready until the Region's calendar moves, which it may do backwards.
    pub(crate) fn new(group: Group, space: Arc<Space>, keyring: Arc<RegionKeyRing>) -> Self {
        let started_at = group.applied().state.calendar_time();
        Self {
            group,
            space,
            keyring,
            started_at,
            refusing: AtomicBool::new(false),
        }
    }

    /// From now on this node is not to be sent calls.
    pub(crate) fn refuse(&self) {
        self.refusing.store(true, Ordering::Relaxed);
    }

    /// True while what is left of the disk belongs to the log, so that no call is served.
    pub(crate) fn lacks_room(&self) -> bool {
        self.space.is_low()
    }

    /// Waits until the Region's calendar has moved since this node started, as long as a call
    /// waits.
    pub(crate) async fn until_moved(&self) {
        let mut applied = self.group.watch_applied();
        let moved = applied.wait_for(|applied| self.has_moved(&applied.state));
        // If it stands still, the call is judged by the time that there is.
        let _ = timeout(READ_DEADLINE, moved).await;
    }

    /// True when the state's time is one of this node's own days.
    pub(crate) fn has_moved(&self, state: &State) -> bool {
        state.calendar_time() != self.started_at
    }

    /// How far most clocks have jumped ahead without anybody who confirms it (docs/adr/0037). A
    /// node cannot tell whether they are wrong or the Region was off, so it says so and serves.
    pub(crate) fn unconfirmed_jump_s(&self) -> u64 {
        match self.group.applied().state.held_back_ms() {
            ahead if ahead > MOST_CLOCK_STEP_MS => ahead / 1000,
            _ => 0,
        }
    }

    /// True when calls can be served.
    pub(crate) fn is_ready(&self) -> bool {
        !self.refusing.load(Ordering::Relaxed)
            && !self.lacks_room()
            && self.group.is_admitted()
            && self.group.hears_its_region()
            && self.group.entries_behind() <= MOST_ENTRIES_BEHIND
            && !self.group.applied().state.is_excluded()
            && self.keyring.opens(&self.group.applied().state)
            && self.has_moved(&self.group.applied().state)
    }
}
