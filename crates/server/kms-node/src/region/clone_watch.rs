//! Notices that two copies of a peer Region are running: their leaders take turns to call.

use std::{collections::VecDeque, time::Duration};
use tokio::time::Instant;

/// A deposed leader may call once more. One that keeps calling for this long has its own quorum.
const MIN_OVERLAP: Duration = Duration::from_secs(8);
/// The alarm ends when one of the copies has been silent for this long.
const MAX_SILENCE: Duration = Duration::from_secs(15);
const MAX_LEADERS: usize = 8;

/// The recent leaders of one peer.
#[derive(Debug, Default)]
pub(super) struct CloneWatch(VecDeque<LeaderCalls>);

#[derive(Debug)]
struct LeaderCalls {
    nonce: u64,
    first: Instant,
    last: Instant,
}

impl CloneWatch {
    pub(super) fn note_call(&mut self, nonce: u64, now: Instant) {
        match self.0.iter_mut().find(|leader| leader.nonce == nonce) {
            Some(leader) => leader.last = now,
            None => self.0.push_front(LeaderCalls {
                nonce,
                first: now,
                last: now,
            }),
        }
        self.0.truncate(MAX_LEADERS);
    }

    pub(super) fn has_clone(&self, now: Instant) -> bool {
        let active = || self.0.iter().filter(|it| now - it.last < MAX_SILENCE);
        active().any(|one| {
            active().any(|other| {
                let overlap = one.last.min(other.last) - one.first.max(other.first);
                one.nonce != other.nonce && overlap >= MIN_OVERLAP
            })
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_change_of_leader_is_no_clone_but_two_lasting_leaders_are() {
        let start = Instant::now();
        let mut watch = CloneWatch::default();
        let mut call = |(nonce, second)| {
            let now = start + Duration::from_secs(second);
            watch.note_call(nonce, now);
            watch.has_clone(now)
        };
        assert_eq!(
            [(1, 0), (2, 20), (1, 21), (2, 30)].map(&mut call),
            [false; 4]
        );
        assert!(call((1, 31)));
        assert!(!call((2, 50)));
    }
}
