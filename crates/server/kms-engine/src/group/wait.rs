//! Waiting for the applied state to say something.

use super::Group;
use kms_raft::Applied;
use kms_state::State;
use std::{sync::Arc, time::Duration};
use tokio::time::timeout;

/// The state did not say it in time.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("the state did not change as expected within {0:?}")]
pub struct WaitTimedOut(pub Duration);

impl Group {
    /// Completes once an entry after `index` is applied here; never after consensus has ended.
    pub async fn until_entry_after(&self, index: u64) {
        let mut applied = self.core.applied.clone();
        let has_ended = applied.wait_for(|now| now.index > index).await.is_err();
        if has_ended {
            std::future::pending().await
        }
    }

    /// Completes once `holds` is true for the state here; never after consensus has ended.
    pub async fn until_state(&self, mut holds: impl FnMut(&State) -> bool) {
        let mut applied = self.core.applied.clone();
        let has_ended = applied.wait_for(|now| holds(&now.state)).await.is_err();
        if has_ended {
            std::future::pending().await
        }
    }

    /// The first applied state here for which `holds` is true.
    pub async fn wait_until(
        &self,
        mut holds: impl FnMut(&State) -> bool,
        limit: Duration,
    ) -> Result<Arc<Applied>, WaitTimedOut> {
        let mut applied = self.core.applied.clone();
        let reached = timeout(limit, applied.wait_for(|applied| holds(&applied.state))).await;
        match reached {
            Ok(Ok(applied)) => Ok(applied.clone()),
            _ => Err(WaitTimedOut(limit)),
        }
    }
}
