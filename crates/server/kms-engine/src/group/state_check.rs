//! Compares the states of a Region's nodes at every checkpoint, and stops a node whose state
//! differs from that of a majority (invariant A3).

use super::{Group, admission::Refusal};
use futures::future::join_all;
use kms_transport::StateHashes;
use kms_types::{NodeId, Region};
use parking_lot::Mutex;
use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};
use tokio::time::sleep;

/// A node that is this many checkpoints behind can still be compared.
const KEPT_HASHES: usize = 8;
/// Gives the other nodes time to hash the same checkpoint.
const COMPARE_DELAY: Duration = Duration::from_secs(1);
const CALL_TIMEOUT: Duration = Duration::from_secs(2);

/// This node's hashes and the result of their last comparison.
#[derive(Debug, Default)]
pub(super) struct StateCheck(Mutex<Results>);

#[derive(Debug, Default)]
struct Results {
    hashes: StateHashes,
    differing: BTreeSet<NodeId>,
    confirmed_index: Option<u64>,
}

impl StateCheck {
    pub(super) fn hashes(&self) -> StateHashes {
        self.0.lock().hashes.clone()
    }

    fn add_hash(&self, index: u64, hash: [u8; 32]) {
        let hashes = &mut self.0.lock().hashes;
        hashes.insert(index, hash);
        if hashes.len() > KEPT_HASHES {
            hashes.pop_first();
        }
    }
}

/// What a majority of voters says about this node's state.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Verdict {
    /// A majority, this node included, had the same state at this index.
    Confirmed(u64),
    /// A majority agrees on another state at this index.
    Diverged(u64),
    /// No checkpoint has a hash that a majority agrees on.
    Undecided,
}

/// Hashes and compares every checkpoint, until it is dropped or this node is found to differ.
pub async fn run_state_check(group: Group, region: Region) {
    let mut applied = group.watch_applied();
    loop {
        let checkpoint = applied.borrow_and_update().checkpoint.clone();
        if let Some(checkpoint) = checkpoint
            && let Some(state) = checkpoint.take_state()
        {
            match kms_raft::blocking(move || state.lasting_hash()).await {
                Ok(hash) => group.state_check.add_hash(checkpoint.index, hash),
                Err(error) => tracing::error!(%error, "the state cannot be hashed"),
            }
            sleep(COMPARE_DELAY).await;
            if let Verdict::Diverged(index) = group.compare_states().await {
                let reason = format!("its state differed from the majority's at entry {index}\n");
                if let Err(error) = group.positions().history_mark().mark_diverged(&reason) {
                    tracing::error!(%error,
                        "cannot mark the state as diverged; do not restart this node, or it would \
                         serve again");
                }
                return group.withdraw(&region, Refusal::Diverged).await;
            }
        } else if applied.changed().await.is_err() {
            return;
        } else {
            // Checkpoints are seconds apart, so a busy Region need not wake this for every entry.
            sleep(COMPARE_DELAY / 4).await;
        }
    }
}

impl Group {
    /// Returns the members whose state differed from this node's when they were last compared.
    pub fn differing_members(&self) -> BTreeSet<NodeId> {
        self.state_check.0.lock().differing.clone()
    }

    /// Returns the last index at which a majority of voters had the same state as this node.
    pub fn confirmed_state_index(&self) -> Option<u64> {
        self.state_check.0.lock().confirmed_index
    }

    /// Returns one alarm for each of [`Self::differing_members`].
    pub fn state_alarms(&self) -> impl Iterator<Item = String> {
        let own = self.node();
        self.differing_members().into_iter().map(move |node| {
            format!(
                "nodes {own} and {node} had different states at the same log entry: replace the \
                 one that differs from the majority (`meridian node replace`)"
            )
        })
    }

    async fn compare_states(&self) -> Verdict {
        let mut members = self.core.members();
        let is_member = members.remove(&self.node()).is_some();
        let asked = members.iter().map(async |(node, peer)| {
            let answer = self.core.client.state_hashes(*node, peer, CALL_TIMEOUT);
            Some((*node, answer.await.ok()?))
        });
        let mut all: BTreeMap<_, _> = join_all(asked).await.into_iter().flatten().collect();
        let own = self.state_check.hashes();
        let mut results = self.state_check.0.lock();
        // A member that could not be compared keeps its last result.
        results.differing.retain(|node| members.contains_key(node));
        for (node, hashes) in &all {
            match is_equal_at_last_common_index(&own, hashes) {
                Some(true) => results.differing.remove(node),
                Some(false) => results.differing.insert(*node),
                None => continue,
            };
        }
        all.insert(self.node(), own.clone());
        let voters: BTreeSet<NodeId> = self.core.raft.voter_ids().collect();
        let verdict = judge(&own, &all, &voters, is_member);
        if let Verdict::Confirmed(index) = verdict {
            results.confirmed_index = Some(index);
        }
        verdict
    }
}

fn is_equal_at_last_common_index(own: &StateHashes, other: &StateHashes) -> Option<bool> {
    let mut newest_first = own.iter().rev();
    newest_first.find_map(|(index, hash)| Some(other.get(index)? == hash))
}

/// Judges by the newest checkpoint at which a majority agrees, so one member cannot stop another.
fn judge(
    own: &StateHashes,
    all: &BTreeMap<NodeId, StateHashes>,
    voters: &BTreeSet<NodeId>,
    is_member: bool,
) -> Verdict {
    // A joining node replays old memberships, whose majority may be a single node of today's.
    if !is_member {
        return Verdict::Undecided;
    }
    for (index, own_hash) in own.iter().rev() {
        let hashes = voters.iter().filter_map(|voter| all.get(voter)?.get(index));
        let hashes: Vec<_> = hashes.collect();
        let votes = |hash| hashes.iter().filter(|other| **other == hash).count();
        match hashes.iter().find(|hash| votes(**hash) > voters.len() / 2) {
            Some(hash) if *hash == own_hash => return Verdict::Confirmed(*index),
            Some(_) => return Verdict::Diverged(*index),
            None => {}
        }
    }
    Verdict::Undecided
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The verdict on node 1 of three voters; each node has `(index, hash)` pairs.
    fn verdict(nodes: &[&[(u64, u8)]]) -> Verdict {
        let hashes = |pairs: &&[(u64, u8)]| -> StateHashes {
            pairs.iter().map(|(at, hash)| (*at, [*hash; 32])).collect()
        };
        let all: BTreeMap<NodeId, StateHashes> = (1..).zip(nodes.iter().map(hashes)).collect();
        judge(&all[&1], &all, &BTreeSet::from([1, 2, 3]), true)
    }

    #[test]
    fn a_joining_node_is_not_judged_by_the_voters_of_the_past() {
        let own = StateHashes::from([(5, [1; 32])]);
        let all = BTreeMap::from([(1, StateHashes::from([(5, [2; 32])])), (4, own.clone())]);
        let founder = BTreeSet::from([1]);
        assert_eq!(judge(&own, &all, &founder, false), Verdict::Undecided);
        assert_eq!(judge(&own, &all, &founder, true), Verdict::Diverged(5));
    }

    #[test]
    fn only_a_majority_decides() {
        assert_eq!(
            verdict(&[&[(5, 1)], &[(5, 1)], &[(5, 2)]]),
            Verdict::Confirmed(5)
        );
        assert_eq!(
            verdict(&[&[(5, 1), (9, 3)], &[(5, 2)], &[(5, 2)]]),
            Verdict::Diverged(5)
        );
        assert_eq!(verdict(&[&[(5, 1)], &[(5, 2)]]), Verdict::Undecided);
        assert_eq!(
            verdict(&[&[(5, 1)], &[(6, 2)], &[(6, 2)]]),
            Verdict::Undecided
        );
        let with_learner: [&[(u64, u8)]; 4] = [&[(5, 1)], &[(5, 2)], &[], &[(5, 2)]];
        assert_eq!(verdict(&with_learner), Verdict::Undecided);
    }
}
