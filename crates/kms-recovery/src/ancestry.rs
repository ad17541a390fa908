//! How two states of one Region are related, across recoveries. No clock is consulted.

use kms_node::backup::restore::Recovered;
use kms_state::{Register, SeenState, State};
use kms_types::KeyId;
use std::collections::{BTreeMap, BTreeSet};

use crate::compare::{Difference, compare, digests};

/// Records in a new incarnation's first state where it comes from, and what it leaves behind.
pub(crate) fn record<'a>(
    state: &mut State,
    origin: Option<&Recovered>,
    left_behind: impl Iterator<Item = &'a Recovered>,
) {
    if let Some(origin) = origin {
        state.record_seen_state(&position(origin), &Vec::from_iter(digests(origin.state())));
        state.replace_nodes(&origin.applied.member_keys(), &BTreeSet::new());
    }
    for other in left_behind {
        if !is_settled(state, other) {
            let seen = SeenState {
                is_origin: false,
                ..position(other)
            };
            state.record_seen_state(&seen, &Vec::from_iter(digests(other.state())));
            state.replace_nodes(&other.applied.member_keys(), &BTreeSet::new());
        }
    }
}

/// Returns `true` if a recovery that led to `own` has read `other`, or a continuation of it.
pub(crate) fn is_settled(own: &State, other: &Recovered) -> bool {
    let other = position(other);
    own.seen_states().any(|seen| seen.continues(&other))
}

/// Returns `true` if `earlier` has keys, materials or denials that `successor` never saw.
pub(crate) fn has_unseen(successor: &Recovered, earlier: &Recovered) -> bool {
    let state = successor.state();
    if is_settled(state, earlier) {
        return false;
    }
    let found = compare(state, &BTreeMap::new(), earlier.state());
    let now = position(earlier);
    let seen = state
        .seen_states()
        .filter(|it| it.incarnation == now.incarnation);
    let base = seen.max_by_key(|it| (now.continues(it), it.log_index));
    let base = base.map(|it| state.seen_digests(it));
    since(found, base, successor, earlier)
        .iter()
        .any(|it| it.is_certain)
}

/// Returns the keys and denials that `other` has gained since it forked from `own`, and that
/// `merged`, which continues `own`, lacks.
pub(crate) fn since_fork(
    own: &Recovered,
    merged: &State,
    registers: &BTreeMap<KeyId, Register>,
    other: &Recovered,
) -> Vec<Difference> {
    since(
        compare(merged, registers, other.state()),
        fork_digests(own, other),
        own,
        other,
    )
}

/// Returns `false` if `own` provably was not recovered from `other` or a continuation of it.
pub(crate) fn may_descend(own: &Recovered, other: &Recovered) -> bool {
    let state = own.state();
    let other = position(other);
    let mut origins = state.seen_states().filter(|it| it.is_origin);
    if let Some(origin) = origins.find(|it| it.incarnation == other.incarnation) {
        return origin.continues(&other);
    }
    // A recovered Region continues the numbering of its origin's log, without its leaderships.
    let first_entry = state.leaderships().first().map_or(u64::MAX, |it| it.0);
    other.log_index < first_entry
        && state
            .directory()
            .is_some_and(|it| it.removed.contains_key(&other.incarnation))
}

/// Without the digests of a base, only content can be judged. A denial then stays uncertain if
/// `own` may have seen it and undone it.
fn since(
    mut found: Vec<Difference>,
    base: Option<BTreeSet<u64>>,
    own: &Recovered,
    other: &Recovered,
) -> Vec<Difference> {
    found.retain(|it| base.as_ref().is_none_or(|base| it.is_after(base)));
    if base.is_some() || !may_descend(own, other) {
        found.iter_mut().for_each(|it| it.is_certain = true);
    }
    found
}

/// Returns the digests of the last state that both histories went through, if that is recorded.
fn fork_digests(one: &Recovered, other: &Recovered) -> Option<BTreeSet<u64>> {
    let [ours, theirs] = [one, other].map(|source| {
        let origins = source.state().seen_states().filter(|it| it.is_origin);
        Vec::from_iter(origins.cloned().chain([position(source)]))
    });
    let (ours, theirs) = ours.iter().rev().find_map(|ours| {
        Some((
            ours,
            theirs
                .iter()
                .find(|it| it.incarnation == ours.incarnation)?,
        ))
    })?;
    let (source, fork) = match (ours.continues(theirs), theirs.continues(ours)) {
        (true, _) => (other, theirs),
        (_, true) => (one, ours),
        // Two copies of one disk have run.
        _ => return None,
    };
    Some(match fork.incarnation == source.about.incarnation {
        true => digests(source.state()),
        false => source.state().seen_digests(fork),
    })
}

fn position(source: &Recovered) -> SeenState {
    SeenState {
        incarnation: source.about.incarnation,
        log_index: source.applied.index,
        leaderships: source.state().leaderships(),
        is_origin: true,
    }
}
