//! Decides whether a Region keeps its quorum when a learner becomes a voter.

use kms_admin::admin_messages::{Member, NodeStatus};
use kms_types::NodeId;
use std::time::Duration;

use crate::ProcedureError;

/// A response from the start of a long job says nothing about now.
const MAX_RESPONSE_AGE: Duration = Duration::from_secs(1);

/// `elapsed` is the age of the job. An earlier response does not count, because a dead learner
/// that had caught up looks like a running one.
pub(super) fn check_promotion(
    leader: &NodeStatus,
    node: NodeId,
    elapsed: Duration,
) -> Result<(), ProcedureError> {
    let is_live = |member: &Member| {
        let age = member.last_heard_ms.map(Duration::from_millis);
        member.node == leader.node || age.is_some_and(|age| age < elapsed.min(MAX_RESPONSE_AGE))
    };
    let mut members = leader.members.iter();
    let learner = members.find(|member| member.node == node);
    let learner = learner.ok_or(ProcedureError::NotMember(node))?;
    if learner.voter {
        return Ok(());
    }
    if !is_live(learner) {
        return Err(ProcedureError::SilentLearner(node));
    }
    // The change needs a majority of the old voters. With the learner, the new ones then have one.
    let voters = leader.members.iter().filter(|member| member.voter);
    let (live, silent): (Vec<_>, Vec<_>) = voters.partition(|member| is_live(member));
    match live.len() > silent.len() {
        true => Ok(()),
        false => Err(ProcedureError::WouldLoseQuorum {
            node,
            silent: silent.iter().map(|member| member.node).collect(),
        }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Whether a node runs, and the age of its last response when the job is 200 ms old.
    const CONDITIONS: [(bool, Option<u64>); 4] = [
        (true, Some(20)),
        (false, Some(201)),
        (false, Some(60_000)),
        (false, None),
    ];

    /// Every condition of every node, for one to seven voters. Node 0 leads, and the last learns.
    #[test]
    fn a_learner_is_promoted_exactly_if_it_runs_and_both_sets_of_voters_have_a_quorum() {
        let mut outcomes = [0; 2];
        for voters in 1..=7_usize {
            for case in 0..CONDITIONS.len().pow(voters as u32) {
                let condition = |node: usize| match node {
                    0 => (true, None),
                    _ => CONDITIONS[case >> (2 * (node - 1)) & 3],
                };
                let member = |node: usize| Member {
                    node: node as u64,
                    voter: node < voters,
                    last_heard_ms: condition(node).1,
                    ..Member::default()
                };
                let leader = NodeStatus {
                    members: (0..=voters).map(member).collect(),
                    ..NodeStatus::default()
                };
                let has_quorum = |size| (0..size).filter(|it| condition(*it).0).count() * 2 > size;
                let is_safe = condition(voters).0 && has_quorum(voters) && has_quorum(voters + 1);
                let result = check_promotion(&leader, voters as u64, Duration::from_millis(200));
                assert_eq!(result.is_ok(), is_safe, "{:?}", leader.members);
                outcomes[usize::from(is_safe)] += 1;
            }
        }
        assert!(outcomes.iter().all(|count| *count > 100), "{outcomes:?}");
    }

    #[test]
    fn a_response_from_the_start_of_a_long_job_does_not_count() {
        let member = |node, voter| Member {
            node,
            voter,
            last_heard_ms: Some(20_000),
            ..Member::default()
        };
        let leader = NodeStatus {
            members: vec![member(0, true), member(1, false)],
            ..NodeStatus::default()
        };
        let result = check_promotion(&leader, 1, Duration::from_secs(60));
        assert!(matches!(result, Err(ProcedureError::SilentLearner(1))));
    }
}
