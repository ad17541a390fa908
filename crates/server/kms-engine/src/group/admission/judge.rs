//! What a node that starts concludes from what the others say of it. A pure function: no clock, no
//! network.

use super::rules;
use kms_raft::{LogId, NodeIncarnation, NodePosition, Rollback, TooOld};
use kms_state::Level;
use kms_transport::{Found, Opinion};
use kms_types::NodeId;
use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
};

/// A node that starts, and what it knows by itself.
pub(super) struct Starting<'a> {
    pub(super) node: NodeId,
    pub(super) position: &'a NodePosition,
    /// What its own log says of it as a member, if it is one.
    pub(super) membership: Option<OwnMembership>,
    /// Who votes, by its own log or else by its configuration.
    pub(super) voters: BTreeSet<NodeId>,
    /// The nodes that it has asked, whether or not they responded.
    pub(super) asked: BTreeSet<NodeId>,
    /// The newest feature level that it knows.
    pub(super) knows: Level,
}

/// A node's membership by its own log.
#[derive(Debug, Clone, Copy)]
pub(in crate::group) struct OwnMembership {
    /// The entry that set the members.
    pub(in crate::group) set_by: Option<LogId>,
    /// The incarnation that the node has in it.
    pub(super) incarnation: NodeIncarnation,
}

/// What becomes of it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Verdict {
    /// It takes part, in this incarnation as a member.
    Admitted(NodeIncarnation),
    /// Every configured node is empty, so the Region could be founded.
    AllEmpty,
    /// It asks again soon.
    Waits(Wait),
    /// It takes no part. It asks again, rarely: it may be removed and added.
    Refused(Refusal),
}

/// Why a node waits.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Wait {
    /// Too few of the others have answered.
    Answers {
        /// Nodes that have nothing against it, itself included.
        have: usize,
        /// How many it takes.
        need: usize,
    },
    /// It has no history, and is no member yet.
    Invitation,
    /// It is empty like all nodes that answer, and this configured node is silent.
    Silent(NodeId),
    /// It is an empty voter, and lacks the address of this other voter.
    Unasked(NodeId),
}

/// Why a node is refused.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::group) enum Refusal {
    /// Its disk was set back to an earlier state, or emptied.
    RolledBack {
        /// Who remembers more.
        by: NodeId,
        /// What this node has lost.
        rollback: Rollback,
    },
    /// Another process answers in its name at the address that the members have for it.
    Another,
    /// Its certificate has another key than the members know it by.
    OtherKey,
    /// It has a history, and is a member no more.
    Removed,
    /// It does not know the feature level of its Region.
    TooOld(TooOld),
    /// Another history of the Region is running on at least as many nodes as its own.
    OtherHistory {
        /// One node of that history.
        node: NodeId,
    },
    /// Its state differs from that of a majority at the same log entry.
    Diverged,
}

impl fmt::Display for Wait {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Answers { have, need } => {
                write!(f, "{have} of {need} required nodes have agreed to admit it")
            }
            Self::Invitation => f.write_str("it is not a member of its Region yet"),
            Self::Silent(node) => write!(
                f,
                "its data directory is empty and node {node} does not respond. A Region is founded \
                 only when every configured node responds, because an unreachable node may hold \
                 its keys. Start node {node}, or check that this node's data volume is mounted"
            ),
            Self::Unasked(node) => write!(
                f,
                "its data directory is empty although it is a voter, and it has not heard from \
                 node {node}. Check that its data volume is mounted, or run `meridian node replace`"
            ),
        }
    }
}

impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::RolledBack { by, rollback } => {
                write!(
                    f,
                    "its disk was rolled back to an earlier state: node {by} has seen {rollback}"
                )
            }
            Self::Another => f.write_str(
                "another process is running as this node at the node's registered address",
            ),
            Self::OtherKey => {
                f.write_str("its certificate's key differs from the key that its Region has pinned")
            }
            Self::Removed => f.write_str("it was removed from its Region"),
            Self::TooOld(why) => fmt::Display::fmt(why, f),
            Self::OtherHistory { node } => write!(
                f,
                "its data directory holds another history of the Region than node {node}"
            ),
            Self::Diverged => f.write_str("its state differs from that of the other nodes"),
        }
    }
}

impl Starting<'_> {
    /// A node that would be admitted and could not read what its Region writes takes no part.
    pub(super) fn judge(&self, opinions: &BTreeMap<NodeId, Opinion>) -> Verdict {
        let members = opinions
            .values()
            .filter_map(|opinion| opinion.members.as_ref());
        let needs = members.map(|members| members.level).max();
        let needs = needs.unwrap_or_default();
        let knows = self.knows;
        match self.judge_history(opinions) {
            Verdict::Admitted(_) if needs > knows => {
                Verdict::Refused(Refusal::TooOld(TooOld { needs, knows }))
            }
            verdict => verdict,
        }
    }

    /// One node that remembers a further position is enough to refuse it; a majority, itself
    /// included, has to have nothing against it.
    fn judge_history(&self, opinions: &BTreeMap<NodeId, Opinion>) -> Verdict {
        let members = opinions
            .values()
            .filter_map(|opinion| opinion.members.as_ref());
        // Members change by log entries, so the later entry has the newer list.
        let newest = members.max_by_key(|members| members.set_by);
        // Its own list counts where it is the newer one: those who answer may have been away when
        // it was added again.
        let own = self
            .membership
            .filter(|own| newest.is_none_or(|newest| newest.set_by < own.set_by));
        if let Some(own) = own {
            return self.count(opinions, own.incarnation, &self.voters);
        }
        let Some(newest) = newest else {
            // Its log does not name it, and empty nodes cannot say whether it is a member.
            if self.position.last.is_some() {
                let need = self.voters.len() / 2 + 1;
                return Verdict::Waits(Wait::Answers { have: 1, need });
            }
            return self.judge_founding(opinions);
        };
        match newest.incarnation {
            Some(incarnation) => {
                let voters = newest.voters.iter().copied().collect();
                let verdict = self.count(opinions, incarnation, &voters);
                match (verdict, self.unasked_voter(&voters)) {
                    (Verdict::Admitted(_), Some(voter)) => Verdict::Waits(Wait::Unasked(voter)),
                    _ => verdict,
                }
            }
            None if self.position.last.is_some() => Verdict::Refused(Refusal::Removed),
            None => Verdict::Waits(Wait::Invitation),
        }
    }

    /// An empty voter must ask every other voter. Its configuration may predate some of them, and
    /// a new one may remember nothing of it yet (A5).
    fn unasked_voter(&self, voters: &BTreeSet<NodeId>) -> Option<NodeId> {
        let is_empty_voter = self.position.last.is_none() && voters.contains(&self.node);
        let mut unasked = voters.difference(&self.asked).copied();
        unasked.find(|voter| is_empty_voter && *voter != self.node)
    }

    /// Judges a node when neither it nor any node that answers has members.
    fn judge_founding(&self, opinions: &BTreeMap<NodeId, Opinion>) -> Verdict {
        let is_silent = |node: &&NodeId| **node != self.node && !opinions.contains_key(node);
        let silent: Vec<NodeId> = self.voters.iter().filter(is_silent).copied().collect();
        let answered = self.voters.len() - silent.len();
        match silent.first() {
            Some(node) if answered < rules::founding_quorum(self.voters.len()) => {
                Verdict::Waits(Wait::Silent(*node))
            }
            _ => Verdict::AllEmpty,
        }
    }

    /// Counts who has nothing against the node in its present incarnation.
    fn count(
        &self,
        opinions: &BTreeMap<NodeId, Opinion>,
        incarnation: NodeIncarnation,
        voters: &BTreeSet<NodeId>,
    ) -> Verdict {
        let mut agree = BTreeSet::from([self.node]);
        let mut another = false;
        let mut other_key = false;
        for (by, opinion) in opinions {
            // Who goes by an older list of members knows nothing of an incarnation that began
            // since, and has nothing against it.
            let members = opinion
                .members
                .as_ref()
                .filter(|members| members.incarnation == Some(incarnation));
            let remembered = opinion.remembered.filter(|_| members.is_some());
            let rollback = remembered.and_then(|it| rules::rollback(self.position, &it));
            if let Some(rollback) = rollback {
                return Verdict::Refused(Refusal::RolledBack { by: *by, rollback });
            }
            match members.map_or(Found::Unasked, |members| members.found) {
                Found::It | Found::Unasked => drop(agree.insert(*by)),
                Found::Another => another = true,
                Found::OtherKey => other_key = true,
                // The others cannot reach the node at its address: it may be a copy elsewhere.
                Found::Nobody => {}
            }
        }
        if other_key {
            return Verdict::Refused(Refusal::OtherKey);
        }
        if another {
            return Verdict::Refused(Refusal::Another);
        }
        // The node counts itself, also while it is a learner that no voter list names.
        let electorate: BTreeSet<NodeId> = voters.iter().copied().chain([self.node]).collect();
        // A node that answers and does not vote says what it remembers, and counts for no majority.
        let have = agree.intersection(&electorate).count();
        let need = electorate.len() / 2 + 1;
        match have >= need {
            true => Verdict::Admitted(incarnation),
            false => Verdict::Waits(Wait::Answers { have, need }),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use kms_raft::{Boot, LeaderId};
    use kms_transport::MembersOpinion;

    const FIRST: NodeIncarnation = NodeIncarnation([0; 16]);
    const SECOND: NodeIncarnation = NodeIncarnation([1; 16]);

    fn log_id(term: u64, index: u64) -> LogId {
        LogId::new(LeaderId { term, node_id: 1 }, index)
    }

    fn position(number: u64, term: u64, index: u64) -> NodePosition {
        let last = log_id(term, index);
        let boot = Boot {
            number,
            nonce: [number as u8; 16],
        };
        NodePosition {
            boot,
            voted: Some(last.leader_id),
            last: Some(last),
        }
    }

    fn empty() -> NodePosition {
        NodePosition {
            boot: Boot {
                number: 1,
                nonce: [7; 16],
            },
            voted: None,
            last: None,
        }
    }

    fn opinion(
        set_at: u64,
        incarnation: Option<NodeIncarnation>,
        remembered: Option<NodePosition>,
    ) -> Opinion {
        let remembered =
            remembered.map(|remembered| remembered.remembered_in(incarnation.unwrap_or_default()));
        let members = MembersOpinion {
            set_by: Some(log_id(1, set_at)),
            voters: vec![1, 2, 3],
            incarnation,
            found: Found::It,
            ..MembersOpinion::default()
        };
        Opinion {
            members: Some(members),
            remembered,
        }
    }

    fn found(mut opinion: Opinion, found: Found) -> Opinion {
        opinion.members.as_mut().unwrap().found = found;
        opinion
    }

    fn judge(own: &NodePosition, opinions: &[(NodeId, Opinion)]) -> Verdict {
        judge_in(None, own, opinions)
    }

    fn judge_in(
        membership: Option<(u64, NodeIncarnation)>,
        own: &NodePosition,
        opinions: &[(NodeId, Opinion)],
    ) -> Verdict {
        let membership = membership.map(|(set_at, incarnation)| OwnMembership {
            set_by: Some(log_id(1, set_at)),
            incarnation,
        });
        let starting = Starting {
            node: 3,
            position: own,
            membership,
            voters: BTreeSet::from([1, 2, 3]),
            asked: BTreeSet::from([1, 2]),
            knows: Level::FIRST,
        };
        starting.judge(&opinions.iter().cloned().collect())
    }

    fn rolled_back(verdict: Verdict) -> bool {
        matches!(verdict, Verdict::Refused(Refusal::RolledBack { .. }))
    }

    #[test]
    fn an_empty_voter_is_not_admitted_by_the_only_voter_that_it_knows() {
        let opinions = BTreeMap::from([(1, opinion(0, Some(FIRST), None))]);
        let verdict = |node, position: NodePosition, asked: &[NodeId]| {
            let starting = Starting {
                node,
                position: &position,
                membership: None,
                voters: BTreeSet::from([node]),
                asked: asked.iter().copied().collect(),
                knows: Level::FIRST,
            };
            starting.judge(&opinions)
        };
        assert_eq!(verdict(3, empty(), &[1]), Verdict::Waits(Wait::Unasked(2)));
        assert_eq!(verdict(3, empty(), &[1, 2]), Verdict::Admitted(FIRST));
        assert_eq!(
            verdict(3, position(5, 2, 9), &[1]),
            Verdict::Admitted(FIRST)
        );
        let learner_needs = Wait::Answers { have: 2, need: 3 };
        assert_eq!(verdict(4, empty(), &[1]), Verdict::Waits(learner_needs));
    }

    #[test]
    fn a_majority_with_itself_is_enough() {
        let own = position(5, 2, 9);
        let agrees = (1, opinion(0, Some(FIRST), Some(position(4, 2, 9))));
        assert_eq!(judge(&own, &[agrees]), Verdict::Admitted(FIRST));
        assert_eq!(
            judge(&own, &[]),
            Verdict::Waits(Wait::Answers { have: 1, need: 2 })
        );
    }

    #[test]
    fn a_release_that_does_not_know_the_level_of_its_region_takes_no_part() {
        let own = position(5, 2, 9);
        let mut raised = opinion(0, Some(FIRST), Some(position(4, 2, 9)));
        let needs = Level::from(2);
        raised.members.as_mut().unwrap().level = needs;
        let before = opinion(0, Some(FIRST), None);
        let knows = Level::FIRST;
        let too_old = Verdict::Refused(Refusal::TooOld(TooOld { needs, knows }));
        assert_eq!(judge(&own, &[(1, raised), (2, before)]), too_old);
    }

    #[test]
    fn one_that_remembers_more_is_enough_to_refuse() {
        let own = position(5, 2, 8);
        let agrees = (1, opinion(0, Some(FIRST), None));
        let remembers = (2, opinion(0, Some(FIRST), Some(position(4, 2, 9))));
        assert!(rolled_back(judge(&own, &[agrees, remembers])));
    }

    #[test]
    fn an_emptied_member_is_refused() {
        let remembers = (1, opinion(0, Some(FIRST), Some(position(1, 2, 9))));
        assert!(rolled_back(judge(&empty(), &[remembers])));
    }

    #[test]
    fn founding_needs_every_configured_node() {
        let blank = Opinion {
            members: None,
            remembered: None,
        };
        assert_eq!(judge(&empty(), &[]), Verdict::Waits(Wait::Silent(1)));
        assert_eq!(
            judge(&empty(), &[(1, blank.clone())]),
            Verdict::Waits(Wait::Silent(2))
        );
        assert_eq!(
            judge(&empty(), &[(1, blank.clone()), (2, blank)]),
            Verdict::AllEmpty
        );
    }

    #[test]
    fn a_new_node_waits_until_it_is_added() {
        let before = [(1, opinion(0, None, None)), (2, opinion(0, None, None))];
        assert_eq!(judge(&empty(), &before), Verdict::Waits(Wait::Invitation));
        let after = [
            (1, opinion(5, Some(SECOND), None)),
            (2, opinion(0, None, None)),
        ];
        assert_eq!(judge(&empty(), &after), Verdict::Admitted(SECOND));
    }

    #[test]
    fn a_removed_node_is_refused() {
        let gone = [
            (1, opinion(9, None, None)),
            (2, opinion(0, Some(FIRST), Some(position(4, 2, 8)))),
        ];
        assert_eq!(
            judge(&position(5, 2, 9), &gone),
            Verdict::Refused(Refusal::Removed)
        );
    }

    #[test]
    fn a_member_that_was_added_again_is_not_held_to_its_earlier_life() {
        let lags = (2, opinion(0, Some(FIRST), Some(position(9, 9, 9))));
        let knows = (1, opinion(5, Some(SECOND), None));
        assert_eq!(
            judge(&empty(), &[lags.clone(), knows]),
            Verdict::Admitted(SECOND)
        );
        assert!(
            rolled_back(judge(&empty(), &[lags])),
            "nobody says that it was added again"
        );
    }

    /// The one that answers was away when the node was removed and added again; the third is
    /// silent.
    #[test]
    fn its_own_list_of_members_counts_where_it_is_newer() {
        let own = position(2, 5, 40);
        let was_away = (1, opinion(0, Some(FIRST), Some(position(9, 4, 30))));
        assert!(rolled_back(judge_in(
            Some((0, FIRST)),
            &own,
            std::slice::from_ref(&was_away)
        )));
        assert_eq!(
            judge_in(Some((5, SECOND)), &own, &[was_away]),
            Verdict::Admitted(SECOND)
        );
        let newer = (1, opinion(9, None, None));
        assert_eq!(
            judge_in(Some((5, SECOND)), &own, &[newer]),
            Verdict::Refused(Refusal::Removed)
        );
    }

    /// Who goes by an older list may know an earlier key, of an earlier incarnation.
    #[test]
    fn a_node_with_another_key_is_refused_by_the_newest_list() {
        let own = position(5, 2, 9);
        let knows_another = (1, found(opinion(5, Some(SECOND), None), Found::OtherKey));
        let lags = (2, found(opinion(0, Some(FIRST), None), Found::OtherKey));
        let agrees = (1, opinion(5, Some(SECOND), None));
        assert_eq!(
            judge(&own, &[knows_another]),
            Verdict::Refused(Refusal::OtherKey)
        );
        assert_eq!(judge(&own, &[agrees, lags]), Verdict::Admitted(SECOND));
    }

    #[test]
    fn a_copy_elsewhere_is_refused_while_the_node_runs() {
        let own = position(5, 2, 9);
        let same = opinion(0, Some(FIRST), Some(position(4, 2, 9)));
        let sees_another = (1, found(same.clone(), Found::Another));
        assert_eq!(
            judge(&own, &[sees_another]),
            Verdict::Refused(Refusal::Another)
        );
        let sees_nobody = [
            (1, found(same.clone(), Found::Nobody)),
            (2, found(same, Found::Nobody)),
        ];
        assert_eq!(
            judge(&own, &sees_nobody),
            Verdict::Waits(Wait::Answers { have: 1, need: 2 })
        );
    }
}
