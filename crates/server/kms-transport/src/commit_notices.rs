//! An AppendEntries without entries, which only says how far the log is committed, waits a moment
//! for one that says so too (docs/adr/0001-consensus-library.md). Of changes that follow
//! each other, each then takes half the messages.
//!
//! Consensus sees a message that is late, or lost before one that follows on the same entry.

use futures::{Stream, StreamExt, stream};
use kms_raft::AppendRequest;
use std::time::Duration;
use tokio::time::{Instant, timeout_at};

/// Longer than a client takes from one answer to its next change.
const WAIT: Duration = Duration::from_millis(10);

/// The requests to one follower, without the notices that a later request overtakes. None waits
/// while `is_awaited` says that the follower needs it.
pub(crate) fn coalesced(
    requests: impl Stream<Item = AppendRequest> + Unpin,
    is_awaited: impl Fn() -> bool,
) -> impl Stream<Item = AppendRequest> {
    let both = (requests.fuse(), is_awaited);
    stream::unfold(both, async |(mut requests, is_awaited)| {
        let mut request = requests.next().await?;
        let until = Instant::now() + WAIT;
        // Only the newest that was taken may be sent: consensus counts an answer for all of them,
        // and would confirm a read by one that left too early (B1).
        while request.entries.is_empty()
            && !is_awaited()
            && let Ok(Some(later)) = timeout_at(until, requests.next()).await
        {
            request = later;
        }
        Some((request, (requests, is_awaited)))
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use kms_raft::{Entry, LeaderId, LogId, Vote};
    use openraft::entry::RaftEntry;
    use std::pin::pin;

    fn log_id(index: u64) -> LogId {
        let leader = LeaderId {
            term: 1,
            node_id: 1,
        };
        LogId::new(leader, index)
    }

    fn request(committed: u64, entry: Option<u64>) -> AppendRequest {
        AppendRequest {
            vote: Vote::new_committed(1, 1),
            prev_log_id: Some(log_id(committed)),
            leader_commit: Some(log_id(committed)),
            entries: Vec::from_iter(entry.map(log_id).map(Entry::new_blank)),
        }
    }

    /// How many entries the first request has that is sent, and when it is.
    async fn first(ready: Vec<AppendRequest>, is_awaited: bool) -> (usize, Duration) {
        let began = Instant::now();
        let requests = stream::iter(ready).chain(stream::pending());
        let sent = pin!(coalesced(requests, || is_awaited)).next().await;
        (sent.unwrap().entries.len(), began.elapsed())
    }

    #[tokio::test(start_paused = true)]
    async fn a_notice_travels_with_the_next_entry_or_a_moment_later() {
        let both = vec![request(5, None), request(5, Some(6))];
        assert_eq!(first(both, false).await, (1, Duration::ZERO));
        assert_eq!(first(vec![request(5, None)], false).await, (0, WAIT));
    }

    #[tokio::test(start_paused = true)]
    async fn neither_entries_wait_nor_notices_that_calls_wait_for() {
        let entry = vec![request(5, Some(6)), request(6, None)];
        assert_eq!(first(entry, false).await, (1, Duration::ZERO));
        let notice = vec![request(5, None)];
        assert_eq!(first(notice, true).await, (0, Duration::ZERO));
    }

    #[tokio::test(start_paused = true)]
    async fn b1_of_two_notices_the_later_one_is_sent() {
        let requests = stream::iter([request(5, None), request(6, None)]).chain(stream::pending());
        let sent = pin!(coalesced(requests, || false)).next().await;
        assert_eq!(sent.unwrap().leader_commit, Some(log_id(6)));
    }

    /// A stream of one.
    #[tokio::test(start_paused = true)]
    async fn a_heartbeat_does_not_wait() {
        let began = Instant::now();
        let requests = stream::iter([request(5, None)]);
        assert_eq!(coalesced(requests, || false).count().await, 1);
        assert_eq!(began.elapsed(), Duration::ZERO);
    }
}
