//! Keeps a group quiet while nothing is amiss.
//!
//! The consensus library's ticker compares clocks five times in a heartbeat, on every node, day and
//! night. Here a leader is told when its heartbeats are due, and a follower's ticker runs only
//! while the leader is silent. Elections begin when they would have begun anyway.

use super::Group;
use std::time::Duration;
use tokio::time::timeout;

/// Runs until it is dropped.
pub async fn run_pulse(group: Group) {
    let raft = group.raft();
    let heartbeat = Duration::from_millis(raft.config().heartbeat_interval);
    // So long after a leader's last word nobody votes for another, and no ticker finds anything
    // due.
    let lease = Duration::from_millis(raft.config().election_timeout_max);
    // Still well within that. A loss is noticed no later: followers count from the last heartbeat.
    let resting_heartbeat = heartbeat.max(lease * 2 / 3);
    loop {
        let quiet = if group.is_leader() {
            // Refused only when consensus has ended, which ends the node as well.
            let _ = raft.trigger().heartbeat().await;
            match group.core.rest.is_time_stale() {
                true => Some(resting_heartbeat),
                false => Some(heartbeat),
            }
        } else {
            let ago = group.positions().followed_ago();
            ago.and_then(|ago| lease.checked_sub(ago))
                .filter(|left| !left.is_zero())
        };
        raft.runtime_config().tick(quiet.is_none());
        // A heartbeat puts the timer off while the process is awake anyway.
        let followed = group.positions().until_followed();
        let _ = timeout(quiet.unwrap_or(heartbeat), followed).await;
    }
}
