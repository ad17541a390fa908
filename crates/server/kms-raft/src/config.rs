//! openraft's run-time settings with the values that were measured for a Region
//! (docs/adr/0001).

use openraft::{Config, ConfigError, SnapshotPolicy};

/// openraft abandons a heartbeat after its heartbeat interval, and a vote after its election
/// timeout. Neither can change at run time, so both are long enough for a slow disk, and
/// [`crate::Elections`] does the timing.
const APPEND_LIMIT_MS: u64 = 2_000;
const VOTE_LIMIT_MS: u64 = 10_000;

/// The sizes that tests change.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Tuning {
    /// Entries between two snapshots.
    pub snapshot_every_entries: u64,
    /// Entries kept in the log although a snapshot covers them, for followers that are a little
    /// behind.
    pub kept_entries: u64,
    /// Most entries in one replication message.
    pub message_entries: u64,
    /// Three quarters of it are the longest time to send and install a snapshot.
    pub install_timeout_ms: u64,
}

impl Default for Tuning {
    fn default() -> Self {
        Self {
            snapshot_every_entries: 4096,
            kept_entries: 1024,
            message_entries: 64,
            // A million keys take half a minute on one machine. A receiver that has vanished is
            // noticed by its connection.
            install_timeout_ms: 3_600_000,
        }
    }
}

/// The settings of a Region's group; an impossible tuning is refused.
pub fn raft_config(region: &str, tuning: Tuning) -> Result<Config, ConfigError> {
    Config {
        cluster_name: region.to_owned(),
        enable_tick: false,
        enable_elect: false,
        heartbeat_interval: APPEND_LIMIT_MS,
        election_timeout_min: VOTE_LIMIT_MS,
        election_timeout_max: VOTE_LIMIT_MS + 1,
        // A node that comes back from a partition must not depose a working leader.
        enable_pre_vote: Some(true),
        // A restarted leader would campaign before it is admitted (A5).
        enable_leader_restore: Some(false),
        snapshot_policy: SnapshotPolicy::LogsSinceLast(tuning.snapshot_every_entries),
        max_in_snapshot_log_to_keep: tuning.kept_entries,
        // A follower this far behind is better served by a snapshot; must exceed the snapshot
        // interval.
        replication_lag_threshold: tuning
            .snapshot_every_entries
            .saturating_add(tuning.kept_entries),
        max_payload_entries: tuning.message_entries,
        install_snapshot_timeout: tuning.install_timeout_ms,
        ..Config::default()
    }
    .validate()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn defaults_are_valid() {
        let config = raft_config("us-east-1", Tuning::default()).unwrap();
        assert!(!config.enable_tick && !config.enable_elect);
        assert_eq!(config.enable_pre_vote, Some(true));
        assert_eq!(config.enable_leader_restore, Some(false));
    }
}
