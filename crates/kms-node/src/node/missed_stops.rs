//! Keeps a starting node from serving a key that was stopped while its Region was down.
//!
//! The orders themselves arrive by rule 15. A peer's list of them is not signed, so it can only
//! delay the start.

use futures::{StreamExt, future::join_all};
use kms_engine::group::Group;
use kms_region::stop::MAX_STOP_ORDERS;
use kms_state::{Level, Restriction, RestrictionStage, State, decode, encode};
use kms_transport::TonicRegionLink;
use kms_types::{Incarnation, Region};
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout_at};

use super::rollback_check::{RETRY_PAUSE, incarnation_towards};

/// The wait for a peer's other nodes, because the first to reply may lag behind its leader.
const OTHER_NODES_TIMEOUT: Duration = Duration::from_millis(200);

/// Lists the restrictions in force for a starting node of another Region.
pub(super) fn list_for(state: &State, caller: &Region, incarnation: Incarnation) -> Vec<u8> {
    let voter = state.directory().and_then(|it| it.voters.get(caller));
    let sends_orders = voter.is_some_and(|it| it.incarnation == incarnation)
        && !state.is_isolated_from(caller)
        && !state.is_excluded();
    let orders = state.stop_orders_in_force().filter(|_| sends_orders);
    write_list(&orders.map(|order| order.restriction).collect::<Vec<_>>())
}

/// Waits until this Region has applied the restrictions that its peers list, for at most `limit`
/// once it has a quorum.
pub(super) async fn catch_up(group: &Group, link: &TonicRegionLink, limit: Duration) {
    // An empty node joins a running Region, or founds one.
    if link.regions().is_empty() || group.applied().state.directory().is_none() {
        return;
    }
    // A list from before the quorum could be hours old, and no request is served until then.
    while group.read_view().await.is_err() {
        sleep(RETRY_PAUSE).await;
    }
    let deadline = Instant::now() + limit;
    let peers = link.regions();
    let waits = peers
        .iter()
        .map(|peer| catch_up_with(group, link, peer, deadline));
    join_all(waits).await;
}

async fn catch_up_with(group: &Group, link: &TonicRegionLink, peer: &Region, deadline: Instant) {
    let state = group.applied().state.clone();
    let gets_orders = state.level() >= Level::KEY_STOPS && !state.is_excluded();
    let Some(own) = incarnation_towards(&state, peer).filter(|_| gets_orders) else {
        return;
    };
    let mut replies = link.histories(peer, own, 0);
    let mut listed = Vec::new();
    let mut until = deadline;
    let mut has_reply = false;
    while let Ok(Some(reply)) = timeout_at(until, replies.next()).await {
        let Some(list) = read_list(&reply.restrictions) else {
            tracing::warn!(%peer, "cannot decode a peer's list of key stops");
            continue;
        };
        listed.extend(list);
        until = until.min(Instant::now() + OTHER_NODES_TIMEOUT);
        has_reply = true;
    }
    if !has_reply {
        return tracing::info!(%peer, "cannot check for missed key stops: no list from the peer");
    }
    let mut applied = group.watch_applied();
    let arrived = applied.wait_for(|applied| {
        let has = |it| applied.state.has_stop_order(it, RestrictionStage::Imposed);
        listed.iter().all(has)
    });
    if timeout_at(deadline, arrived).await.is_err() {
        tracing::warn!(%peer, "this node starts without some key stops that a peer has");
    }
}

/// Keeps only the newest: orders travel in sequence, so the older ones arrive before these.
fn write_list(restrictions: &[Restriction]) -> Vec<u8> {
    let newest = restrictions.rchunks(MAX_STOP_ORDERS).next();
    encode(&newest.unwrap_or_default())
}

/// Returns `None` for a damaged list.
fn read_list(bytes: &[u8]) -> Option<Vec<Restriction>> {
    // Earlier releases send no list.
    if bytes.is_empty() {
        return Some(Vec::new());
    }
    let mut listed: Vec<Restriction> = decode(bytes).ok()?;
    listed.truncate(MAX_STOP_ORDERS);
    Some(listed)
}

#[cfg(test)]
mod tests {
    use super::*;
    use kms_state::RestrictionKind;

    #[test]
    fn a_list_carries_the_newest_restrictions() {
        let stop = |number| Restriction {
            key: "mrk-0123456789abcdef0123456789abcdef".parse().unwrap(),
            number,
            nonce: number,
            kind: RestrictionKind::Stop,
        };
        let all: Vec<_> = (0..=MAX_STOP_ORDERS as u64).map(stop).collect();
        assert_eq!(read_list(&write_list(&all)).unwrap(), all[1..]);
        assert_eq!(read_list(&write_list(&all[..1])).unwrap(), all[..1]);
        assert_eq!(read_list(&[]), Some(Vec::new()));
        assert_eq!(read_list(&write_list(&all)[..20]), None);
    }
}
