//! Starts snapshots outside of openraft's own schedule.

use super::{
    Group,
    membership::{ChangeError, refused},
};
use std::time::Duration;
use tokio::time::timeout;

/// The longest wait for an earlier snapshot to finish.
const START_TIMEOUT: Duration = Duration::from_secs(30);

impl Group {
    /// Starts a snapshot now, even if none is due.
    pub async fn trigger_snapshot(&self) -> Result<(), ChangeError> {
        let started = self.core.snapshots.start_now(&self.core.raft);
        let is_busy = |_| refused("an earlier snapshot is still being written; try again later");
        let started = timeout(START_TIMEOUT, started).await.map_err(is_busy)?;
        started.map_err(refused)
    }

    /// Takes the snapshots that were postponed under load. Runs until it is dropped.
    pub async fn take_postponed_snapshots(self) {
        let core = &self.core;
        core.snapshots.run(&core.raft, &core.applied).await;
    }
}
