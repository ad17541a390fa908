//! Moves snapshots away from the times at which openraft asks for them: later on a busy node, and
//! earlier for an operator (docs/adr/0002-storage.md).

use crate::{Applied, Raft};
use parking_lot::Mutex;
use std::{mem, sync::Arc, time::Duration};
use tokio::{
    sync::{Notify, oneshot, watch},
    time::{Instant, sleep, timeout},
};

/// A busy node pauses for this many times the duration of its last snapshot.
const PAUSE_FACTOR: u32 = 20;
/// Bounds the growth of the log during a pause.
const MAX_PAUSE: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// Timers alone append fewer entries than this in one [`POLL_INTERVAL`].
const MIN_BUSY_ENTRIES: u64 = 4;

/// When a node takes snapshots. Clones share the schedule.
#[derive(Clone, Default)]
pub struct SnapshotSchedule(Arc<Shared>);

/// Why a requested snapshot was not started.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum SnapshotRefusal {
    /// The disk is nearly full.
    #[error("not enough disk space for a snapshot; free twice the size of the last one")]
    NoSpace,
    /// Consensus has ended on this node.
    #[error("cannot take a snapshot because the node is stopping")]
    Stopped,
}

/// What the state machine does when openraft asks for a snapshot.
pub(crate) enum SnapshotDecision {
    Skip,
    /// Take one if the disk has space, and tell these requesters whether it has.
    Take(Vec<Requester>),
}

type Requester = oneshot::Sender<Result<(), SnapshotRefusal>>;

#[derive(Default)]
struct Shared {
    plan: Mutex<Plan>,
    postponed: Notify,
}

#[derive(Default)]
struct Plan {
    /// Set by [`SnapshotSchedule::run`]. openraft asks again only after thousands of entries, so
    /// nothing is postponed without that task.
    may_postpone: bool,
    is_postponed: bool,
    pause_ends: Option<Instant>,
    requesters: Vec<Requester>,
}

impl Plan {
    fn is_pausing(&self) -> bool {
        self.may_postpone && self.pause_ends.is_some_and(|end| Instant::now() < end)
    }
}

impl SnapshotSchedule {
    /// Starts a snapshot even if none is due. Waits while an earlier one is being written.
    pub async fn start_now(&self, raft: &Raft) -> Result<(), SnapshotRefusal> {
        let (requester, mut started) = oneshot::channel();
        self.0.plan.lock().requesters.push(requester);
        loop {
            // openraft ignores this while it builds a snapshot.
            let triggered = raft.trigger().snapshot().await;
            triggered.map_err(|_| SnapshotRefusal::Stopped)?;
            if let Ok(result) = timeout(POLL_INTERVAL, &mut started).await {
                return result.unwrap_or(Err(SnapshotRefusal::Stopped));
            }
        }
    }

    /// Lets a busy node postpone snapshots, and starts each when the load or the pause has ended.
    /// Runs until it is dropped.
    pub async fn run(&self, raft: &Raft, applied: &watch::Receiver<Arc<Applied>>) {
        self.allow_postponing();
        loop {
            self.until_resumed(|| applied.borrow().index).await;
            if let Err(error) = raft.trigger().snapshot().await {
                tracing::debug!(%error, "cannot start a postponed snapshot");
            }
        }
    }

    /// `is_due` says whether enough has changed since the last snapshot.
    pub(crate) fn decide(&self, is_due: bool) -> SnapshotDecision {
        let mut plan = self.0.plan.lock();
        plan.requesters.retain(|requester| !requester.is_closed());
        let is_requested = !plan.requesters.is_empty();
        plan.is_postponed = is_due && !is_requested && plan.is_pausing();
        if plan.is_postponed {
            self.0.postponed.notify_one();
        }
        match is_requested || is_due && !plan.is_postponed {
            true => SnapshotDecision::Take(mem::take(&mut plan.requesters)),
            false => SnapshotDecision::Skip,
        }
    }

    /// Starts the pause after a snapshot that took `duration`.
    pub(crate) fn pause_after(&self, duration: Duration) {
        let pause = duration.saturating_mul(PAUSE_FACTOR).min(MAX_PAUSE);
        self.0.plan.lock().pause_ends = Some(Instant::now() + pause);
    }

    pub(crate) fn allow_postponing(&self) {
        self.0.plan.lock().may_postpone = true;
    }

    pub(crate) fn is_pausing(&self) -> bool {
        self.0.plan.lock().is_pausing()
    }

    pub(crate) fn end_pause(&self) {
        self.0.plan.lock().pause_ends = None;
    }

    /// Completes when a postponed snapshot should be taken, and ends the pause.
    async fn until_resumed(&self, applied_index: impl Fn() -> u64) {
        loop {
            if !self.0.plan.lock().is_postponed {
                self.0.postponed.notified().await;
            }
            let before = applied_index();
            sleep(POLL_INTERVAL).await;
            let is_busy = applied_index().saturating_sub(before) >= MIN_BUSY_ENTRIES;
            let mut plan = self.0.plan.lock();
            if plan.is_postponed && !(is_busy && plan.is_pausing()) {
                plan.pause_ends = None;
                return;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn is_taken(schedule: &SnapshotSchedule, is_due: bool) -> bool {
        matches!(schedule.decide(is_due), SnapshotDecision::Take(_))
    }

    fn paused_after(snapshot_ms: u64) -> SnapshotSchedule {
        let schedule = SnapshotSchedule::default();
        schedule.allow_postponing();
        schedule.pause_after(Duration::from_millis(snapshot_ms));
        schedule
    }

    /// For how long a due snapshot is postponed under a load of one entry per millisecond.
    async fn postponed_ms(snapshot_ms: u64, load_ms: u64) -> u128 {
        let schedule = paused_after(snapshot_ms);
        let start = Instant::now();
        assert!(!is_taken(&schedule, true));
        let index = || (start.elapsed().as_millis() as u64).min(load_ms);
        schedule.until_resumed(index).await;
        assert!(is_taken(&schedule, true));
        start.elapsed().as_millis()
    }

    #[tokio::test(start_paused = true)]
    async fn a_snapshot_is_postponed_until_the_pause_or_the_load_ends() {
        assert_eq!(postponed_ms(100, u64::MAX).await, 2_000);
        assert_eq!(postponed_ms(60_000, u64::MAX).await, 30_000);
        assert_eq!(postponed_ms(1_000, 3_000).await, 3_200);
        assert_eq!(postponed_ms(1_000, 0).await, 200);
    }

    #[tokio::test(start_paused = true)]
    async fn a_request_overrides_the_pause_and_replaces_the_postponed_snapshot() {
        for is_due in [true, false] {
            let schedule = paused_after(1_000);
            assert!(!is_taken(&schedule, is_due));
            let (requester, _started) = oneshot::channel();
            schedule.0.plan.lock().requesters.push(requester);
            assert!(is_taken(&schedule, is_due));
            let resumed = timeout(MAX_PAUSE * 2, schedule.until_resumed(|| 0));
            assert!(resumed.await.is_err());
        }
    }

    #[tokio::test(start_paused = true)]
    async fn nothing_is_postponed_without_the_task_that_resumes_it() {
        let schedule = SnapshotSchedule::default();
        schedule.pause_after(Duration::from_secs(1));
        assert!(is_taken(&schedule, true));
        assert!(!is_taken(&schedule, false));
    }
}
