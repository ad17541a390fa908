//! Which logs a node can answer for, so that who asks finds the records of machines that are down,
//! removed or replaced, and counts none twice.

use kms_types::NodeId;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

use super::{Answer, Events};

/// Of one node's copies, so many are asked: it says itself which it has.
const MOST_COPIES: usize = 64;

/// A log that another node has copies of.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct CopiedLog {
    /// Who wrote it.
    pub node: NodeId,
    /// None if an earlier release has sent it.
    pub id: Option<String>,
}

/// The logs of a node that answers.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Holdings {
    /// The id of its own.
    pub own: String,
    /// Those of others.
    pub copies: Vec<CopiedLog>,
}

/// The logs that none of these answers, of the nodes of one Region, is of; each with the nodes that
/// have copies.
pub fn unanswered_logs(answers: &BTreeMap<NodeId, Answer>) -> BTreeMap<CopiedLog, Vec<NodeId>> {
    let is_answered = |log: &CopiedLog| {
        let Some(answer) = answers.get(&log.node) else {
            return false;
        };
        let ids = answer.coverage().holdings.as_ref().zip(log.id.as_ref());
        ids.is_none_or(|(holdings, id)| holdings.own == *id)
    };
    let mut unanswered: BTreeMap<CopiedLog, Vec<NodeId>> = BTreeMap::new();
    for (holder, answer) in answers {
        let holdings = answer.coverage().holdings.iter();
        let copies = holdings.flat_map(|holdings| &holdings.copies);
        for log in copies.filter(|log| !is_answered(log)).take(MOST_COPIES) {
            unanswered.entry(log.clone()).or_default().push(*holder);
        }
    }
    unanswered
}

impl Answer {
    /// One answer of what several copies of the same log say. Events are of all; uses cannot be
    /// told apart, and are of the copy that has most.
    pub fn of_copies(mut copies: Vec<Self>) -> Option<Self> {
        copies.sort_by_key(|answer| answer.coverage().records);
        let coverage = match copies.last()? {
            Self::Events(largest) => largest.coverage.clone(),
            Self::Uses(_) => return copies.pop(),
        };
        let parts = copies.into_iter().filter_map(Self::into_events);
        Some(Self::Events(Events {
            coverage,
            ..Events::joined(parts, usize::MAX)
        }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Uses;

    fn log(node: NodeId, id: Option<&str>) -> CopiedLog {
        let id = id.map(str::to_owned);
        CopiedLog { node, id }
    }

    fn answer(own: &str, copies: &[CopiedLog]) -> Answer {
        let mut answer = Answer::Uses(Uses::default());
        answer.coverage_mut().holdings = Some(Holdings {
            own: own.to_owned(),
            copies: copies.to_vec(),
        });
        answer
    }

    #[test]
    fn copies_are_asked_where_no_node_has_answered_for_their_log() {
        let replaced = log(1, Some("old"));
        let gone = log(4, None);
        let answered = [log(1, Some("a")), log(1, None), log(3, Some("c"))];
        let held = [&answered[..], &[replaced.clone(), gone.clone()]].concat();
        let earlier_release = Answer::Uses(Uses::default());
        let answers = BTreeMap::from([
            (1, answer("a", std::slice::from_ref(&gone))),
            (2, answer("b", &held)),
            (3, earlier_release),
        ]);
        let expected = BTreeMap::from([(replaced, vec![2]), (gone, vec![1, 2])]);
        assert_eq!(unanswered_logs(&answers), expected);
    }

    #[test]
    fn two_copies_count_once() {
        let of = |records| {
            let mut answer = answer("a", &[]);
            answer.coverage_mut().records = records;
            answer
        };
        assert_eq!(Answer::of_copies(vec![of(7), of(9), of(8)]), Some(of(9)));
        assert_eq!(Answer::of_copies(Vec::new()), None);
    }
}
