//! Which backups may go.

use kms_types::Region;
use std::{collections::BTreeSet, num::NonZeroU32};

use crate::BackupName;

/// How much history is kept.
#[derive(Debug, Clone, Copy)]
pub struct Retention {
    /// Whole states, the newest included.
    pub keep: NonZeroU32,
    /// How far apart they are. What was taken in between, because leaders changed, does not count.
    pub every_s: u64,
}

/// Returns those of `names` that may be deleted now that `newest` is complete: never `newest`, and
/// never a later one. Names prove nothing, so the caller passes only files that `newest` continues.
pub fn outdated<'a>(
    names: &'a [BackupName],
    newest: &BackupName,
    retention: Retention,
) -> Vec<&'a BackupName> {
    let kept = kept(names, newest, retention);
    let region: &Region = newest.region();
    let is_earlier = |name: &&BackupName| name.region() == region && name.of_whole() < *newest;
    let mut outdated: Vec<&BackupName> = names
        .iter()
        .filter(is_earlier)
        // Changes go with the state that they follow; without it they are of no use.
        .filter(|name| !kept.contains(&name.of_whole()))
        .collect();
    // Changes first: whoever is interrupted leaves a whole state, and no changes of nothing.
    outdated.sort_by_key(|name| name.is_whole());
    outdated
}

fn kept(names: &[BackupName], newest: &BackupName, retention: Retention) -> BTreeSet<BackupName> {
    let earlier = names
        .iter()
        .filter(|name| name.is_whole() && name.region() == newest.region() && *name < newest);
    let earlier: BTreeSet<&BackupName> = earlier.collect();
    let most = usize::try_from(retention.keep.get() - 1).unwrap_or(usize::MAX);
    let mut next = newest;
    let mut kept = BTreeSet::new();
    for name in earlier.into_iter().rev() {
        let apart_ms = next.whole.region_time.millis_since(name.whole.region_time);
        // Half: no two are exactly so far apart.
        if kept.len() < most && apart_ms >= retention.every_s * 500 {
            kept.insert(name.clone());
            next = name;
        }
    }
    kept
}

#[cfg(test)]
mod tests {
    use super::*;
    use kms_types::Timestamp;

    fn name(region: &str, minute: u64) -> BackupName {
        let at = Timestamp::from_millis(1_800_000_000_000 + minute * 60_000);
        BackupName::whole(region.parse().unwrap(), at, minute)
    }

    fn gone(names: &[BackupName], newest: u64, keep: u32) -> Vec<u64> {
        let retention = Retention {
            keep: NonZeroU32::new(keep).unwrap(),
            every_s: 3_600,
        };
        let gone = outdated(names, &name("us-east-1", newest), retention);
        assert!(
            gone.iter()
                .all(|name| name.region().as_str() == "us-east-1")
        );
        gone.iter().map(|name| name.log_index()).collect()
    }

    #[test]
    fn as_many_are_kept_as_are_asked_for_and_the_newest_always() {
        let mut names: Vec<_> = [0, 60, 120, 180]
            .map(|minute| name("us-east-1", minute))
            .into();
        names.push(name("eu-west-1", 0));
        assert_eq!(gone(&names, 180, 4), [0; 0]);
        assert_eq!(gone(&names, 180, 2), [0, 60]);
        assert_eq!(gone(&names, 180, 1), [0, 60, 120]);
    }

    #[test]
    fn leaders_that_change_often_do_not_push_history_out() {
        let minutes = [0, 60, 120, 125, 130, 135, 140, 145, 150];
        let names = minutes.map(|minute| name("us-east-1", minute));
        assert_eq!(gone(&names, 150, 3), [0, 125, 130, 135, 140, 145]);
    }

    #[test]
    fn changes_go_with_the_state_that_they_follow() {
        let at = |minute: u64| Timestamp::from_millis(1_800_000_000_000 + minute * 60_000);
        let old = name("us-east-1", 0);
        let lost = name("us-east-1", 30);
        let newest = name("us-east-1", 60);
        let names = [
            old.clone(),
            old.changes(at(1), 1),
            lost.changes(at(31), 31),
            newest.clone(),
            newest.changes(at(61), 61),
        ];
        assert_eq!(gone(&names, 60, 2), [31]);
        assert_eq!(gone(&names, 60, 1), [1, 31, 0], "the whole state goes last");
    }

    #[test]
    fn what_is_later_is_of_another_history() {
        let names = [0, 60, 600, 660].map(|minute| name("us-east-1", minute));
        assert_eq!(gone(&names, 60, 1), [0]);
    }
}
