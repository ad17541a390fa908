//! Rule 20: the wait until an IAM change survives the loss of the identity home.

use kms_state::{IdentitySafety, State};
use kms_types::Epoch;
use std::time::Duration;
use tokio::time::timeout;

use super::Group;

/// After this an IAM change succeeds anyway, because a partition must never block a revocation. It
/// leaves room for one lost message, which the home's next hint repairs.
const CONFIRMATION_WAIT: Duration = Duration::from_secs(2);

impl Group {
    /// Waits for the other Regions to confirm a change that was decided in the home's `epoch`, and
    /// is committed. Returns [`IdentitySafety::Pending`] if the time runs out.
    pub async fn confirm_identity_change(&self, epoch: &Epoch) -> IdentitySafety {
        let confirmed = async {
            // A follower may not have applied the change yet.
            let view = self.leased_view().await.ok()?;
            let position = view.state.identity().position();
            // Records of another epoch need not contain the change.
            let position = Some(position).filter(|it| it.epoch.as_ref() == Some(epoch))?;
            let is_decided = |it: &State| it.identity_safety(position) != IdentitySafety::Pending;
            let mut applied = self.watch_applied();
            let applied = applied.wait_for(|it| is_decided(&it.state)).await.ok()?;
            Some(applied.state.identity_safety(position))
        };
        match timeout(CONFIRMATION_WAIT, confirmed).await {
            Ok(safety) => safety.unwrap_or(IdentitySafety::Unconfirmed),
            Err(_) => IdentitySafety::Pending,
        }
    }
}
