//! Whether a history can be explained by calls that took effect one after the other, each between
//! its beginning and its end: the search of Wing and Gong with the memory of [LOWE].

use crate::call_history::Call;
use crate::key_model::KeyModel;
use std::collections::BTreeSet;

/// Most steps for one history. Nearly all take far fewer; beyond this bound one is counted as
/// undecided, because the search may take exponential time.
const MOST_STEPS: u64 = 400_000;

/// What a history is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Verdict {
    Linearizable,
    /// No order of effects explains the answers.
    Impossible,
    /// Not found out within the bound.
    Undecided,
}

/// Judges the history of one key, beginning with `state`.
pub(crate) fn judge(calls: &[Call], state: KeyModel) -> Verdict {
    let mut search = Search::new(calls);
    match search.explains(state) {
        Some(true) => Verdict::Linearizable,
        Some(false) => Verdict::Impossible,
        None => Verdict::Undecided,
    }
}

struct Search<'a> {
    /// In the order of their beginnings, with their ends.
    answered: Vec<(&'a Call, u64)>,
    /// Likewise: calls that nobody answered.
    lost: Vec<&'a Call>,
    seen: BTreeSet<(Done, KeyModel)>,
    steps: u64,
}

/// The calls that have had their effect.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
struct Done {
    /// All answered calls before this one.
    first: usize,
    /// And these, in their order.
    beyond: Vec<usize>,
    /// Of the lost ones, these, in their order.
    lost: Vec<usize>,
}

impl Done {
    fn with(&self, call: usize) -> Self {
        let mut done = self.clone();
        insert(&mut done.beyond, call);
        let joined = done.beyond.iter().zip(done.first..);
        let joined = joined.take_while(|(call, next)| *call == next).count();
        done.beyond.drain(..joined);
        done.first += joined;
        done
    }

    fn with_lost(&self, call: usize) -> Self {
        let mut done = self.clone();
        insert(&mut done.lost, call);
        done
    }
}

fn insert(sorted: &mut Vec<usize>, call: usize) {
    if let Err(at) = sorted.binary_search(&call) {
        sorted.insert(at, call);
    }
}

impl<'a> Search<'a> {
    fn new(calls: &'a [Call]) -> Self {
        let mut calls: Vec<&Call> = calls.iter().collect();
        calls.sort_by_key(|call| call.began);
        let (answered, lost) = calls
            .into_iter()
            .partition::<Vec<_>, _>(|call| call.ended.is_some());
        let ends = answered.iter().filter_map(|call| call.ended);
        Self {
            answered: answered.iter().copied().zip(ends).collect(),
            lost,
            seen: BTreeSet::new(),
            steps: 0,
        }
    }

    /// Whether the calls can be explained; `None` when the bound is reached.
    fn explains(&mut self, state: KeyModel) -> Option<bool> {
        let mut stack = vec![(Done::default(), state)];
        while let Some((done, state)) = stack.pop() {
            self.steps += 1;
            if self.steps > MOST_STEPS {
                return None;
            }
            // What is left was never answered, and may never have had an effect.
            if done.first == self.answered.len() {
                return Some(true);
            }
            for entry in self.after(&done, &state) {
                // From the same state with the same calls done, all was searched [LOWE].
                if self.seen.insert(entry.clone()) {
                    stack.push(entry);
                }
            }
        }
        Some(false)
    }

    /// What may come next. The last is the likeliest: the answered call that began first.
    fn after(&self, done: &Done, state: &KeyModel) -> Vec<(Done, KeyModel)> {
        // A call may be next if no other open call ended before it began. Those that begin later
        // end later too, so that the search for the first end stops with it.
        let mut first_end = u64::MAX;
        let mut open = Vec::new();
        for (at, (call, ended)) in self.answered.iter().enumerate().skip(done.first) {
            if call.began > first_end {
                break;
            }
            if done.beyond.binary_search(&at).is_err() {
                first_end = first_end.min(*ended);
                open.push((at, call));
            }
        }

        let lost = self.lost.iter().enumerate();
        let lost = lost
            .take_while(|(_, call)| call.began <= first_end)
            .filter(|(at, _)| done.lost.binary_search(at).is_err())
            .flat_map(|(at, call)| {
                let states = state.after_unanswered(&call.asked).into_iter();
                // One that changes nothing explains nothing.
                let changed = states.filter(|after| after != state);
                changed.map(move |after| (done.with_lost(at), after))
            });
        let answered = open
            .iter()
            .rev()
            .filter(|(_, call)| call.began <= first_end)
            .flat_map(|(at, call)| {
                let states = state.after(&call.asked, &call.answered).into_iter();
                states.rev().map(|after| (done.with(*at), after))
            });
        lost.chain(answered).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::call_history::{Answered, Asked};
    use crate::key_model::OutsideChanges;

    fn call(asked: Asked, answered: Answered, began: u64, ended: u64) -> Call {
        Call {
            asked,
            answered,
            began,
            ended: (ended > 0).then_some(ended),
        }
    }

    fn verdict(calls: &[Call]) -> Verdict {
        judge(calls, KeyModel::fresh(OutsideChanges::default()))
    }

    #[test]
    fn overlapping_calls_may_take_effect_in_any_order() {
        let calls = [
            call(Asked::Disable, Answered::Done, 1, 5),
            call(Asked::Use, Answered::Done, 2, 6),
        ];
        assert_eq!(verdict(&calls), Verdict::Linearizable);
    }

    #[test]
    fn a_use_that_starts_after_a_disable_returned_is_impossible() {
        let calls = [
            call(Asked::Disable, Answered::Done, 1, 2),
            call(Asked::Use, Answered::Done, 3, 4),
        ];
        assert_eq!(verdict(&calls), Verdict::Impossible);
        let stale = [
            call(Asked::Describing(7), Answered::Done, 1, 2),
            call(
                Asked::Describe,
                Answered::Description(kms_types::KeyState::Enabled, 0),
                3,
                4,
            ),
        ];
        assert_eq!(verdict(&stale), Verdict::Impossible);
    }

    #[test]
    fn a_change_without_an_answer_may_take_effect_late_or_never() {
        let lost = call(Asked::Disable, Answered::Nothing, 1, 0);
        let used = call(Asked::Use, Answered::Done, 2, 3);
        let refused = call(Asked::Use, Answered::Disabled, 4, 5);
        assert_eq!(
            verdict(&[lost.clone(), used.clone(), refused.clone()]),
            Verdict::Linearizable
        );
        let again = call(Asked::Use, Answered::Done, 6, 7);
        assert_eq!(
            verdict(&[lost, used, refused, again]),
            Verdict::Impossible,
            "it happens at most once"
        );
    }
}
