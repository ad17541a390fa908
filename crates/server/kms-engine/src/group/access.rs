//! Whom of its Region this node listens to: the present members, each by the key that the members'
//! list has for it (K4, docs/adr/0032-membership-is-access.md).
//!
//! A node that was away, or is new, goes by an older list or by none. It would refuse the very
//! leader that could bring it the newest, so it also believes what the others answer when it calls
//! them.

use super::Group;
use futures::future::join_all;
use kms_crypto::KeyPin;
use kms_raft::{LogId, NodeIncarnation, Peer};
use kms_transport::{CallError, Found, MembersOpinion, Opinion};
use kms_types::NodeId;
use openraft::async_runtime::watch::WatchReceiver;
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};

/// The members' lists that other nodes answered with, by who did.
#[derive(Debug, Default)]
pub(super) struct ReportedMembers {
    lists: Mutex<BTreeMap<NodeId, MembersOpinion>>,
    /// Those that were asked without a pin, so that their lists may be a thief's.
    strangers: Mutex<BTreeSet<NodeId>>,
}

impl ReportedMembers {
    /// What a node answered to a call of this one.
    pub(super) fn note(&self, by: NodeId, opinion: &Opinion) {
        if let Some(members) = &opinion.members
            && !members.keys.is_empty()
        {
            self.lists.lock().insert(by, members.clone());
        }
    }

    /// Returns `true` if a list that is newer than `set_by` gives this node another incarnation.
    pub(super) fn supersede(&self, set_by: Option<LogId>, incarnation: NodeIncarnation) -> bool {
        self.lists.lock().values().any(|list| {
            list.set_by > set_by && list.incarnation.is_some_and(|newer| newer != incarnation)
        })
    }

    fn forget_strangers(&self) {
        let strangers = std::mem::take(&mut *self.strangers.lock());
        self.lists.lock().retain(|by, _| !strangers.contains(by));
    }

    /// Returns the node's key in the newest list, if that is newer than `own`.
    pub(super) fn newer_key(&self, node: NodeId, own: Option<LogId>) -> Option<KeyPin> {
        let lists = self.lists.lock();
        let newest = lists.values().max_by_key(|list| list.set_by)?;
        newest.keys.get(&node)?.filter(|_| newest.set_by > own)
    }

    /// Whether a list that is newer than `own` has the node with this key.
    fn vouch_for(&self, node: NodeId, key: &KeyPin, own: Option<LogId>) -> bool {
        let lists = self.lists.lock();
        // Nobody speaks for itself: a node that was removed would. Except the only one there is.
        let is_only = lists.keys().all(|by| *by == node);
        lists
            .iter()
            .filter(|(by, _)| is_only || **by != node)
            .any(|(_, list)| {
                list.set_by > own && list.keys.get(&node).is_some_and(|pin| fits(pin, key))
            })
    }
}

/// A key that is not pinned yet is the one that the certificate has.
fn fits(pin: &Option<KeyPin>, key: &KeyPin) -> bool {
    pin.is_none_or(|pin| pin == *key)
}

/// Returns `true` if this node and the `others` that have not `failed` are a majority. One of those
/// then knows the next membership, so that no stranger has to be believed.
fn knows_a_majority(others: usize, failed: usize) -> bool {
    (others - failed + 1) * 2 > others + 1
}

impl Group {
    /// Asks some of the `others` for their opinion. One with another key is asked again under the
    /// key that the known members report. A node that was away while most members were replaced has
    /// only their certificates' names to go by.
    pub(super) async fn ask_members<F: Future<Output = Result<Opinion, CallError>>>(
        &self,
        asked: Vec<(NodeId, Peer)>,
        others: &BTreeSet<NodeId>,
        ask: impl Fn(NodeId, Peer) -> F,
    ) -> Vec<(NodeId, Result<Opinion, CallError>)> {
        let mut calls = Vec::new();
        for (node, peer) in &asked {
            calls.push(ask(*node, peer.clone()));
        }
        let mut answers = join_all(calls).await;
        let has_failed = |it: &&Result<_, _>| !matches!(it, Ok(_) | Err(CallError::NotAMember(_)));
        let mut unasked_strangers = &*self.reported.strangers.lock() & others;
        unasked_strangers.retain(|node| asked.iter().all(|it| it.0 != *node));
        let failed = answers.iter().filter(has_failed).count() + unasked_strangers.len();
        let has_majority = knows_a_majority(others.len(), failed);
        if has_majority {
            self.reported.forget_strangers();
        }
        let own = self.core.own_membership().and_then(|it| it.set_by);
        for ((node, peer), answer) in asked.iter().zip(&mut answers) {
            if !matches!(answer, Err(CallError::OtherKey)) {
                continue;
            }
            let mut peer = peer.clone();
            peer.key = self.reported.newer_key(*node, own).filter(|_| has_majority);
            if !has_majority {
                self.reported.strangers.lock().insert(*node);
            } else if peer.key.is_none() {
                continue;
            }
            *answer = ask(*node, peer).await;
        }
        asked.into_iter().map(|it| it.0).zip(answers).collect()
    }

    /// Returns `true` while this node's membership is from before its leader became a voter. A node
    /// that was emptied and added again may find itself as the only voter there.
    pub(super) fn has_outdated_membership(&self) -> bool {
        let metrics = self.core.raft.server_metrics();
        let metrics = metrics.borrow_watched();
        let leader = metrics.vote.leader_id;
        let newest = &metrics.membership_config;
        let mut voters = newest
            .voter_ids()
            .chain(metrics.committed_membership_config.voter_ids());
        metrics.vote.committed
            && newest
                .log_id()
                .is_some_and(|set_by| set_by.leader_id.term < leader.term)
            && voters.all(|voter| voter != leader.node_id)
    }

    /// Whether a node may call; the refusal says which list this node goes by.
    pub(super) fn judge_caller(
        &self,
        node: NodeId,
        key: &KeyPin,
    ) -> Result<(), Box<MembersOpinion>> {
        // The newest list may be of a leader that was deposed before anybody agreed, and the one
        // that was agreed on last may be older than the leader of now. Both count.
        let (agreed, newest) = {
            let metrics = self.core.raft.server_metrics();
            let metrics = metrics.borrow_watched();
            (
                metrics.committed_membership_config.clone(),
                metrics.membership_config.clone(),
            )
        };
        let pins = [&agreed, &newest].map(|list| list.get_node(&node).map(|peer| peer.key));
        let is_member = pins.iter().flatten().any(|pin| fits(pin, key));
        // The Region is being created, or this node waits to be added: it holds nothing, and takes
        // part only once a majority of the nodes that it was configured with agrees.
        let is_replaying =
            || newest.voter_ids().eq([self.node()]) && self.has_outdated_membership();
        let is_blank = (newest.nodes().next().is_none() || is_replaying())
            && self.reported.lists.lock().is_empty();
        if is_member || is_blank || self.reported.vouch_for(node, key, *newest.log_id()) {
            return Ok(());
        }
        let is_known = pins.iter().flatten().next().is_some();
        let opinion = self.core.opinion(node).members;
        Err(Box::new(MembersOpinion {
            found: match is_known {
                true => Found::OtherKey,
                false => Found::Unasked,
            },
            // Who is no member learns that, and not who is.
            keys: BTreeMap::new(),
            ..opinion.unwrap_or_default()
        }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use kms_raft::LeaderId;

    fn key(of: u8) -> KeyPin {
        KeyPin::of(&[of])
    }

    fn at(index: u64) -> Option<LogId> {
        let leader = LeaderId {
            term: 1,
            node_id: 1,
        };
        Some(LogId::new(leader, index))
    }

    /// A list of these members, each with the key of its number.
    fn list(set_at: u64, members: &[NodeId]) -> Opinion {
        let keys = members.iter().map(|node| (*node, Some(key(*node as u8))));
        Opinion {
            members: Some(MembersOpinion {
                set_by: at(set_at),
                keys: keys.collect(),
                ..MembersOpinion::default()
            }),
            remembered: None,
        }
    }

    #[test]
    fn a_newer_list_of_another_lets_a_new_leader_in() {
        let heard = ReportedMembers::default();
        heard.note(1, &list(9, &[1, 2, 5]));
        assert!(heard.vouch_for(5, &key(5), at(3)));
        assert!(!heard.vouch_for(5, &key(6), at(3)), "another key");
        assert!(!heard.vouch_for(4, &key(4), at(3)), "not in the list");
        assert!(
            !heard.vouch_for(5, &key(5), at(9)),
            "the own list is as new"
        );
    }

    #[test]
    fn a_member_is_called_under_the_key_in_the_newest_list() {
        let heard = ReportedMembers::default();
        heard.note(1, &list(5, &[1, 2, 4]));
        heard.note(2, &list(9, &[1, 2, 5]));
        assert_eq!(heard.newer_key(5, at(3)), Some(key(5)));
        assert_eq!(heard.newer_key(4, at(3)), None);
        assert_eq!(heard.newer_key(5, at(9)), None);
        heard.strangers.lock().insert(2);
        heard.forget_strangers();
        assert!(!heard.vouch_for(5, &key(5), at(3)) && heard.vouch_for(4, &key(4), at(3)));
    }

    #[test]
    fn a_stranger_is_asked_only_without_a_majority_of_known_members() {
        for (others, most_failed) in [(1, 0), (2, 1), (3, 1), (4, 2)] {
            assert!(knows_a_majority(others, most_failed));
            assert!(!knows_a_majority(others, most_failed + 1));
        }
    }

    #[test]
    fn only_a_newer_list_supersedes_an_incarnation() {
        let old = NodeIncarnation([0; 16]);
        let new = NodeIncarnation([1; 16]);
        let heard = ReportedMembers::default();
        for (by, set_at, incarnation) in [(1, 9, new), (2, 5, old)] {
            let mut opinion = list(set_at, &[1, 3]);
            opinion.members.as_mut().unwrap().incarnation = Some(incarnation);
            heard.note(by, &opinion);
        }
        assert!(heard.supersede(at(3), old));
        assert!(!heard.supersede(at(7), new));
        assert!(!heard.supersede(at(9), new));
    }

    #[test]
    fn nobody_vouches_for_itself_beside_others() {
        let heard = ReportedMembers::default();
        heard.note(2, &list(u64::MAX, &[2]));
        assert!(heard.vouch_for(2, &key(2), at(3)), "there is no other");
        heard.note(1, &list(9, &[1, 3]));
        assert!(!heard.vouch_for(2, &key(2), at(3)), "it was removed");
    }
}
