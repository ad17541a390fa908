//! How two states of one Region are related, across recoveries.

use kms_node::backup::About;
use kms_state::{Key, Lifecycle, Register, RestoredKeys, SeenRole, SeenState, State};
use kms_types::KeyId;
use std::collections::{BTreeMap, BTreeSet};

use crate::{
    compare::{Difference, Extra, compare},
    digests::{digests, has_changed_twice, precaution_digest},
    recovered::Recovered,
};

/// Records in a new incarnation's first state where it comes from, and what it leaves behind.
pub(crate) fn record<'a>(
    state: &mut State,
    origin: Option<&Recovered>,
    left_behind: impl Iterator<Item = &'a Recovered>,
    keys: RestoredKeys,
) {
    if let Some(origin) = origin {
        let mut all = Vec::from_iter(digests(origin.state()));
        let disabled = state
            .keys()
            .filter(|it| keys == RestoredKeys::Disabled && it.lifecycle == Lifecycle::Enabled);
        all.extend(disabled.map(|it| precaution_digest(it.id)));
        state.record_seen_state(&position(origin), &all);
    } else {
        record_no_origin(state);
    }
    for other in left_behind {
        if !is_settled(state, other) {
            let mut seen = SeenState {
                role: SeenRole::LeftBehind,
                ..position(other)
            };
            // A removed node can list itself as a member of a state that it forges.
            seen.nodes.retain(|it| !state.is_former_node(it));
            state.record_seen_state(&seen, &Vec::from_iter(digests(other.state())));
        }
    }
}

/// Returns `true` if a recovery that led to `own` has read `other`, or a continuation of it.
pub(crate) fn is_settled(own: &State, other: &Recovered) -> bool {
    let other = position(other);
    own.seen_states().any(|seen| seen.continues(&other))
}

/// Returns `true` if `earlier` has keys, materials or denials that `successor` never saw, or has
/// run on after `successor` was recovered from it, as production does beside a lab's copy.
pub(crate) fn has_unseen(successor: &Recovered, earlier: &Recovered) -> bool {
    let state = successor.state();
    if is_settled(state, earlier) {
        return false;
    }
    let records = Vec::from_iter(state.seen_states_of(earlier.about.incarnation));
    // Any other record stands for a choice that an operator has already made.
    if !records.is_empty() && records.iter().all(|it| it.is_origin()) {
        return true;
    }
    let mut found = compare(state, &BTreeMap::new(), earlier.state());
    // An unrecorded recovery may have started from a later state than any that is recorded.
    if may_descend(successor, earlier) {
        found.retain(|it| it.is_certain);
    }
    let now = position(earlier);
    let seen = state.seen_states_of(now.incarnation);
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
    let mut origins = state.seen_states().filter(|it| it.is_origin());
    if let Some(origin) = origins.find(|it| it.incarnation == other.incarnation) {
        return origin.continues(&other);
    }
    other.log_index < first_entry(state) && state.replaces(other.incarnation)
}

/// Why a key is disabled.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum DisabledBy {
    Owner,
    /// The last recovery's `--keys-disabled`.
    Precaution,
    /// The revision of a multi-Region key also counts the records that follow a recovery.
    Either,
}

pub(crate) fn disabled_keys(state: &State) -> BTreeMap<KeyId, DisabledBy> {
    let origin = state.seen_states().rfind(|it| it.is_origin());
    let base = origin.map(|it| state.seen_digests(it)).unwrap_or_default();
    let cause = |key: &Key| match base.contains(&precaution_digest(key.id)) {
        true if !has_changed_twice(key.id, key.revision, &base) => DisabledBy::Precaution,
        true if key.id.is_multi_region() => DisabledBy::Either,
        _ => DisabledBy::Owner,
    };
    let disabled = state
        .keys()
        .filter(|it| it.lifecycle == Lifecycle::Disabled);
    disabled.map(|it| (it.id, cause(it))).collect()
}

/// Records that a Region was rebuilt without any state of the incarnations that it replaces.
fn record_no_origin(state: &mut State) {
    let removed = state
        .directory()
        .map(|it| it.removed.clone())
        .unwrap_or_default();
    for (incarnation, voter) in removed {
        if Some(&voter.region) == state.region() {
            state.record_seen_state(
                &SeenState {
                    incarnation,
                    log_index: 0,
                    leaderships: Vec::new(),
                    nodes: BTreeSet::new(),
                    role: SeenRole::NotFound,
                },
                &[],
            );
        }
    }
}

/// Returns `true` if the operator removed `earlier` and added its Region again, empty, which is no
/// fork.
pub(crate) fn was_added_after(own: &Recovered, earlier: &Recovered) -> bool {
    let state = own.state();
    let incarnation = earlier.about.incarnation;
    let is_recovered = state
        .seen_states_of(incarnation)
        .any(|it| it.role != SeenRole::LeftBehind);
    let Some((ours, theirs)) = state.identity_key().zip(earlier.state().identity_key()) else {
        return false;
    };
    // A recovery keeps the Region's first domain key, and its replica of the identity key.
    let held = ours.held.iter().find(|it| it.1.domain_version == 1);
    let is_unrelated = match held.zip(earlier.domain_keys.get(&1)) {
        Some(((id, wrapped), first)) => first.unwrap_key(&ours.id, ours.spec, id, wrapped).is_err(),
        None => ours.created_at != theirs.created_at,
    };
    state.replaces(incarnation) && !is_recovered && is_unrelated
}

/// Judges by a header alone whether a replaced incarnation went further than `own` has seen.
pub(crate) fn is_beyond_seen(own: &State, other: &About) -> bool {
    let seen = own.seen_states_of(other.incarnation);
    other.log_index
        > seen
            .map(|it| it.log_index)
            .max()
            .unwrap_or(first_entry(own))
}

/// Returns a log entry that follows the fork of every unrecorded recovery that led to `state`.
/// A recovered Region continues the numbering of its origin's log, without its leaderships.
fn first_entry(state: &State) -> u64 {
    let oldest = state.seen_states().find(|it| it.is_origin());
    let leaderships = oldest.map_or_else(|| state.leaderships(), |it| it.leaderships.clone());
    leaderships.first().map_or(u64::MAX, |it| it.0)
}

/// Without the digests of a base, only content can be judged. A denial then stays uncertain if
/// `own` may have seen it and undone it.
fn since(
    mut found: Vec<Difference>,
    base: Option<BTreeSet<u64>>,
    own: &Recovered,
    other: &Recovered,
) -> Vec<Difference> {
    // If the fork came after that recovery, its precautions are part of the base.
    let is_shared = own
        .state()
        .seen_states()
        .any(|it| it.is_origin() && it.incarnation == other.about.incarnation)
        || own.about.incarnation == other.about.incarnation;
    let disabled = disabled_keys(other.state());
    let is_forked = !may_descend(own, other);
    found.retain_mut(|it| {
        let is_new = base.as_ref().map(|base| it.is_after(base));
        let is_precaution = !is_shared && matches!(it.extra, Extra::Disabled(key) if disabled.get(&key).is_some_and(|by| *by != DisabledBy::Owner));
        it.is_certain =
            is_new.unwrap_or(it.is_certain || is_forked && !it.is_absence()) && !is_precaution;
        is_new != Some(false) || base.iter().any(|base| it.may_be_repeated(base))
    });
    found
}

/// Returns the digests of the last state that both histories went through, if that is recorded.
fn fork_digests(one: &Recovered, other: &Recovered) -> Option<BTreeSet<u64>> {
    let [ours, theirs] = [one, other].map(|source| {
        let origins = source.state().seen_states().filter(|it| it.is_origin());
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
        nodes: source.applied.member_keys(),
        role: SeenRole::Origin,
    }
}
