//! Judges, without I/O, a node that is about to join, and a Region whose members have changed.

use kms_admin::admin_messages::{AddNodeRequest, Member, NodeStatus};
use kms_types::NodeId;

use crate::{ProcedureError, Remainder};

/// What a node is after the change.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum NodeGoal {
    Member,
    Voter,
    Gone,
}

impl NodeGoal {
    /// `statuses` are those of the members that respond.
    pub(super) fn judge(
        self,
        node: NodeId,
        must_serve: bool,
        statuses: &[NodeStatus],
    ) -> Option<Remainder> {
        let Some(newest) = newest(statuses) else {
            return Some(Remainder::Unchecked {
                what: "the Region serves".into(),
                why: "no member responds at its cluster address".into(),
            });
        };
        let member = |node| newest.members.iter().find(|it| it.node == node);
        let is_reached = match self {
            Self::Member => member(node).is_some(),
            Self::Voter => member(node).is_some_and(|it| it.voter),
            Self::Gone => member(node).is_none(),
        };
        let serves = |it: &NodeStatus| it.ready == Some(true) && member(it.node).is_some();
        if !is_reached {
            return Some(Remainder::RoleOvertaken(node));
        }
        // A new node may not have applied the Region's domain keys yet.
        let is_locked = |it: &NodeStatus| {
            it.is_locked || it.own_root_key.is_empty() && !newest.root_keys.is_empty()
        };
        if self != Self::Gone && statuses.iter().any(|it| it.node == node && is_locked(it)) {
            let why = "it is a member, but serves only after `meridian root-key unlock`, or with \
                the Region's `root.key`";
            let why = why.to_owned();
            return Some(Remainder::StillSealed { node, why });
        }
        (must_serve && !statuses.iter().any(serves)).then_some(Remainder::NoNodeServes)
    }
}

pub(super) fn newest(statuses: &[NodeStatus]) -> Option<&NodeStatus> {
    statuses.iter().max_by_key(|it| it.last_applied_index)
}

/// `found` are the members that respond. Without any, as through a tunnel, silence says nothing.
pub(super) fn check_learner(
    leader: &NodeStatus,
    node: NodeId,
    found: &[NodeStatus],
) -> Result<Option<Remainder>, ProcedureError> {
    let member = leader.members.iter().find(|it| it.node == node).cloned();
    let Member { cluster, api, .. } = member.ok_or(ProcedureError::NotMember(node))?;
    match found.iter().find(|it| it.node == node) {
        Some(own) => {
            check_newcomer(&AddNodeRequest { node, cluster, api }, leader, own).map(|()| None)
        }
        None if found.is_empty() => Ok(Some(Remainder::Unchecked {
            what: format!("node {node} has its API address and the Region's signing key"),
            why: "no member responds at its cluster address".into(),
        })),
        None => Err(ProcedureError::UnreachableLearner { node, cluster }),
    }
}

/// `own` is the status of the node at the request's cluster address.
pub(super) fn check_newcomer(
    request: &AddNodeRequest,
    leader: &NodeStatus,
    own: &NodeStatus,
) -> Result<(), ProcedureError> {
    check_api_address(request, own)?;
    check_signing_key(leader, own)?;
    // A locked node has none yet, and votes all the same.
    let root_key = &own.own_root_key;
    match own.region != leader.region || root_key.is_empty() || leader.root_keys.contains(root_key)
    {
        true => Ok(()),
        false => Err(ProcedureError::OtherRootKey(own.node)),
    }
}

/// Checks an API address against what the node at the cluster address says. Commands send requests
/// there, and a recovery configures it. The host of the cluster address is known to be the node's.
fn check_api_address(request: &AddNodeRequest, own: &NodeStatus) -> Result<(), ProcedureError> {
    let Some(configured) = own.own_api.as_ref().filter(|_| own.node == request.node) else {
        return Ok(());
    };
    let host = request.cluster.rsplit_once(':').map(|it| it.0);
    let port = configured.rsplit_once(':').map(|it| it.1);
    match request.api == *configured || request.api.rsplit_once(':') == host.zip(port) {
        true => Ok(()),
        false => Err(ProcedureError::OtherApiAddress {
            node: request.node,
            configured: configured.clone(),
        }),
    }
}

/// As the leader, a node without the Region's signing key would cut it off from the others.
fn check_signing_key(leader: &NodeStatus, own: &NodeStatus) -> Result<(), ProcedureError> {
    let key = &leader.known_signing_key;
    match own.region != leader.region || key.is_empty() || own.signing_keys.contains(key) {
        true => Ok(()),
        false => Err(ProcedureError::OtherSigningKey(own.node)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::assert_matches;

    #[test]
    fn a_learner_gets_no_vote_unchecked_if_other_members_can_be_asked() {
        let node = |node, key: &str| NodeStatus {
            node,
            signing_keys: vec![key.into()],
            known_signing_key: "a".into(),
            members: vec![Member {
                node: 2,
                ..Member::default()
            }],
            ..NodeStatus::default()
        };
        let check = |found: &[NodeStatus]| check_learner(&node(1, "a"), 2, found);
        assert_matches!(check(&[node(2, "a")]), Ok(None));
        assert_matches!(
            check(&[node(2, "b")]),
            Err(ProcedureError::OtherSigningKey(2))
        );
        assert_matches!(
            check(&[node(1, "a")]),
            Err(ProcedureError::UnreachableLearner { .. })
        );
        let outdated = NodeStatus {
            own_root_key: "old".into(),
            ..node(2, "a")
        };
        assert_matches!(check(&[outdated]), Err(ProcedureError::OtherRootKey(2)));
        assert_matches!(check(&[]), Ok(Some(Remainder::Unchecked { .. })));
    }

    /// Node 3 is absent, a learner or a voter. Each of four nodes is dead, ready or not, and has
    /// applied the change or still has the list with the opposite role.
    #[test]
    fn a_change_is_good_exactly_if_the_newest_members_match_and_one_of_them_serves() {
        let members = |role: usize| {
            let nodes = (0..4).filter(|node| *node < 3 || role > 0);
            let member = |node| Member {
                node,
                voter: node < 3 || role == 2,
                ..Member::default()
            };
            nodes.map(member).collect()
        };
        let mut results = [0; 2];
        for case in 0..3 * 5_usize.pow(4) {
            let role = case % 3;
            let condition = |node: u64| case / 3 / 5_usize.pow(node as u32) % 5;
            let is_current = |node| matches!(condition(node), 1 | 2);
            let is_ready = |node| matches!(condition(node), 1 | 3);
            let status = |node| NodeStatus {
                node,
                ready: Some(is_ready(node)),
                last_applied_index: Some(u64::from(is_current(node))),
                members: members(if is_current(node) {
                    role
                } else {
                    [2, 0, 0][role]
                }),
                ..NodeStatus::default()
            };
            let statuses = Vec::from_iter((0..4).filter(|it| condition(*it) > 0).map(status));
            let goal = [NodeGoal::Gone, NodeGoal::Member, NodeGoal::Voter][role];
            let serves = (0..4).any(|node| is_ready(node) && (node < 3 || role > 0));
            for must_serve in [false, true] {
                let is_good = (0..4).any(is_current) && (serves || !must_serve);
                let found = goal.judge(3, must_serve, &statuses);
                assert_eq!(found.is_none(), is_good, "{goal:?} {statuses:?}");
                results[usize::from(is_good)] += 1;
            }
        }
        assert!(results.iter().all(|count| *count > 500), "{results:?}");
    }

    #[test]
    fn an_api_address_is_the_nodes_own_under_either_of_its_names() {
        let own = NodeStatus {
            node: 4,
            own_api: Some("kms-4:8101".into()),
            ..NodeStatus::default()
        };
        for (api, is_accepted) in [
            ("kms-4:8101", true),
            ("[fd00::4]:8101", true),
            ("[fd00::4]:9101", false),
            ("kms-3:8101", false),
            ("kms-4", false),
        ] {
            let request = AddNodeRequest {
                node: 4,
                cluster: "[fd00::4]:9101".into(),
                api: api.into(),
            };
            assert_eq!(
                check_api_address(&request, &own).is_ok(),
                is_accepted,
                "{api}"
            );
        }
    }
}
