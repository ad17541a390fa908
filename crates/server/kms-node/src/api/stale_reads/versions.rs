//! Keeps recent versions of a state, and decides which one a request sees.

use kms_os::staleness::Staleness;
use std::{
    collections::VecDeque,
    sync::{
        Arc,
        atomic::{AtomicU32, Ordering::Relaxed},
    },
};

/// Older changes become visible, whatever the fault says.
const MAX_VERSIONS: usize = 1_000;

/// Oldest first.
pub(super) struct Versions<S>(VecDeque<Arc<Version<S>>>);

struct Version<S> {
    state: S,
    created_ms: u64,
    /// The number of requests that depended on this version or a later one while it was hidden.
    misses: AtomicU32,
}

/// The newest visible version, followed by the hidden ones.
pub(super) struct HiddenVersions<S> {
    versions: Vec<Arc<Version<S>>>,
    alternate: bool,
}

impl<S> Versions<S> {
    pub(super) fn new() -> Self {
        Self(VecDeque::new())
    }

    pub(super) fn newest(&self) -> Option<&S> {
        self.0.back().map(|version| &version.state)
    }

    pub(super) fn push(&mut self, state: S, created_ms: u64) {
        if self.0.len() == MAX_VERSIONS {
            self.0.pop_front();
        }
        self.0.push_back(Arc::new(Version {
            state,
            created_ms,
            misses: AtomicU32::new(0),
        }));
    }

    pub(super) fn hidden(&self, staleness: &Staleness) -> HiddenVersions<S> {
        let visible = self.0.iter().rposition(|version| {
            version.created_ms < staleness.since_ms
                || staleness
                    .requests
                    .is_some_and(|limit| version.misses.load(Relaxed) >= limit)
        });
        HiddenVersions {
            versions: self.0.iter().skip(visible.unwrap_or(0)).cloned().collect(),
            alternate: staleness.alternate,
        }
    }
}

impl<S> HiddenVersions<S> {
    /// Returns a request's result in the visible version, if it is to miss a hidden change.
    pub(super) fn stale_result<T>(
        &self,
        evaluate: impl Fn(&S) -> T,
        is_equivalent: impl Fn(&T, &T) -> bool,
    ) -> Option<T> {
        let (visible, hidden) = self.versions.split_first()?;
        let (newest, earlier) = hidden.split_last()?;
        let current = evaluate(&newest.state);
        let stale = evaluate(&visible.state);
        if is_equivalent(&stale, &current) {
            return None;
        }
        // Later changes keep their count, so that polling for one key does not reveal the next.
        let needed = earlier.partition_point(|it| !is_equivalent(&evaluate(&it.state), &current));
        let mut earlier_misses = 0;
        for version in hidden.iter().take(needed + 1) {
            earlier_misses = version.misses.fetch_add(1, Relaxed);
        }
        (!self.alternate || earlier_misses % 2 == 0).then_some(stale)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Key `n` is created at time `n`. Returns which of the requests miss their key.
    fn misses(since_ms: u64, requests: Option<u32>, alternate: bool, keys: &[u64]) -> String {
        let mut versions = Versions::new();
        (0..=5).for_each(|number| versions.push(number, number));
        let staleness = Staleness {
            since_ms,
            requests,
            alternate,
        };
        let result = |key| {
            versions
                .hidden(&staleness)
                .stale_result(|it| it >= key, bool::eq)
        };
        keys.iter()
            .map(|key| result(key).map_or('.', |_| 'x'))
            .collect()
    }

    #[test]
    fn only_recent_changes_are_hidden() {
        assert_eq!(misses(3, None, false, &[2, 3, 3, 5, 6]), ".xxx.");
    }

    #[test]
    fn only_requests_that_depend_on_a_change_are_counted() {
        assert_eq!(
            misses(0, Some(2), false, &[0, 0, 2, 2, 2, 4, 4, 4, 3]),
            "..xx.xx.."
        );
    }

    #[test]
    fn a_change_that_was_seen_can_disappear_again() {
        assert_eq!(misses(0, None, true, &[2; 5]), "x.x.x");
        assert_eq!(misses(0, Some(3), true, &[2; 5]), "x.x..");
    }
}
