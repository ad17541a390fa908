//! Decides whether a node's log is the log of its whole Region (invariant A5).

use super::Group;
use kms_raft::NodePosition;
use kms_types::NodeId;
use std::collections::BTreeSet;

/// `meridian migrate` stores a vote for this number, which no node has.
const MIGRATION_LEADER: NodeId = 0;

impl Group {
    /// Returns the last index of this node's log, if no other node can hold a later entry.
    pub async fn sole_log_end(&self) -> Option<u64> {
        let position = self.positions().own();
        // Not from the metrics, which are empty for a moment after the start.
        let members = self.raft().with_raft_state(|state| {
            let lists = &state.membership_state;
            let nodes = lists.committed().nodes().chain(lists.effective().nodes());
            nodes.map(|(node, _)| *node).collect()
        });
        sole_log_end(self.node(), &members.await.ok()?, &position)
    }
}

fn sole_log_end(node: NodeId, members: &BTreeSet<NodeId>, position: &NodePosition) -> Option<u64> {
    // A joining node replays old memberships, which may list only the founder. A founder that was
    // emptied and added again even finds itself there, but it has followed another leader since.
    let follows_another = position
        .voted
        .is_some_and(|leader| ![node, MIGRATION_LEADER].contains(&leader.node_id));
    let is_sole_member = members.iter().eq([&node]) && !follows_another;
    is_sole_member.then_some(position.last?.index)
}

#[cfg(test)]
mod tests {
    use super::*;
    use kms_raft::{Boot, LeaderId, LogId};

    /// Judges a log of 40 entries, which node 1 wrote as the leader.
    fn judged(node: NodeId, members: &[NodeId], voted_for: Option<NodeId>) -> Option<u64> {
        let leader = |term, node_id| LeaderId { term, node_id };
        let position = NodePosition {
            boot: Boot {
                number: 2,
                nonce: [0; 16],
            },
            voted: voted_for.map(|node| leader(2, node)),
            last: Some(LogId::new(leader(1, 1), 40)),
        };
        sole_log_end(node, &members.iter().copied().collect(), &position)
    }

    #[test]
    fn the_log_of_the_sole_member_stands_for_its_region() {
        assert_eq!(judged(1, &[1], Some(1)), Some(40));
        assert_eq!(judged(1, &[1], None), Some(40));
        assert_eq!(judged(1, &[1], Some(MIGRATION_LEADER)), Some(40));
    }

    #[test]
    fn a_joining_node_is_not_the_sole_member_that_its_log_lists() {
        assert_eq!(judged(2, &[1], Some(1)), None);
        assert_eq!(judged(2, &[1], None), None);
    }

    #[test]
    fn a_replaced_founder_is_no_longer_the_sole_member() {
        assert_eq!(judged(1, &[1], Some(2)), None);
    }

    #[test]
    fn another_member_may_hold_later_entries() {
        assert_eq!(judged(1, &[1, 2], Some(1)), None);
        assert_eq!(judged(1, &[], None), None);
    }
}
