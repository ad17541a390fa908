//! The alarm of a Region without continuous backups: key material that no manual backup has.

use kms_state::{BackupMark, Level, Notice, State};
use kms_types::{AccountId, Timestamp};

use super::watch::LATE_AFTER;

/// The name of the notice that holds the mark of the newest manual backup.
pub(crate) const NOTICE: &str = "manual backup";

/// Returns the mark that a backup of this state has.
pub(crate) fn mark_of(state: &State) -> BackupMark {
    mark(material_times(state))
}

/// Returns the mark of the newest manual backup.
pub(crate) fn recorded_mark(state: &State) -> BackupMark {
    match state.notice(NOTICE) {
        Some(Notice::BackedUp(mark)) => *mark,
        _ => BackupMark::default(),
    }
}

/// Returns the alarm, if key material has gone five minutes without a backup.
pub(crate) fn alarm(state: &State, now: Timestamp) -> Option<String> {
    let is_late = |at: Timestamp| u128::from(now.millis_since(at)) > LATE_AFTER.as_millis();
    // Below that level no backup can be recorded. A recovered Region has as long as a new key.
    if state.level() < Level::MANUAL_BACKUP_MARK || !state.running_since().is_some_and(is_late) {
        return None;
    }
    let oldest =
        oldest_missing(material_times(state), recorded_mark(state)).filter(|at| is_late(*at))?;
    Some(format!(
        "no backup has the key material from {} on, so lost disks would lose it: add [backup] to the \
         configuration, or run `meridian backup create`. `no_backups = true` accepts that loss",
        oldest.to_rfc3339()
    ))
}

/// Returns when each material that only a backup can bring back came into this Region.
fn material_times(state: &State) -> impl Iterator<Item = Timestamp> {
    let keys = state.keys().filter(|key| key.account != AccountId::SYSTEM);
    keys.flat_map(|key| {
        let later = key.materials.iter().map(|material| material.created_at);
        later
            .filter(|at| *at > key.created_at)
            .chain([key.created_at])
    })
}

fn mark(times: impl Iterator<Item = Timestamp>) -> BackupMark {
    times.fold(BackupMark::default(), |mark, at| BackupMark {
        newest: mark.newest.max(at),
        count: mark.count + 1,
    })
}

fn oldest_missing(times: impl Iterator<Item = Timestamp>, mark: BackupMark) -> Option<Timestamp> {
    let (older, newer): (Vec<_>, Vec<_>) = times.partition(|at| *at <= mark.newest);
    match older.len() as u64 > mark.count {
        true => Some(mark.newest),
        false => newer.into_iter().min(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn exactly_the_material_after_a_backup_is_missing_even_within_one_tick_of_region_time() {
        let times = [1, 1, 2, 5, 5, 5, 9].map(Timestamp::from_millis);
        for backed_up in 0..=times.len() {
            for created in backed_up..=times.len() {
                let mark = mark(times[..backed_up].iter().copied());
                let missing = oldest_missing(times[..created].iter().rev().copied(), mark);
                assert_eq!(missing.as_ref(), times[backed_up..created].first());
            }
        }
        let late_replica = times.into_iter().chain([Timestamp::from_millis(3)]);
        assert!(oldest_missing(late_replica, mark(times.into_iter())).is_some());
    }
}
