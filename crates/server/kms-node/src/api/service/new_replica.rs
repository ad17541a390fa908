//! Lets requests find a replica right after ReplicateKey.
//!
//! The change is committed when a majority of Regions has accepted the new member, and the
//! replica's Region learns of that later. So ReplicateKey waits for that Region before it responds.

use kms_engine::decide::Decider;
use kms_ops::Response;

/// Delays the response to ReplicateKey, for a bounded time, until the replica's Region has the key.
pub(super) async fn await_delivery(decider: &Decider, response: Option<&Response>) {
    if let Some(Response::ReplicateKey(response)) = response {
        let arn = &response.replica_key_metadata.arn;
        Box::pin(decider.group.until_key_is_in(arn.region.clone(), arn.key)).await;
    }
}
