//! Which logs a node can answer for, so that who asks finds the records of machines that are down,
//! removed or replaced, and counts none twice.

use kms_types::NodeId;
use serde::{Deserialize, Serialize};
use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
};

use super::{Answer, Events, Use, Uses};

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

/// The logs that none of these answers, of the nodes of one Region, is of. For each, the nodes that
/// have copies, and what these call it.
pub fn unanswered_logs(answers: &BTreeMap<NodeId, Answer>) -> Vec<Vec<(NodeId, CopiedLog)>> {
    let is_answered = |log: &CopiedLog| {
        let Some(answer) = answers.get(&log.node) else {
            return false;
        };
        let ids = answer.coverage().holdings.as_ref().zip(log.id.as_ref());
        ids.is_none_or(|(holdings, id)| holdings.own == *id)
    };
    let mut held = BTreeSet::new();
    for (holder, answer) in answers {
        let holdings = answer.coverage().holdings.iter();
        let copies = holdings.flat_map(|holdings| &holdings.copies);
        let unanswered = copies.filter(|log| !is_answered(log)).take(MOST_COPIES);
        held.extend(unanswered.map(|log| (log.clone(), *holder)));
    }
    let held: Vec<_> = held
        .into_iter()
        .map(|(log, holder)| (holder, log))
        .collect();
    // One without an id comes first, and is taken for the next: none of its records counts twice.
    let is_same = |(_, one): &(NodeId, CopiedLog), (_, next): &(NodeId, CopiedLog)| {
        one.node == next.node && (one.id.is_none() || one.id == next.id)
    };
    held.chunk_by(is_same).map(<[_]>::to_vec).collect()
}

impl Answer {
    /// One answer of what several copies of the same log say. Calls cannot be told apart in a sum:
    /// each caller has the largest that a copy has for it, and no copy takes anything from another.
    pub fn of_copies(copies: Vec<Self>) -> Option<Self> {
        let coverages = copies.iter().map(Self::coverage);
        let coverage = coverages.max_by_key(|coverage| coverage.records)?.clone();
        let mut events = Vec::new();
        let mut uses = Vec::new();
        for copy in copies {
            match copy {
                Self::Events(part) => events.push(part),
                Self::Uses(part) => uses.extend(part.uses),
                // Copies are prefixes of one log, so the longest has every request.
                Self::Requests(part) if part.coverage == coverage => {
                    return Some(Self::Requests(part));
                }
                Self::Requests(_) => {}
            }
        }
        Some(match events.is_empty() {
            true => Self::Uses(Uses {
                uses: largest_of_each(uses),
                coverage,
            }),
            false => Self::Events(Events {
                coverage,
                ..Events::joined(events, usize::MAX)
            }),
        })
    }
}

fn largest_of_each(mut uses: Vec<Use>) -> Vec<Use> {
    let calls = |found: &Use| {
        let counts = found.done.values().chain(found.refused.values());
        counts.copied().fold(0, u64::saturating_add)
    };
    uses.sort_by_cached_key(|found| {
        (
            found.key.clone(),
            found.caller.clone(),
            Reverse(calls(found)),
        )
    });
    uses.dedup_by(|other, largest| {
        let is_same = (&other.key, &other.caller) == (&largest.key, &largest.caller);
        if is_same {
            largest.last_s = largest.last_s.max(other.last_s);
        }
        is_same
    });
    uses
}

#[cfg(test)]
mod tests {
    use super::*;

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
        let gone = log(4, Some("d"));
        let gone_unnamed = log(4, None);
        let answered = [log(1, Some("a")), log(1, None), log(3, Some("c"))];
        let held = [&answered[..], &[replaced.clone(), gone.clone()]].concat();
        let earlier_release = Answer::Uses(Uses::default());
        let answers = BTreeMap::from([
            (1, answer("a", std::slice::from_ref(&gone_unnamed))),
            (2, answer("b", &held)),
            (3, earlier_release),
        ]);
        let expected = [vec![(2, replaced)], vec![(1, gone_unnamed), (2, gone)]];
        assert_eq!(unanswered_logs(&answers), expected);
    }

    #[test]
    fn two_copies_count_once_and_none_hides_another() {
        let of = |records, callers: &[(&str, u64)]| {
            let used = |(caller, calls): &(&str, u64)| Use {
                done: [("Encrypt".to_owned(), *calls)].into(),
                ..Use::new("key", caller, 0)
            };
            let mut answer = Answer::Uses(Uses {
                uses: callers.iter().map(used).collect(),
                ..Uses::default()
            });
            answer.coverage_mut().records = records;
            answer
        };
        let copies = vec![
            of(7, &[("ann", 5), ("bob", 2)]),
            of(99, &[]),
            of(8, &[("bob", 8)]),
        ];
        let all = of(99, &[("ann", 5), ("bob", 8)]);
        assert_eq!(Answer::of_copies(copies), Some(all));
        assert_eq!(Answer::of_copies(Vec::new()), None);
    }
}
