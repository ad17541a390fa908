//! Keeps a node from allowing what other Regions denied while it was down or had no quorum.

use futures::{Stream, StreamExt, future::join_all};
use kms_engine::group::Group;
use kms_transport::{TonicRegionLink, region_messages::HistoryReply};
use kms_types::Region;
use std::{sync::Arc, time::Duration};
use tokio::{
    sync::{Notify, watch},
    time::{Instant, sleep, timeout_at},
};

use super::{
    denials::DenialSummary,
    rollback_check::{PEER_TIMEOUT, RETRY_PAUSE, incarnation_towards},
};

/// The wait for a peer's other nodes, because the first to reply may lag behind its leader.
const OTHER_NODES_TIMEOUT: Duration = Duration::from_millis(200);

pub(crate) struct DenialCatchUp {
    group: Group,
    /// [`Group::quorum_outages`] when the last completed catch-up began.
    covered: watch::Sender<Option<u64>>,
    due: Notify,
}

impl DenialCatchUp {
    pub(super) fn new(group: Group) -> Self {
        Self {
            group,
            covered: watch::Sender::new(None),
            due: Notify::new(),
        }
    }

    /// Changes with each completed catch-up, and is `None` before the first.
    pub(crate) fn covered(&self) -> Option<u64> {
        *self.covered.borrow()
    }

    /// Starts a catch-up, and returns `true`, if none has been completed since the last outage.
    pub(crate) fn start_if_due(&self) -> bool {
        let is_due = self.is_due();
        if is_due {
            self.due.notify_one();
        }
        is_due
    }

    pub(super) async fn until_current(&self) {
        let mut covered = self.covered.subscribe();
        while self.start_if_due() && covered.changed().await.is_ok() {}
    }

    /// Runs until it is dropped.
    pub(crate) async fn run(self: Arc<Self>, link: Arc<TonicRegionLink>) {
        loop {
            if self.is_due() {
                let outages = self.catch_up(&link).await;
                self.covered.send_replace(Some(outages));
            }
            self.due.notified().await;
        }
    }

    fn is_due(&self) -> bool {
        Some(self.group.quorum_outages()) > *self.covered.borrow()
    }

    /// Returns the number of outages that it covers.
    async fn catch_up(&self, link: &TonicRegionLink) -> u64 {
        // An empty node joins a running Region, or founds one.
        if link.regions().is_empty() || self.group.applied().state.directory().is_none() {
            return self.group.quorum_outages();
        }
        // Nothing arrives from other Regions below the floor.
        self.group.until_floor().await;
        // A summary from before the quorum could be hours old, and no request is served until then.
        while self.group.read_view().await.is_err() {
            sleep(RETRY_PAUSE).await;
        }
        let outages = self.group.quorum_outages();
        let deadline = Instant::now() + PEER_TIMEOUT;
        let generation = || {
            self.group
                .applied()
                .state
                .directory()
                .map(|it| it.generation)
        };
        loop {
            let before = generation();
            let peers = link.regions();
            join_all(
                peers
                    .iter()
                    .map(|peer| self.catch_up_with(link, peer, deadline)),
            )
            .await;
            if generation() == before || Instant::now() + RETRY_PAUSE >= deadline {
                return outages;
            }
            // A newer directory can name other peers. The link follows it a moment later.
            sleep(RETRY_PAUSE).await;
        }
    }

    async fn catch_up_with(&self, link: &TonicRegionLink, peer: &Region, deadline: Instant) {
        let state = self.group.applied().state.clone();
        let Some(own) = incarnation_towards(&state, peer).filter(|_| !state.is_excluded()) else {
            return;
        };
        let request = || {
            // Attempts that failed during the outage say nothing about the present.
            link.reset_backoff(peer);
            link.histories(peer, own, 0)
        };
        let summaries = query(peer, request, deadline).await;
        if summaries.is_empty() {
            return tracing::info!(%peer, "cannot check for missed denials: no reply from the peer");
        }
        let mut applied = self.group.watch_applied();
        let arrived =
            applied.wait_for(|now| summaries.iter().all(|it| it.is_applied_in(&now.state)));
        if timeout_at(deadline, arrived).await.is_err() {
            tracing::warn!(%peer, "this node serves without some of a peer's IAM or key changes");
        }
    }
}

async fn query<S: Stream<Item = HistoryReply> + Unpin>(
    peer: &Region,
    mut request: impl FnMut() -> S,
    mut until: Instant,
) -> Vec<DenialSummary> {
    let mut summaries = Vec::new();
    // A connection from before the outage may fail at its first use.
    for _ in 0..2 {
        let mut replies = request();
        while let Ok(Some(reply)) = timeout_at(until, replies.next()).await {
            let Some(summary) = DenialSummary::read_from(&reply) else {
                tracing::warn!(%peer, "cannot decode a peer's summary of denials");
                continue;
            };
            summaries.push(summary);
            until = until.min(Instant::now() + OTHER_NODES_TIMEOUT);
        }
        if !summaries.is_empty() {
            break;
        }
    }
    summaries
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::stream;

    #[tokio::test]
    async fn a_peer_is_asked_once_more_only_if_no_node_has_replied() {
        let peer = "eu-west-1".parse().unwrap();
        for (replies, expected) in [([3, 1, 1], 3), ([0, 2, 1], 2), ([0, 0, 1], 0)] {
            let mut replies = replies.into_iter();
            let request = || stream::repeat(HistoryReply::default()).take(replies.next().unwrap());
            assert_eq!(
                query(&peer, request, Instant::now() + PEER_TIMEOUT)
                    .await
                    .len(),
                expected
            );
        }
        assert_eq!(query(&peer, stream::pending, Instant::now()).await, []);
    }
}
