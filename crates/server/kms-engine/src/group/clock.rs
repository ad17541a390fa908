//! Region time: the leader samples the voters' clocks and proposes their median.
//!
//! A wrong clock on one node moves Region time by nothing: the median of a majority lies between
//! two right ones, and `apply` never moves it back. Without answers of a majority Region time
//! stands still.
//!
//! When the median itself jumps, because most clocks are wrong or the Region was off, calls are
//! dated by it at once, and Region time waits for somebody who confirms it: most of the other
//! Regions, or an operator who has seen what falls due (K5, docs/adr/0037).

use super::{Group, GroupParts, leader::Leader, rested_ms, rules};
use crate::rounds::next_round;
use futures::{StreamExt, stream::FuturesUnordered};
use kms_raft::Applied;
use kms_state::{Command, Origin, Proposal, RegionClock, State};
use kms_types::{Entropy, NodeId, ProposalId, Timestamp, limits::MOST_CLOCK_STEP_MS};
use openraft::async_runtime::WatchReceiver;
use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};
use tokio::time::{MissedTickBehavior, interval};

/// How often Region time moves.
const INTERVAL: Duration = Duration::from_secs(1);
/// After so many ticks without a call the Region rests (rest.rs).
const TICKS_BEFORE_REST: u64 = 3;
/// Then every tenth is made, by which deadlines go on.
const RESTING_TICK_EVERY: u64 = 10;
/// Clocks that differ by no more agree.
const AGREEING_MS: u64 = 100;
/// Longest wait for one clock: an answer is older by up to this than it says.
const SAMPLE_TIMEOUT: Duration = Duration::from_millis(300);
/// A tick that is not committed by then is old anyway.
const TICK_DEADLINE: Duration = Duration::from_millis(800);

/// Completes when the Region has a time, or is to get its first.
///
/// A new Region serves from its first tick on. That comes with the first round in which the tasks
/// that look once a second find a Region to lead: they take up its root key and begin its backups.
/// A Region that joins a local cluster does not wait, because a request may be waiting for it.
pub async fn until_time_begins(group: &Group) {
    let first_round = async {
        next_round(INTERVAL).await;
        while group.leader().is_none() || !group.applied().state.is_bootstrapped() {
            next_round(INTERVAL).await;
        }
    };
    let mut applied = group.watch_applied();
    let has_time = |applied: &Arc<Applied>| applied.state.region_time() != Timestamp::default();
    tokio::select! {
        // No round is waited for then: elected meanwhile, this node would date calls by that time.
        _ = applied.wait_for(|it| has_time(it) || is_added_in_tests(&it.state)) => {}
        () = first_round => {}
    }
}

/// Runs until it is dropped. Every node runs it; only the leader does anything. `entropy` names the
/// proposals.
pub async fn run_region_clock(group: Group, mut entropy: impl Entropy + Send) {
    let mut ticks = interval(INTERVAL);
    // A node that stood still ticks once, and not for every second that it missed.
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut applied = group.watch_applied();
    // A new Region serves from its first tick on.
    let is_bootstrapped = |applied: &Arc<Applied>| applied.state.is_bootstrapped();
    if applied.wait_for(is_bootstrapped).await.is_err() {
        // Consensus has ended, and the node ends with it.
        return std::future::pending().await;
    }
    let rest = &group.core.rest;
    let mut quiet_ticks = 0;
    loop {
        if !group.is_leader() {
            rest.begin();
            group.until_leader().await;
            rest.disturb();
        }
        tokio::select! {
            biased;
            () = rest.until_disturbed() => ticks.reset(),
            _ = ticks.tick() => {}
        }
        quiet_ticks = if rest.take_calls() {
            0
        } else {
            quiet_ticks + 1
        };
        if !group.is_leader() {
            continue;
        }
        if quiet_ticks < TICKS_BEFORE_REST {
            tick(&group, &mut entropy).await;
            // Also if it failed: time stands still then, as it does for a Region that never rested.
            rest.end();
        } else {
            rest.begin();
            if quiet_ticks % RESTING_TICK_EVERY == 0 {
                tick(&group, &mut entropy).await;
            }
        }
    }
}

async fn tick(group: &Group, entropy: &mut (dyn Entropy + Send)) {
    let Some(now) = group.core.median_clock().await else {
        tracing::warn!("cannot read the clocks of a majority of voters; Region time is paused");
        return;
    };
    let state = group.applied().state.clone();
    // Both without the offset of a virtual clock, which `apply` adds (docs/adr/0008).
    if now == state.outside_time() {
        return;
    }
    // Local clusters of one Region sleep with the laptop that they run on, and nobody else confirms
    // that a night has passed.
    if is_alone_in_tests(&state) {
        group.confirm_time(group.core.clock.of_machine());
    }
    let proposal = Proposal {
        id: proposal_id(entropy),
        origin: Origin::Service {
            node: group.core.node,
        },
        expect: None,
        command: next(&state, now, group.confirmed_time.get()),
    };
    if let Err(error) = group.propose_within(proposal, TICK_DEADLINE).await {
        tracing::debug!(%error, "cannot advance Region time");
    }
}

/// The latest time, by clocks outside, that somebody beside this Region's own clocks has shown.
#[derive(Debug, Default)]
pub(super) struct ConfirmedTime(AtomicU64);

impl ConfirmedTime {
    fn get(&self) -> Timestamp {
        Timestamp::from_millis(self.0.load(Ordering::Relaxed))
    }
}

impl Group {
    /// How far this node's clock is ahead of the median of its Region's, to some seconds. Not known
    /// while it is cut off, or applies ticks of long ago.
    pub fn clock_error_ms(&self) -> Option<i64> {
        let applied = self.applied();
        let committed = self.core.raft.metrics().borrow_watched().cluster_committed;
        let is_level = committed.is_some_and(|last| last.index <= applied.index);
        let is_known = is_level && self.hears_its_region() && applied.ticked_at.is_some();
        let median = applied
            .state
            .outside_time()
            .plus_millis(rested_ms(&applied));
        let own = self.core.clock.now().as_millis();
        own.checked_signed_diff(median.as_millis())
            .filter(|_| is_known)
    }

    /// Lets Region time follow its clocks as far as this, while this node leads.
    pub fn confirm_time(&self, outside: Timestamp) {
        let ConfirmedTime(newest) = &*self.confirmed_time;
        newest.fetch_max(outside.as_millis(), Ordering::Relaxed);
    }
}

/// How Region time follows its clocks.
fn next(state: &State, clocks: Timestamp, confirmed: Timestamp) -> Command {
    let region_time = state.region_time();
    let known = state.clock().clocks(region_time).max(confirmed);
    let is_first = region_time == Timestamp::default();
    match is_first || clocks.millis_since(known) <= MOST_CLOCK_STEP_MS {
        true => Command::Tick { now: clocks },
        false => Command::ShowClocks { now: clocks },
    }
}

fn is_added_in_tests(state: &State) -> bool {
    matches!(state.clock(), RegionClock::Virtual { .. })
        && state.directory().is_some_and(|it| it.generation > 1)
}

fn is_alone_in_tests(state: &State) -> bool {
    matches!(state.clock(), RegionClock::Virtual { .. })
        && state
            .directory()
            .is_none_or(|directory| directory.voters.len() <= 1)
}

fn proposal_id(entropy: &mut (dyn Entropy + Send)) -> ProposalId {
    let mut bytes = [0; 16];
    entropy.fill(&mut bytes);
    ProposalId::from_random(bytes)
}

impl GroupParts {
    /// None unless a majority of the voters answers.
    pub(super) async fn median_clock(&self) -> Option<Timestamp> {
        let voters: Vec<NodeId> = self.raft.voter_ids().collect();
        let asked = voters.iter().map(|voter| self.sample(*voter));
        let mut answers: FuturesUnordered<_> = asked.collect();
        let mut samples = Vec::new();
        while let Some(answer) = answers.next().await {
            samples.extend(answer);
            // Calls may wait for this tick, and the voter that is still silent may be the leader
            // that was lost.
            if self.rest.is_time_stale()
                && let Some(time) = agreed(&mut samples, voters.len())
            {
                return Some(time);
            }
        }
        median(samples, voters.len())
    }

    async fn sample(&self, voter: NodeId) -> Option<Timestamp> {
        // Not about leading: it tells this node from one that has to be called.
        match self.find_leader(Some(voter))? {
            Leader::Here => Some(self.clock.now()),
            Leader::There(id, peer) => self
                .client
                .clock(
                    id,
                    &peer,
                    SAMPLE_TIMEOUT.max(self.elections.timing().timeout()),
                )
                .await
                .ok(),
        }
    }
}

/// The earliest time of a majority that agrees: whatever the others show, the median of all lies
/// among these.
fn agreed(samples: &mut [Timestamp], voters: usize) -> Option<Timestamp> {
    samples.sort_unstable();
    samples.windows(voters / 2 + 1).find_map(|majority| {
        let earliest = *majority.first()?;
        (majority.last()?.millis_since(earliest) <= AGREEING_MS).then_some(earliest)
    })
}

/// The lower median, if a majority of the voters answered.
fn median(mut samples: Vec<Timestamp>, voters: usize) -> Option<Timestamp> {
    // A minority could be all wrong, and nobody would outvote it.
    if samples.len() * 2 <= voters {
        return None;
    }
    samples.sort_unstable();
    rules::median(&samples)
}

#[cfg(test)]
mod tests {
    use super::*;
    use kms_state::Directory;
    use kms_types::{DeploymentId, Incarnation};

    fn median_of(samples: &[u64], voters: usize) -> Option<u64> {
        median(
            samples
                .iter()
                .map(|ms| Timestamp::from_millis(*ms))
                .collect(),
            voters,
        )
        .map(Timestamp::as_millis)
    }

    #[test]
    fn a_jump_waits_for_somebody_beside_the_own_clocks() {
        let at = Timestamp::from_millis;
        let mut state = State::new();
        let mut apply = |index, command| {
            let proposal = Proposal {
                id: ProposalId::from_random([index; 16]),
                origin: Origin::Service { node: 1 },
                expect: None,
                command,
            };
            state.apply(index.into(), &proposal);
        };
        apply(
            1,
            Command::Bootstrap {
                identity_key: None,
                deployment: DeploymentId::from_random([1; 16]),
                region: "us-east-1".parse().unwrap(),
                incarnation: Incarnation::from_random([2; 16]),
                directory: Directory::default(),
                domain_keys: Vec::new(),
                level: kms_state::Level::NEWEST,
                clock: RegionClock::Real,
            },
        );
        apply(2, Command::Tick { now: at(1_000) });
        let follows = |clocks, confirmed| {
            let command = next(&state, at(clocks), at(confirmed));
            matches!(command, Command::Tick { .. })
        };
        let week = 7 * 86_400_000;
        assert!(follows(2_000, 0) && follows(3_600_000, 0) && follows(500, 0));
        assert!(!follows(week, 0));
        assert!(!follows(week, week - 2 * MOST_CLOCK_STEP_MS));
        assert!(follows(week, week - 5_000));
    }

    #[test]
    fn the_median_is_the_lower_one() {
        assert_eq!(median_of(&[30, 10, 20], 3), Some(20));
        assert_eq!(median_of(&[30, 10], 3), Some(10));
        assert_eq!(median_of(&[10], 1), Some(10));
        assert_eq!(median_of(&[40, 30, 20, 10], 5), Some(20));
    }

    #[test]
    fn one_wrong_clock_moves_nothing() {
        assert_eq!(median_of(&[10, 11, u64::MAX], 3), Some(11));
        assert_eq!(median_of(&[0, 10, 11], 3), Some(10));
    }

    #[test]
    fn only_a_majority_that_agrees_need_not_wait_for_the_others() {
        let agreed_of = |samples: &[u64], voters| {
            let mut samples: Vec<_> = samples
                .iter()
                .copied()
                .map(Timestamp::from_millis)
                .collect();
            agreed(&mut samples, voters).map(Timestamp::as_millis)
        };
        assert_eq!(agreed_of(&[1_050, 1_000], 3), Some(1_000));
        assert_eq!(agreed_of(&[5, 1_000, 1_020, 1_010], 5), Some(1_000));
        assert_eq!(agreed_of(&[5, 1_000], 3), None);
        assert_eq!(agreed_of(&[1_000], 3), None);
        assert_eq!(agreed_of(&[1_000, 1_000], 4), None);
    }

    #[test]
    fn a_minority_has_no_median() {
        assert_eq!(median_of(&[10], 3), None);
        assert_eq!(median_of(&[10, 20], 4), None);
        assert_eq!(median_of(&[], 0), None);
    }
}
