//! The alarm of a follower whose backup directory is not the leader's. Each directory would hold
//! only the times in which its node has led, and a recovery from it would lose the rest.

use kms_archive::{Archive, BackupName};
use kms_state::State;
use kms_types::Timestamp;
use std::time::Duration;
use tokio::time::Instant;

use crate::telemetry::task_alarms;

const TASK: &str = "find the leader's backups";
/// The leader backs up every entry within a minute, and NFS may cache a listing for another.
const MAX_LAG: Duration = Duration::from_secs(130);
/// The time that a new leader has for its first backup.
const GRACE: Duration = Duration::from_secs(70);
const CHECK_EVERY: Duration = Duration::from_secs(20);
/// An alarm should end soon after its cause.
const AGAIN_AFTER: Duration = Duration::from_secs(5);

/// The checks since this node follows a leader.
pub(super) struct SharedFolderWatch {
    next: Instant,
    /// When this node began to follow, or last found the backups.
    found: Instant,
}

impl SharedFolderWatch {
    pub(super) fn new() -> Self {
        let now = Instant::now();
        Self {
            next: now,
            found: now,
        }
    }

    /// `every` is the interval of full backups.
    pub(super) async fn check(&mut self, archive: &Archive, state: &State, every: Duration) {
        let now = Instant::now();
        let Some(region) = state.region().filter(|_| now >= self.next) else {
            return;
        };
        let stored = archive
            .list_prefix(region.as_str())
            .await
            .unwrap_or_default();
        let names = stored.iter().flat_map(|it| it.name.parse::<BackupName>());
        let newest = names
            .filter(|it| it.region() == region)
            .map(|it| it.region_time())
            .max();
        self.next = now + AGAIN_AFTER;
        if is_current(newest, state.region_time()) {
            self.next = now + CHECK_EVERY;
            self.found = self.next;
            task_alarms::clear(TASK);
        } else if now >= self.found + GRACE.min(every + AGAIN_AFTER) {
            let advice = format!(
                "`{}` has no recent backup of this Region. If the leader writes them, mount its \
                 directory here too. If you collect them from every node, set `allow_unshared = true` \
                 in [backup]",
                archive.location()
            );
            task_alarms::raise(TASK, &advice);
        }
    }
}

impl Drop for SharedFolderWatch {
    fn drop(&mut self) {
        task_alarms::clear(TASK);
    }
}

/// Region time advances only with log entries.
fn is_current(newest: Option<Timestamp>, now: Timestamp) -> bool {
    newest.is_some_and(|it| Duration::from_millis(now.millis_since(it)) < MAX_LAG)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_files_of_an_earlier_leadership_do_not_count() {
        let at = |s: u64| Timestamp::from_millis(s * 1000);
        for (newest, expected) in [
            (None, false),
            (Some(600), false),
            (Some(930), true),
            (Some(1010), true),
        ] {
            assert_eq!(is_current(newest.map(at), at(1000)), expected);
        }
    }
}
