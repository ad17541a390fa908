//! Lets requests find a replica right after ReplicateKey.
//!
//! The change is committed when a majority of Regions has accepted the new member, and the
//! replica's Region learns of that later. So ReplicateKey waits for that Region before it responds.
//! A primary of an earlier release does not, which is why DescribeKey waits too.

use kms_engine::decide::Decider;
use kms_ops::{Request, Response};
use kms_state::State;
use kms_types::{KeyId, KeyRef};
use std::time::Duration;

/// For the proposal to arrive, if the majority did not include this Region.
const PROPOSAL_WAIT: Duration = Duration::from_millis(100);
/// For the news that an accepted proposal is committed.
const COMMIT_WAIT: Duration = Duration::from_secs(2);

/// Delays the response to ReplicateKey, for a bounded time, until the replica's Region has the key.
pub(super) async fn await_delivery(decider: &Decider, response: Option<&Response>) {
    if let Some(Response::ReplicateKey(response)) = response {
        let arn = &response.replica_key_metadata.arn;
        Box::pin(decider.group.until_key_is_in(arn.region.clone(), arn.key)).await;
    }
}

/// Returns a newer view if the request describes a replica that arrives in time, or else `view`.
pub(super) async fn await_arrival(decider: &Decider, request: &Request, view: State) -> State {
    match absent_replica(request, &view) {
        // Boxed, so that other requests do not carry this future.
        Some(key) => Box::pin(view_with(decider, key)).await.unwrap_or(view),
        None => view,
    }
}

fn absent_replica(request: &Request, view: &State) -> Option<KeyId> {
    let Request::DescribeKey(request) = request else {
        return None;
    };
    let key = match request.key_id.parse().ok()? {
        KeyRef::Id(key) => key,
        KeyRef::Arn(arn) if Some(&arn.region) == view.region() => arn.key,
        _ => return None,
    };
    (view.key(&key).is_none() && is_proposed_member(view, key)).then_some(key)
}

async fn view_with(decider: &Decider, key: KeyId) -> Option<State> {
    let exists = |state: &State| state.key(&key).is_some();
    let is_expected = |state: &State| exists(state) || is_proposed_member(state, key);
    decider
        .group
        .wait_until(is_expected, PROPOSAL_WAIT)
        .await
        .ok()?;
    decider.group.wait_until(exists, COMMIT_WAIT).await.ok()?;
    decider.view().await.ok()
}

fn is_proposed_member(state: &State, key: KeyId) -> bool {
    let Some((register, region)) = state.register(&key).zip(state.region()) else {
        return false;
    };
    let [accepted, committed] = [&register.accepted, &register.committed].map(|record| {
        record
            .as_ref()
            .is_some_and(|record| record.is_member(region))
    });
    accepted && !committed
}
