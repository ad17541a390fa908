//! Records the history id of every peer Region, and raises an alarm when a peer shows another one
//! (invariant A5).
//!
//! The record is the evidence that blocks a second founding of that peer. A peer's answer is not
//! signed, so it never stops this Region; signed positions exclude a Region that has gone back.

use bytes::Bytes;
use futures::{StreamExt, future::join_all};
use kms_engine::{entropy::OsEntropy, group::Group, region_driver::RegionHandle};
use kms_pki::TlsPeer;
use kms_raft::{NodeHistory, blocking};
use kms_state::State;
use kms_transport::{
    RegionHandler, RegionRefusal, TonicRegionLink, async_trait,
    region_messages::{HistoryReply, RememberReply, RememberRequest},
};
use kms_types::{Entropy, Incarnation, Region};
use parking_lot::Mutex;
use std::{collections::BTreeMap, sync::Arc, time::Duration};
use tokio::time::{Instant, sleep};

use super::{
    clone_watch::CloneWatch,
    denials::DenialSummary,
    rollback_check::RollbackCheck,
    shared_digests::{self, Differences, Digests},
};

/// A new leader asks often at first, so that Regions founded together know each other at once.
const FIRST_INTERVAL: Duration = Duration::from_millis(200);
/// Also the interval at which peers' positions are stored, which the manual states.
const INTERVAL: Duration = Duration::from_secs(5);
/// Digests take at most a hundredth of the time.
const DIGEST_PAUSE_FACTOR: u32 = 100;

/// The leader's comparison of histories and shared data with other Regions.
pub(crate) struct PeerHistories {
    group: Group,
    link: Arc<TonicRegionLink>,
    rollback: Arc<RollbackCheck>,
    alarms: Mutex<BTreeMap<Region, String>>,
    /// With the interval at which they are computed.
    digests: Mutex<(Digests, Duration)>,
    differences: Mutex<BTreeMap<Region, Differences>>,
    clones: Mutex<BTreeMap<Region, CloneWatch>>,
}

#[async_trait]
impl RegionHandler for PeerHistories {
    async fn deliver(&self, from: &TlsPeer, message: Bytes) -> Result<(), RegionRefusal> {
        RegionHandler::deliver(&self.group, from, message).await
    }

    async fn remember(&self, from: &TlsPeer, growth: RememberRequest) -> RememberReply {
        self.group.remember(from, growth).await
    }

    fn histories(
        &self,
        from: &Region,
        incarnation: Incarnation,
        leader_nonce: u64,
    ) -> HistoryReply {
        let mut reply = self.group.histories(from, incarnation, leader_nonce);
        reply.digests = self.digests.lock().0.clone().into_iter().collect();
        if leader_nonce == 0 {
            // The caller is back, and waits for this Region's messages.
            self.link.reset_backoff(from);
            let state = &self.group.applied().state;
            DenialSummary::for_caller(state, from, incarnation).write_to(&mut reply);
        } else {
            let mut clones = self.clones.lock();
            clones
                .entry(from.clone())
                .or_default()
                .note_call(leader_nonce, Instant::now());
        }
        reply
    }
}

impl PeerHistories {
    pub(crate) fn new(
        group: Group,
        link: Arc<TonicRegionLink>,
        rollback: Arc<RollbackCheck>,
    ) -> Self {
        Self {
            group,
            link,
            rollback,
            alarms: Mutex::default(),
            digests: Mutex::default(),
            differences: Mutex::default(),
            clones: Mutex::default(),
        }
    }

    /// Returns an alarm for each peer that disagrees about a history or shared data, or runs twice.
    pub(crate) fn alarms(&self) -> Vec<String> {
        let mut alarms: Vec<_> = self.alarms.lock().values().cloned().collect();
        for (peer, differences) in self.differences.lock().iter() {
            alarms.extend(differences.alarms(peer));
        }
        for (peer, watch) in self.clones.lock().iter() {
            alarms.extend(watch.has_clone(Instant::now()).then(|| {
                format!("two copies of Region `{peer}` are running: stop the clone or the old one")
            }));
        }
        alarms
    }

    /// Runs until it is dropped.
    pub(crate) async fn run(self: Arc<Self>, driver: RegionHandle) {
        self.rollback.run_at_startup(&self.link).await;
        loop {
            self.group.until_leader().await;
            // Separate loops, so that a silent peer does not delay the others' positions.
            let store_positions = async {
                loop {
                    sleep(INTERVAL).await;
                    driver.store_positions();
                }
            };
            tokio::select! {
                () = self.group.until_not_leader() => {}
                () = store_positions => {}
                () = self.compute_digests() => {}
                () = self.ask_peers() => {}
            }
            self.alarms.lock().clear();
            self.differences.lock().clear();
            self.digests.lock().0.clear();
        }
    }

    async fn compute_digests(&self) {
        let mut digested = State::new();
        loop {
            let pause = self.digests.lock().1;
            sleep(INTERVAL.max(pause)).await;
            let state = self.group.applied().state.clone();
            let known = self.digests.lock().0.clone();
            if known.is_empty() {
                digested = State::new();
            }
            let earlier = std::mem::replace(&mut digested, state.clone());
            if state.is_excluded() {
                self.digests.lock().0.clear();
            } else if !shared_digests::is_unchanged(&earlier, &state) {
                let computed = blocking(move || {
                    let began = Instant::now();
                    let digests = shared_digests::update(known, &earlier, &state);
                    (digests, INTERVAL.max(began.elapsed() * DIGEST_PAUSE_FACTOR))
                });
                let computed = computed.await.unwrap_or_default();
                *self.digests.lock() = computed;
            }
        }
    }

    async fn ask_peers(&self) {
        let nonce = u64::from_be_bytes((&mut OsEntropy as &mut dyn Entropy).array());
        let mut interval = FIRST_INTERVAL;
        loop {
            if self.group.hears_its_region() {
                self.compare_all(nonce).await;
            }
            sleep(interval).await;
            interval = (interval * 3 / 2).min(INTERVAL);
        }
    }

    async fn compare_all(&self, nonce: u64) {
        let state = self.group.applied().state.clone();
        let (Some(directory), Some(own)) = (state.directory(), state.incarnation()) else {
            return;
        };
        self.alarms
            .lock()
            .retain(|peer, _| directory.voters.contains_key(peer));
        self.differences
            .lock()
            .retain(|peer, _| directory.voters.contains_key(peer));
        if !state.is_in_directory() {
            return;
        }
        let peers = directory.voters.iter();
        let peers =
            peers.filter(|(peer, _)| state.region() != Some(peer) && !state.is_isolated_from(peer));
        let compared = peers.map(async |(peer, voter)| {
            // A rolled-back Region keeps calling, so that its peers notice if it is a clone.
            let replies: Vec<_> = self.link.histories(peer, own, nonce).collect().await;
            for reply in &replies {
                self.rollback.judge(peer, reply).await;
            }
            self.compare_digests(peer, &replies);
            if !state.is_excluded() {
                self.compare(&state, peer, voter.incarnation, &replies)
                    .await;
            }
        });
        join_all(compared).await;
    }

    fn compare_digests(&self, peer: &Region, replies: &[HistoryReply]) {
        if let Some(reply) = replies.iter().find(|reply| !reply.digests.is_empty()) {
            let theirs = reply.digests.clone().into_iter().collect();
            let (own, interval) = self.digests.lock().clone();
            let mut differences = self.differences.lock();
            let of_peer = differences.entry(peer.clone()).or_default();
            of_peer.compare(&own, &theirs, Instant::now(), interval * 4);
        }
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
            (None, None) => return drop(self.alarms.lock().remove(peer)),
        };
        self.alarms.lock().insert(peer.clone(), alarm);
    }
}
