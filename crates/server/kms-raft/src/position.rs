//! How far a node has come, and whether it was rolled back: its disk was set back to an earlier
//! state (invariant A5, docs/adr/0019-histories.md).
//!
//! Compares only. Which node remembers what of which is in [`crate::NodePositions`].

use crate::{AppendResponse, LeaderId, LogId, Vote};
use serde::{Deserialize, Serialize};
use std::fmt;

/// The identity of a node's history as a member of its Region: drawn anew each time the node is
/// added. What others remember of an earlier incarnation says nothing of this one. All zero for the
/// members that a Region begins with.
#[derive(
    Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub struct NodeIncarnation(pub [u8; 16]);

/// One start of a node that was admitted. The number counts, the nonce tells two starts of one
/// number apart: of a disk that was copied, or of one that was rolled back.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Boot {
    /// One more than the last start that was admitted.
    pub number: u64,
    /// Random.
    pub nonce: [u8; 16],
}

/// What a node has promised, as far as its own disk holds it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodePosition {
    /// This start.
    pub boot: Boot,
    /// Whom it voted for last.
    pub voted: Option<LeaderId>,
    /// The end of its log.
    pub last: Option<LogId>,
}

/// The furthest position that a node remembers of another.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct PeerNodePosition {
    /// In which incarnation as a member.
    pub incarnation: NodeIncarnation,
    /// The newest start that the other announced.
    pub boot: Option<Boot>,
    /// Its highest vote.
    pub voted: Option<LeaderId>,
    /// The end of its log under that vote.
    pub last: Option<LogId>,
}

/// What a node that was rolled back has lost, and another remembers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Rollback {
    /// A later start, or another one of the same number.
    Boot {
        /// The number that is remembered.
        remembered: u64,
    },
    /// A vote.
    Vote {
        /// The vote that is remembered.
        remembered: LeaderId,
    },
    /// Entries of the leader it voted for.
    Entries {
        /// The end of the log that is remembered.
        remembered: LogId,
    },
}

impl fmt::Display for Rollback {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Boot { remembered } => write!(f, "its start number {remembered}"),
            Self::Vote { remembered } => write!(f, "its vote {remembered}"),
            Self::Entries { remembered } => write!(f, "its log up to {remembered}"),
        }
    }
}

impl NodePosition {
    /// What this node has lost of what another remembers of it; `None` if it was not rolled back.
    pub fn rollback(&self, remembered: &PeerNodePosition) -> Option<Rollback> {
        if let Some(boot) = remembered.boot.filter(|boot| !self.goes_on_from(boot)) {
            return Some(Rollback::Boot {
                remembered: boot.number,
            });
        }
        let vote = remembered.voted?;
        if self.voted < Some(vote) {
            return Some(Rollback::Vote { remembered: vote });
        }
        // Under a higher vote the log may rightly be shorter: a new leader makes entries void that
        // its predecessors did not commit.
        if self.voted != Some(vote) {
            return None;
        }
        // The same holds until that leader's first own entry is there; from then on the log only
        // grows. So ends are compared only if the remembered one is an entry of the leader itself.
        remembered
            .last
            .filter(|last| last.leader_id == vote && self.last < Some(*last))
            .map(|remembered| Rollback::Entries { remembered })
    }

    fn goes_on_from(&self, earlier: &Boot) -> bool {
        self.boot == *earlier || self.boot.number > earlier.number
    }

    /// This position as another node remembers it.
    pub fn remembered_in(self, incarnation: NodeIncarnation) -> PeerNodePosition {
        PeerNodePosition {
            incarnation,
            boot: Some(self.boot),
            voted: self.voted,
            last: self.last,
        }
    }
}

impl PeerNodePosition {
    /// What a node shows of its position by an answer to a leader: it voted for it, or holds its
    /// entries up to `last`.
    pub fn of_answer(incarnation: NodeIncarnation, vote: &Vote, last: Option<LogId>) -> Self {
        Self {
            incarnation,
            boot: None,
            voted: Some(vote.leader_id),
            last,
        }
    }

    /// Takes over what is further in `newer`. Messages may arrive late, so nothing here ever goes
    /// back, except that another incarnation begins anew.
    pub fn advance(&mut self, newer: &Self) {
        if self.incarnation != newer.incarnation {
            *self = *newer;
            return;
        }
        // An answer to a leader names no start; `None` is below every one.
        self.boot = self.boot.max(newer.boot);
        if newer.voted > self.voted {
            // An end under a lower vote says nothing any more: that log may have become shorter.
            self.voted = newer.voted;
            self.last = newer.last;
        } else if newer.voted == self.voted {
            self.last = self.last.max(newer.last);
        }
    }
}

/// Where a node's log ends at least, by its answer to entries up to `last`; none when it has
/// confirmed nothing.
pub(crate) fn acknowledged(last: Option<LogId>, answer: &AppendResponse) -> Option<Option<LogId>> {
    match answer {
        AppendResponse::Success => Some(last),
        AppendResponse::PartialSuccess(last) => Some(*last),
        AppendResponse::Conflict | AppendResponse::HigherVote(_) => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn leader(term: u64) -> LeaderId {
        LeaderId { term, node_id: 1 }
    }

    fn end(term: u64, index: u64) -> Option<LogId> {
        Some(LogId::new(leader(term), index))
    }

    fn boot(number: u64) -> Boot {
        Boot {
            number,
            nonce: [number as u8; 16],
        }
    }

    fn position(number: u64, term: u64, last: Option<LogId>) -> NodePosition {
        NodePosition {
            boot: boot(number),
            voted: Some(leader(term)),
            last,
        }
    }

    fn remembered(number: u64, term: u64, last: Option<LogId>) -> PeerNodePosition {
        position(number, term, last).remembered_in(NodeIncarnation::default())
    }

    #[test]
    fn a_node_that_goes_on_was_not_rolled_back() {
        let was = remembered(3, 5, end(5, 20));
        for now in [
            position(4, 5, end(5, 20)),
            position(4, 5, end(5, 21)),
            position(4, 6, end(4, 3)),
        ] {
            assert_eq!(now.rollback(&was), None, "{now:?}");
        }
    }

    #[test]
    fn an_earlier_vote_is_noticed() {
        let now = position(4, 4, end(4, 90));
        assert_eq!(
            now.rollback(&remembered(3, 5, end(4, 90))),
            Some(Rollback::Vote {
                remembered: leader(5)
            })
        );
        let empty = NodePosition {
            voted: None,
            last: None,
            ..now
        };
        assert_eq!(
            empty.rollback(&remembered(3, 5, None)),
            Some(Rollback::Vote {
                remembered: leader(5)
            })
        );
    }

    #[test]
    fn entries_of_the_same_leader_are_missed() {
        let now = position(4, 5, end(5, 19));
        let was = remembered(3, 5, end(5, 20));
        assert_eq!(
            now.rollback(&was),
            Some(Rollback::Entries {
                remembered: end(5, 20).unwrap()
            })
        );
    }

    #[test]
    fn entries_that_a_new_leader_made_void_are_not_missed() {
        // It voted for leader 5, which cut its log at 17 before sending its own first entry.
        assert_eq!(
            position(4, 5, end(4, 17)).rollback(&remembered(3, 5, end(4, 20))),
            None
        );
    }

    #[test]
    fn another_start_of_the_same_number_is_a_copy() {
        let was = remembered(4, 5, None);
        let same = position(4, 5, None);
        assert_eq!(same.rollback(&was), None);
        let copy = NodePosition {
            boot: Boot {
                nonce: [9; 16],
                ..same.boot
            },
            ..same
        };
        assert_eq!(copy.rollback(&was), Some(Rollback::Boot { remembered: 4 }));
        assert_eq!(
            position(3, 9, None).rollback(&was),
            Some(Rollback::Boot { remembered: 4 })
        );
    }

    #[test]
    fn late_messages_change_nothing() {
        let mut memory = remembered(4, 5, end(5, 20));
        for late in [
            remembered(3, 5, end(5, 19)),
            remembered(4, 4, end(4, 90)),
            remembered(4, 5, None),
        ] {
            memory.advance(&late);
            assert_eq!(memory, remembered(4, 5, end(5, 20)));
        }
        let vote = Vote {
            leader_id: leader(6),
            committed: false,
        };
        memory.advance(&PeerNodePosition::of_answer(
            NodeIncarnation::default(),
            &vote,
            None,
        ));
        assert_eq!(memory, remembered(4, 6, None));
    }

    #[test]
    fn a_new_incarnation_begins_with_nothing() {
        let mut memory = remembered(9, 9, end(9, 99));
        let fresh = PeerNodePosition {
            incarnation: NodeIncarnation([1; 16]),
            ..remembered(1, 1, None)
        };
        memory.advance(&fresh);
        assert_eq!(memory, fresh);
    }
}
