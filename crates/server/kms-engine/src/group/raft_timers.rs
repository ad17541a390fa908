//! Sends a leader's heartbeats, ends its failed transfers, and starts a follower's elections.
//!
//! openraft's own timers are off, because their timeouts cannot adapt to a slow machine.
//! docs/adr/0001-consensus-library.md lists their duties.

use super::{Group, membership::TRANSFER_TIMEOUT, outages::QuorumEvent};
use crate::entropy::OsEntropy;
use kms_raft::Vote;
use kms_types::Entropy;
use openraft::async_runtime::WatchReceiver;
use std::time::Duration;
use tokio::time::{Instant, sleep_until, timeout_at};

/// Whatever the election timeout, a node that is silent for seconds counts as unreachable.
const MAX_HEARTBEAT_INTERVAL: Duration = Duration::from_millis(500);

/// Runs until it is dropped.
pub async fn run_raft_timers(group: Group) {
    // A candidate promises its vote, which it may do only once it is admitted (A5).
    group.until_admitted().await;
    loop {
        tokio::select! {
            biased;
            () = group.until_leader() => {}
            () = campaign_when_due(&group) => {}
        }
        tokio::select! {
            biased;
            () = group.until_not_leader() => {}
            () = send_heartbeats(&group) => {}
        }
    }
}

async fn send_heartbeats(group: &Group) {
    let elections = group.elections();
    loop {
        // Refused only when consensus has ended, which ends the node as well.
        let _ = group.raft().trigger().heartbeat().await;
        let _ = elections.expire_transfer(TRANSFER_TIMEOUT).await;
        group.note_quorum(elections.quorum_silence().map(QuorumEvent::Heartbeat));
        // A loss is noticed no later in an idle Region: followers count from the last heartbeat.
        let thirds = if group.core.rest.is_time_stale() {
            2
        } else {
            1
        };
        let interval = elections.timing().timeout() * thirds / 3;
        let due = Instant::now() + interval.min(MAX_HEARTBEAT_INTERVAL);
        sleep_until(due).await;
        elections.note_wakeup(due);
    }
}

async fn campaign_when_due(group: &Group) {
    let elections = group.elections();
    let mut role = group.raft().server_metrics();
    let mut timer = ElectionTimer::new(role.borrow_watched().vote);
    let is_only_voter = || group.raft().voter_ids().eq([group.node()]);
    // No other voter would refuse its outdated log, and the Region would have two leaders.
    let is_replaying = || is_only_voter() && group.has_outdated_membership();
    if is_only_voter() && !is_replaying() {
        let _ = elections.campaign(timer.vote).await;
    }
    loop {
        timer.observe(role.borrow_watched().vote);
        group.note_quorum(group.positions().followed_ago().map(QuorumEvent::Heartbeat));
        let due = timer.due(group);
        // A heartbeat puts the timer off while the process is awake anyway.
        let is_due = tokio::select! {
            biased;
            Ok(()) = role.changed() => false,
            heard = timeout_at(due, group.positions().until_followed()) => heard.is_err(),
        };
        elections.note_wakeup(due);
        if !is_due || timer.due(group) > Instant::now() {
            continue;
        }
        // The metrics show the stored vote. The current one is newer while it is being stored, and
        // older on a leader that has restarted.
        match elections.current_vote().await {
            Ok(vote) if vote > timer.vote => timer.observe(vote),
            // A node that cannot campaign says why in its readiness.
            Ok(vote) if group.is_admitted() && !is_replaying() => {
                _ = elections.campaign(vote).await
            }
            _ => {}
        }
        timer.restart();
    }
}

struct ElectionTimer {
    vote: Vote,
    /// When the vote last changed, or this node last campaigned.
    since: Instant,
    /// Between 0.5 and 1, so that nodes campaign one after another.
    jitter: f64,
    /// The terms that have begun since this node last heard a leader. Pre-votes begin none, so a
    /// partition does not slow down the election after it.
    terms: u32,
}

impl ElectionTimer {
    fn new(vote: Vote) -> Self {
        Self {
            vote,
            since: Instant::now(),
            jitter: draw_jitter(),
            terms: 0,
        }
    }

    fn restart(&mut self) {
        self.since = Instant::now();
        self.jitter = draw_jitter();
    }

    fn observe(&mut self, vote: Vote) {
        if vote > self.vote {
            self.terms = self
                .terms
                .saturating_add((vote.leader_id.term > self.vote.leader_id.term).into());
            self.vote = vote;
            self.restart();
        }
    }

    fn due(&mut self, group: &Group) -> Instant {
        let timing = group.elections().timing();
        let heard_at = group
            .positions()
            .followed_ago()
            .map(|ago| Instant::now() - ago);
        if heard_at > Some(self.since) {
            self.terms = 0;
        }
        let lost_at = heard_at.map_or(self.since, |at| self.since.max(at + timing.timeout()));
        // The extension also lets the node with the fastest disk go first.
        let extension = timing.extension(group.elections().delay(), self.terms.saturating_sub(1));
        let handicap = timing.timeout() * if group.is_poor_candidate() { 3 } else { 0 };
        lost_at + (timing.timeout() + extension).mul_f64(self.jitter) + handicap
    }
}

fn draw_jitter() -> f64 {
    let [byte] = (&mut OsEntropy as &mut dyn Entropy).array();
    0.5 + f64::from(byte) / 512.0
}
