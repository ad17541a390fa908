//! Records the history id of every peer Region, and raises an alarm when a peer shows another one
//! (invariant A5).
//!
//! The record is the evidence that blocks a second founding of that peer. A peer's answer is not
//! signed, so it never stops this Region; signed positions exclude a Region that has gone back.

use futures::future::join_all;
use kms_engine::group::Group;
use kms_raft::NodeHistory;
use kms_state::{Level, State};
use kms_transport::{TonicRegionLink, region_messages::HistoryReply};
use kms_types::{Incarnation, Region};
use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};
use tokio::time::sleep;

/// A new leader asks often at first, so that Regions founded together know each other at once.
const FIRST_INTERVAL: Duration = Duration::from_millis(200);
const MAX_INTERVAL: Duration = Duration::from_secs(15);

/// The leader's comparison of histories with other Regions.
pub(crate) struct PeerHistories {
    group: Group,
    link: Arc<TonicRegionLink>,
    alarms: Mutex<BTreeMap<Region, String>>,
}

impl PeerHistories {
    pub(crate) fn new(group: Group, link: Arc<TonicRegionLink>) -> Self {
        Self {
            group,
            link,
            alarms: Mutex::default(),
        }
    }

    /// Returns one alarm for each peer that disagrees about a history.
    pub(crate) fn alarms(&self) -> Vec<String> {
        self.lock_alarms().values().cloned().collect()
    }

    /// Runs until it is dropped.
    pub(crate) async fn run(self: Arc<Self>) {
        loop {
            self.group.until_leader().await;
            let mut interval = FIRST_INTERVAL;
            while self.group.is_leader() {
                self.compare_all().await;
                sleep(interval).await;
                interval = (interval * 3 / 2).min(MAX_INTERVAL);
            }
            self.lock_alarms().clear();
        }
    }

    async fn compare_all(&self) {
        let state = self.group.applied().state.clone();
        let (Some(directory), Some(own)) = (state.directory(), state.incarnation()) else {
            return;
        };
        self.lock_alarms()
            .retain(|peer, _| directory.voters.contains_key(peer));
        if state.level() < Level::HISTORY_ID || state.is_excluded() {
            return;
        }
        let peers = directory.voters.iter();
        let peers =
            peers.filter(|(peer, _)| state.region() != Some(peer) && !state.is_isolated_from(peer));
        let compared = peers.map(async |(peer, voter)| {
            let replies = self.link.histories(peer, own).await;
            self.compare(&state, peer, voter.incarnation, &replies)
                .await;
        });
        join_all(compared).await;
    }

    async fn compare(
        &self,
        state: &State,
        peer: &Region,
        incarnation: Incarnation,
        replies: &[HistoryReply],
    ) {
        let current = replies
            .iter()
            .filter(|reply| reply.incarnation.parse() == Ok(incarnation));
        let shown: Vec<_> = current
            .filter_map(|reply| match reply.history.parse() {
                Ok(NodeHistory::Known(history)) => Some(history),
                _ => None,
            })
            .collect();
        // A peer that could not be compared keeps its last alarm.
        let Some(first) = shown.first() else {
            return;
        };
        let Some(recorded) = state.history_of(peer, incarnation) else {
            return self.group.propose_history(peer, incarnation, *first).await;
        };
        let remembered = replies
            .iter()
            .filter_map(|reply| reply.caller_history.parse().ok());
        let mut other_own = remembered.filter(|id| state.history().is_some_and(|own| own != *id));
        let alarm = match (
            shown.iter().find(|it| it.id != recorded.id),
            other_own.next(),
        ) {
            (Some(other), _) => format!(
                "Region `{peer}` runs history {}, but its history is {}: it was founded or \
                 restored twice. Stop the nodes of the wrong history",
                other.id, recorded.id
            ),
            (None, Some(other)) => format!(
                "Region `{peer}` knows this Region by history {other}: this Region was founded or \
                 restored twice. Stop the nodes of the wrong history"
            ),
            (None, None) => return drop(self.lock_alarms().remove(peer)),
        };
        self.lock_alarms().insert(peer.clone(), alarm);
    }

    fn lock_alarms(&self) -> MutexGuard<'_, BTreeMap<Region, String>> {
        self.alarms.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
