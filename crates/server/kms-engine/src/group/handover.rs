//! Makes a leader hand over to a follower that would do its job better.
//!
//! A leader that suspects a fault has every voter test its disk and links at the same moment. Only
//! a strictly better follower takes over, so leadership stays put when all nodes are equally bad.

use super::{
    Group,
    probes::{PROBE_INTERVAL, PROBE_TIMEOUT},
};
use futures::future::join_all;
use kms_os::write_monitor::WriteFault;
use kms_transport::{Fitness, ProbeKind};
use kms_types::{NodeId, Region};
use parking_lot::Mutex;
use std::{
    cmp::{Ordering, Reverse},
    collections::BTreeMap,
    sync::atomic::{AtomicBool, Ordering::Relaxed},
    time::Duration,
};
use tokio::time::{Instant, sleep, timeout};

const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// A follower's tests run side by side, and each ends after about `PROBE_TIMEOUT`.
const SURVEY_TIMEOUT: Duration = Duration::from_secs(3);
/// A follower must stay better for this long, because links recover one after another.
const HOLD_TIME: Duration = Duration::from_secs(4);
/// After a handover, a node lets others campaign first, and hands over again only for its storage.
const COOLDOWN: Duration = Duration::from_secs(15);
/// A disk is much slower than another if a write takes this long, and `SLOWER_FACTOR` times longer.
const SLOW_WRITE_MS: u64 = 250;
const SLOWER_FACTOR: u64 = 4;

/// A successor that lacks more committed entries would refuse, or keep the Region waiting.
const MAX_SUCCESSOR_LAG: u64 = 512;

#[derive(Debug, Default)]
pub(super) struct HandoverState {
    /// When this node last handed over by itself.
    last: Mutex<Option<Instant>>,
    is_sealed: AtomicBool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
enum HandoverReason {
    #[error("this node cannot write to its disk, or its root key is sealed")]
    Storage,
    #[error("it reaches more nodes or Regions")]
    Links,
    #[error("its disk is much faster")]
    Speed,
}

/// Runs until it is dropped.
pub async fn run_handover(group: Group) {
    loop {
        let has_successors = |metrics: &openraft::metrics::RaftServerMetrics<_>| {
            metrics.current_leader == Some(group.node())
                && metrics.membership_config.voter_ids().count() > 1
        };
        group.core.until(has_successors).await;
        let (to, reason) = tokio::select! {
            biased;
            () = group.until_not_leader() => continue,
            found = find_successor(&group) => found,
        };
        tracing::warn!("transferring leadership to node {to}: {reason}");
        *group.handover.last.lock() = Some(Instant::now());
        // Heartbeats end either way, so there is an election if the transfer fails.
        // A node with a hung disk never learns the result.
        let _ = group.elections().transfer_leader(to).await;
        group.until_not_leader().await;
    }
}

async fn find_successor(group: &Group) -> (NodeId, HandoverReason) {
    let mut better_since = BTreeMap::new();
    let mut checked_at = Instant::now();
    let mut served_all = false;
    loop {
        sleep(CHECK_INTERVAL).await;
        let has_lost_one =
            std::mem::replace(&mut served_all, group.serves_all_voters()) && !served_all;
        if better_since.is_empty() && group.storage_fault().is_none() {
            if checked_at.elapsed() < PROBE_INTERVAL && !has_lost_one {
                continue;
            }
            checked_at = Instant::now();
            if group.leads_well().await {
                continue;
            }
        }
        let better = group.better_followers().await;
        better_since.retain(|node, _| better.iter().any(|(other, _)| other == node));
        for (node, reason) in better {
            let since = better_since.entry(node).or_insert_with(Instant::now);
            if reason == HandoverReason::Storage
                || since.elapsed() >= HOLD_TIME && !group.is_cooling_down()
            {
                return (node, reason);
            }
        }
    }
}

/// Says why `follower` should lead a Region of so many voters instead of `leader`.
fn compare(leader: Fitness, follower: Fitness, voters: u64) -> Option<HandoverReason> {
    if follower.cannot_serve || follower.is_stalled || follower.voters <= voters / 2 {
        return None;
    }
    let is_faster =
        leader.write_ms > SLOW_WRITE_MS.max(follower.write_ms.saturating_mul(SLOWER_FACTOR));
    match (follower.voters, follower.regions).cmp(&(leader.voters, leader.regions)) {
        _ if leader.cannot_serve || leader.is_stalled && is_faster => Some(HandoverReason::Storage),
        Ordering::Greater => Some(HandoverReason::Links),
        Ordering::Equal if is_faster => Some(HandoverReason::Speed),
        Ordering::Equal | Ordering::Less => None,
    }
}

impl Group {
    /// Notes whether this node lacks its root key, which a leader needs for rotations and backups.
    pub fn set_sealed(&self, is_sealed: bool) {
        self.handover.is_sealed.store(is_sealed, Relaxed);
    }

    /// Returns `true` if one of `nodes` reports that it is unsealed and can write to its disk.
    pub async fn can_any_serve(&self, nodes: &[NodeId]) -> bool {
        if nodes.contains(&self.node()) && !self.storage_fitness().cannot_serve {
            return true;
        }
        let others = nodes.iter().filter(|node| **node != self.node());
        let probes = others.map(|node| self.send_probe(*node, ProbeKind::Fitness, SURVEY_TIMEOUT));
        let mut replies = join_all(probes).await.into_iter().flatten();
        replies.any(|reply| reply.fitness.is_some_and(|it| !it.cannot_serve))
    }

    /// Returns `true` if other nodes should get the first chance in an election.
    pub(super) fn is_poor_candidate(&self) -> bool {
        self.storage_fault().is_some() || self.is_cooling_down()
    }

    /// Tests this node's disk and links. Returns `None` if it may not lead at all.
    pub(super) async fn measure_fitness(&self) -> Option<Fitness> {
        let link = |voter| self.send_probe(voter, ProbeKind::Link, PROBE_TIMEOUT);
        let links = join_all(self.other_voters().into_iter().map(link));
        let (links, regions, ()) = tokio::join!(
            links,
            self.probe_regions(),
            self.probe_storage(Duration::ZERO)
        );
        self.is_admitted().then(|| Fitness {
            voters: 1 + links.iter().flatten().count() as u64,
            regions: regions.into_iter().map(u64::from).sum(),
            ..self.storage_fitness()
        })
    }

    fn storage_fitness(&self) -> Fitness {
        let mut fitness = Fitness {
            cannot_serve: self.handover.is_sealed.load(Relaxed),
            ..Fitness::default()
        };
        for (_, log) in self.logs() {
            let write_ms = u64::try_from(log.latency.as_millis()).unwrap_or(u64::MAX);
            fitness.write_ms = fitness.write_ms.max(write_ms);
            match log.fault {
                Some(WriteFault::Stalled(_)) => fitness.is_stalled = true,
                Some(WriteFault::Missing | WriteFault::Full | WriteFault::Failed) => {
                    fitness.cannot_serve = true
                }
                None => {}
            }
        }
        fitness
    }

    async fn leads_well(&self) -> bool {
        let own = self.storage_fitness();
        !own.cannot_serve
            && own.write_ms <= SLOW_WRITE_MS
            && self.serves_all_voters()
            && !self.probe_regions().await.contains(&false)
    }

    /// Returns the followers that would lead better, the best first.
    async fn better_followers(&self) -> Vec<(NodeId, HandoverReason)> {
        let ask = |node| async move {
            let reply = self
                .send_probe(node, ProbeKind::Fitness, SURVEY_TIMEOUT)
                .await;
            Some((node, reply.ok()?.fitness?))
        };
        let followers = join_all(self.other_voters().into_iter().map(ask));
        let (followers, Some(own)) = tokio::join!(followers, self.measure_fitness()) else {
            return Vec::new();
        };
        // A disk that all nodes share may have recovered while the followers tested it.
        self.probe_storage(Duration::MAX).await;
        let own = Fitness {
            voters: own.voters,
            regions: own.regions,
            ..self.storage_fitness()
        };
        let voters = 1 + followers.len() as u64;
        let mut followers: Vec<_> = followers.into_iter().flatten().collect();
        // A transfer cannot be undone, and without its log this node cannot vote for the successor.
        let lost_votes = u64::from(self.positions().log_writes().fault.is_some());
        followers
            .retain(|(node, it)| it.voters > voters / 2 + lost_votes && self.is_caught_up(*node));
        followers.sort_by_key(|(_, it)| (Reverse((it.voters, it.regions)), it.write_ms));
        let judge = |(node, fitness)| Some((node, compare(own, fitness, voters)?));
        followers.into_iter().filter_map(judge).collect()
    }

    /// Returns, for each other Region, whether this node reaches it.
    async fn probe_regions(&self) -> Vec<bool> {
        let others: Vec<Region> = {
            let state = &self.applied().state;
            let all = state
                .directory()
                .into_iter()
                .flat_map(|directory| directory.voters.keys());
            all.filter(|region| state.region() != Some(region))
                .cloned()
                .collect()
        };
        let probe = |region| async move {
            timeout(PROBE_TIMEOUT, self.core.regions.probe(&region)).await == Ok(true)
        };
        join_all(others.into_iter().map(probe)).await
    }

    fn is_caught_up(&self, node: NodeId) -> bool {
        let status = self.status();
        let needed = status
            .committed_index
            .unwrap_or_default()
            .saturating_sub(MAX_SUCCESSOR_LAG);
        status
            .members
            .iter()
            .any(|member| member.node == node && member.matched_index >= Some(needed))
    }

    fn is_cooling_down(&self) -> bool {
        self.handover
            .last
            .lock()
            .is_some_and(|at| at.elapsed() < COOLDOWN)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn all_conditions() -> Vec<Fitness> {
        let mut all = Vec::new();
        for write_ms in [1, 60, 240, 400, 1_900, 2_100, 60_000] {
            for case in 0..18 {
                all.push(Fitness {
                    write_ms,
                    is_stalled: write_ms > 2_000,
                    cannot_serve: case >= 9,
                    voters: 1 + case % 3,
                    regions: case / 3 % 3,
                });
            }
        }
        all
    }

    #[test]
    fn no_sequence_of_handovers_returns_to_its_start() {
        let mut left = all_conditions();
        while !left.is_empty() {
            let before = left.clone();
            left.retain(|leader| {
                before
                    .iter()
                    .any(|other| compare(*leader, *other, 3).is_some())
            });
            assert!(
                left.len() < before.len(),
                "these hand over in a cycle: {left:?}"
            );
        }
    }

    #[test]
    fn a_sound_follower_replaces_exactly_the_leaders_with_a_fault() {
        let sound = Fitness {
            write_ms: 1,
            voters: 3,
            regions: 2,
            ..Fitness::default()
        };
        for leader in all_conditions() {
            let is_sound = leader.write_ms < 400
                && Fitness {
                    write_ms: 1,
                    ..leader
                } == sound;
            assert_eq!(compare(leader, sound, 3).is_none(), is_sound, "{leader:?}");
        }
    }
}
