//! Whom of its Region this node listens to: the present members, each by the key that the members'
//! list has for it (K4, docs/adr/0032-membership-is-access.md).
//!
//! A node that was away, or is new, goes by an older list or by none. It would refuse the very
//! leader that could bring it the newest, so it also believes what the others answer when it calls
//! them.

use super::Group;
use kms_crypto::KeyPin;
use kms_raft::{LogId, NodeIncarnation};
use kms_transport::{Found, MembersOpinion, Opinion};
use kms_types::NodeId;
use openraft::async_runtime::watch::WatchReceiver;
use parking_lot::Mutex;
use std::collections::BTreeMap;

/// The members' lists that other nodes answered with, by who did.
#[derive(Debug, Default)]
pub(super) struct ReportedMembers(Mutex<BTreeMap<NodeId, MembersOpinion>>);

impl ReportedMembers {
    /// What a node answered to a call of this one.
    pub(super) fn note(&self, by: NodeId, opinion: &Opinion) {
        if let Some(members) = &opinion.members
            && !members.keys.is_empty()
        {
            self.0.lock().insert(by, members.clone());
        }
    }

    /// Returns `true` if a list that is newer than `set_by` gives this node another incarnation.
    pub(super) fn supersede(&self, set_by: Option<LogId>, incarnation: NodeIncarnation) -> bool {
        self.0.lock().values().any(|list| {
            list.set_by > set_by && list.incarnation.is_some_and(|newer| newer != incarnation)
        })
    }

    /// Whether a list that is newer than `own` has the node with this key.
    fn vouch_for(&self, node: NodeId, key: &KeyPin, own: Option<LogId>) -> bool {
        let lists = self.0.lock();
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

impl Group {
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
            && self.reported.0.lock().is_empty();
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
