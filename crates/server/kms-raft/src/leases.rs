//! Serving leases (invariant B1, docs/adr/0004-reads.md): while a node holds one, no entry
//! is committed that it does not know of. So it decides calls without asking anybody [PQL].
//!
//! ```text
//! holder        asks ├────────── serves: 20 ms by its clock ──────────┤
//! leader          grants ├── a majority confirms ──┤
//!                        ├────── commits only what the holder has: 25 ms by its clock ──────┤
//! next leader                                         elected ├────── commits nothing: 25 ms ...
//! ```
//!
//! Consensus knows nothing of leases. An entry is committed by the answers of followers, and those
//! are held back on their way to it ([`Leases::release`]).

use crate::{
    AppendResponse, LeaderId, LogId, StoredMembership, Vote, position::acknowledged, rules,
    segment_log::SegmentLog,
};
use kms_types::NodeId;
use parking_lot::Mutex;
use std::{collections::BTreeMap, time::Duration};
use tokio::{
    sync::Notify,
    time::{Instant, timeout_at},
};

/// How long a holder serves. Short, because a lost holder holds up one change for so long, and so
/// does every new leader. All nodes of a Region must go by the same length.
pub const LEASE: Duration = Duration::from_millis(20);

/// While entries follow each other faster than this, followers get no lease: two holders would wait
/// for each other's answers in turns, and their calls for the entries.
const BUSY: Duration = Duration::from_millis(5);

/// For so long after a follower has asked on behalf of a call, it is taken to get more of them.
const CALLED: Duration = Duration::from_secs(1);

/// The lease that this node holds, and those that it has granted as the leader.
pub struct Leases {
    log: SegmentLog,
    length: Duration,
    held: Mutex<Option<Held>>,
    granted: Mutex<Granted>,
    /// When each follower last asked this node on behalf of a call.
    calls: Mutex<BTreeMap<NodeId, Instant>>,
    /// A follower has acknowledged more.
    progress: Notify,
}

/// Who has granted a lease.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Grantor {
    /// Another node.
    Leader,
    /// This node, in the last term in which followers have acknowledged entries to it.
    Itself(Option<LeaderId>),
}

/// What a lease lets a call do.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LeasedRead {
    /// Nothing after this entry was committed when the call began.
    pub index: u64,
    /// Half of the lease is over, and this call is the first to see that.
    pub is_to_renew: bool,
}

#[derive(Debug)]
struct Held {
    grantor: Grantor,
    /// By the holder's clock.
    asked_at: Duration,
    /// The read index that came with it.
    index: u64,
    is_renewing: bool,
}

/// What a leader knows in one term.
#[derive(Debug, Default)]
struct Granted {
    leader: Option<LeaderId>,
    /// When the leases of earlier leaders are over.
    earlier_end: Option<Instant>,
    /// Consensus has heard of no acknowledgement beyond this entry.
    released: u64,
    /// When that last moved.
    released_at: Option<Instant>,
    followers: BTreeMap<NodeId, Follower>,
}

#[derive(Debug, Default)]
struct Follower {
    acknowledged: u64,
    lease_end: Option<Instant>,
}

impl Leases {
    pub(crate) fn new(log: SegmentLog, length: Duration) -> Self {
        Self {
            log,
            length,
            held: Mutex::default(),
            granted: Mutex::default(),
            calls: Mutex::default(),
            progress: Notify::new(),
        }
    }

    /// How long a holder serves.
    pub fn length(&self) -> Duration {
        self.length
    }

    /// True when every entry that follows on a state with these members needs a follower's
    /// acknowledgement. A lone voter commits without any, so that no lease counts in its Region.
    pub fn bind(members: &StoredMembership) -> bool {
        // `Group::remove` goes from two voters to one through a joint list, which has both sets.
        let voters = members.membership().get_joint_config();
        !voters.is_empty() && voters.iter().all(|voters| voters.len() > 1)
    }

    /// This node has got a lease that it asked for at `asked_at`, with a confirmed read index.
    pub fn hold(&self, grantor: Grantor, asked_at: Duration, index: u64) {
        *self.held.lock() = Some(Held {
            grantor,
            asked_at,
            index,
            is_renewing: false,
        });
    }

    /// What a call has to have applied, if this node holds a lease by `clock`.
    pub fn read(&self, clock: impl FnOnce() -> Duration) -> Option<LeasedRead> {
        let mut held = self.held.lock();
        let held = held.as_mut()?;
        let known = match held.grantor {
            Grantor::Leader => self.log.index().last().map_or(0, |last| last.index),
            Grantor::Itself(leader) => self.granted.lock().released_by(leader)?,
        };
        // After the look at the log, which a later leader may cut once the lease is over.
        let age = clock().saturating_sub(held.asked_at);
        if age >= self.length {
            return None;
        }
        let is_to_renew = age >= self.length / 2 && !held.is_renewing;
        held.is_renewing |= is_to_renew;
        Some(LeasedRead {
            index: rules::leased_index(held.index, known),
            is_to_renew,
        })
    }

    /// What a lease would be that this node grants itself now.
    pub fn itself(&self) -> Grantor {
        Grantor::Itself(self.granted.lock().leader)
    }

    /// From now on entries wait for a follower. The lease is its own once a majority has confirmed
    /// this leader afterwards. False when it gets none.
    pub fn grant(&self, node: NodeId) -> bool {
        self.granted.lock().grant(node, Instant::now(), self.end())
    }

    /// A follower has asked for a read index, or handed in a change.
    pub fn note_call(&self, node: NodeId) {
        self.calls.lock().insert(node, Instant::now());
    }

    /// True for a follower where calls may wait to hear that an entry is committed.
    pub fn is_called(&self, node: NodeId) -> bool {
        let calls = self.calls.lock();
        calls.get(&node).is_some_and(|at| at.elapsed() < CALLED)
    }

    /// Completes when consensus may hear a follower's answer to entries up to `last`: every holder
    /// has them, too, or its lease is over.
    pub async fn release(
        &self,
        node: NodeId,
        vote: &Vote,
        last: Option<LogId>,
        answer: &AppendResponse,
    ) {
        let Some(Some(LogId { index, .. })) = acknowledged(last, answer) else {
            return;
        };
        let leader = vote.leader_id;
        self.granted.lock().note(leader, node, index, self.end());
        self.progress.notify_waiters();
        loop {
            // Before the look: what happens after it is not missed.
            let progress = self.progress.notified();
            let waits = self.granted.lock().release(leader, index, Instant::now());
            let Some(until) = waits else { return };
            let _ = timeout_at(until, progress).await;
        }
    }

    /// When a lease is certainly over that begins now. A clock that stands still only waits longer.
    fn end(&self) -> Instant {
        Instant::now() + rules::with_drift(self.length)
    }
}

impl std::fmt::Debug for Leases {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Leases({:?})", self.length)
    }
}

impl Granted {
    fn released_by(&self, leader: Option<LeaderId>) -> Option<u64> {
        (self.leader == leader).then_some(self.released)
    }

    fn grant(&mut self, node: NodeId, now: Instant, end: Instant) -> bool {
        if self.released_at.is_some_and(|at| now < at + BUSY) {
            return false;
        }
        let all = self.followers.values();
        let newest = all.map(|follower| follower.acknowledged).max();
        let follower = self.followers.entry(node).or_default();
        // Who is behind lacks what may be committed, and could hold up changes lease after lease.
        let is_level = follower.acknowledged >= newest.unwrap_or_default();
        if is_level {
            follower.lease_end = Some(end);
        }
        is_level
    }

    /// `end` is that of a lease which was granted just now, by whomever.
    fn note(&mut self, leader: LeaderId, node: NodeId, index: u64, end: Instant) {
        if self.leader < Some(leader) {
            *self = Self {
                leader: Some(leader),
                earlier_end: rules::earlier_leases(end),
                ..Self::default()
            };
        }
        if self.leader == Some(leader) {
            let follower = self.followers.entry(node).or_default();
            follower.acknowledged = follower.acknowledged.max(index);
        }
    }

    /// Lets an acknowledgement through, or says until when it waits at most.
    fn release(&mut self, leader: LeaderId, index: u64, now: Instant) -> Option<Instant> {
        // Consensus takes no notice of answers to an earlier term.
        if self.leader != Some(leader) || index <= self.released {
            return None;
        }
        let lacking = self.followers.values();
        let lacking = lacking.filter(|follower| rules::lacks(follower.acknowledged, index));
        let ends = lacking.filter_map(|follower| follower.lease_end);
        let until = ends.chain(self.earlier_end).filter(|end| *end > now).min();
        if until.is_none() {
            self.released = index;
            self.released_at = Some(now);
        }
        until
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use openraft::Membership;
    use std::collections::BTreeSet;

    const FIRST: LeaderId = LeaderId {
        term: 1,
        node_id: 1,
    };
    const SECOND: LeaderId = LeaderId {
        term: 2,
        node_id: 1,
    };

    /// A leader whose followers 2 and 3 have five entries, and the time.
    fn settled() -> (Granted, Instant) {
        let now = Instant::now();
        let mut granted = Granted::default();
        granted.note(FIRST, 2, 5, now);
        granted.note(FIRST, 3, 5, now);
        assert_eq!(granted.release(FIRST, 5, now), None);
        (granted, now + BUSY)
    }

    #[test]
    fn followers_get_no_lease_while_entries_follow_each_other_closely() {
        let (mut granted, now) = settled();
        assert!(!granted.grant(3, now - BUSY / 2, now + LEASE));
        assert!(granted.grant(3, now, now + LEASE));
    }

    #[test]
    fn b1_an_entry_waits_until_the_holder_has_it() {
        let (mut granted, now) = settled();
        assert!(granted.grant(3, now, now + LEASE));
        granted.note(FIRST, 2, 6, now);
        assert_eq!(granted.release(FIRST, 6, now), Some(now + LEASE));
        assert_eq!(granted.release(FIRST, 5, now), None, "a heartbeat");
        assert_eq!(granted.released_by(Some(FIRST)), Some(5));
        granted.note(FIRST, 3, 6, now);
        assert_eq!(granted.release(FIRST, 6, now), None);
        assert_eq!(granted.released_by(Some(FIRST)), Some(6));
    }

    #[test]
    fn a_holder_that_stays_behind_holds_up_changes_for_one_lease() {
        let (mut granted, now) = settled();
        assert!(granted.grant(3, now, now + LEASE));
        granted.note(FIRST, 2, 6, now);
        assert!(!granted.grant(3, now, now + 2 * LEASE));
        assert_eq!(granted.release(FIRST, 6, now + LEASE), None);
    }

    #[test]
    fn b1_a_new_term_waits_for_all_earlier_leases_and_knows_nothing_of_the_old_one() {
        let (mut granted, now) = settled();
        granted.note(SECOND, 2, 4, now + LEASE);
        assert_eq!(granted.release(SECOND, 4, now), Some(now + LEASE));
        assert_eq!(granted.released_by(Some(FIRST)), None);
        granted.note(FIRST, 3, 9, now);
        assert_eq!(granted.release(FIRST, 9, now), None);
        assert_eq!(granted.released_by(Some(SECOND)), Some(0));
        assert!(!granted.grant(3, now, now + LEASE));
    }

    #[test]
    fn b1_no_lease_counts_where_one_voter_may_commit_alone() {
        let bind = |voters: &[&[NodeId]]| {
            let voters = voters.iter().map(|set| set.iter().copied().collect());
            let voters: Vec<BTreeSet<NodeId>> = voters.collect();
            let members = Membership::new_with_defaults(voters, []);
            Leases::bind(&StoredMembership::new(None, members))
        };
        assert!(bind(&[&[1, 2]]) && bind(&[&[1, 2, 3], &[1, 2]]));
        assert!(!bind(&[&[1]]) && !bind(&[&[1, 2], &[1]]) && !bind(&[]));
    }
}
