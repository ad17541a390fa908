//! Rule 9: keys that no ordinary promotion can save, because the primary was lost and its only
//! other holder cannot follow it. An operator's unsafe promotion of that holder resolves them.
//!
//! * The primary had begun to remove the holder, by an eviction or at the end of the holder's
//!   deletion window. That removal may have been acknowledged, so rule 7 carries it on. The unsafe
//!   promotion undoes it instead, and the key survives.
//! * The holder has no copy, because it was restored from an older backup. The key is lost with
//!   its primary. Once that is removed, the unsafe promotion gives the key up (rule 12).

use kms_state::{ControlRecord, PromiseAnswer, State};
use kms_types::Region;
use std::{collections::BTreeMap, sync::Arc};

use crate::context::Context;

/// Returns the committed record that an unsafe promotion continues in place of `highest`, if that
/// is an unfinished removal of this Region and leaves the key to its silent primary alone.
pub(crate) fn before_removal(
    cx: &Context,
    highest: &ControlRecord,
    promises: &BTreeMap<Region, PromiseAnswer>,
) -> Option<Arc<ControlRecord>> {
    let committed = cx.committed(&highest.key)?;
    let directory = cx.state.directory()?;
    let primary = &highest.primary;
    let removes_last_holder = committed.is_active_member(&cx.region)
        && !highest.is_destroyed()
        && !highest.is_member(&cx.region)
        && (highest.other_holder(directory, primary, cx.state.rules())).is_none();
    // A primary that runs finishes the removal itself.
    let is_primary_silent = !promises.contains_key(primary) && !cx.is_heard(primary);
    let mut known = promises.values().filter_map(|it| it.committed.as_ref());
    let is_unfinished = known.all(|known| known.version <= committed.version);
    (removes_last_holder && is_primary_silent && is_unfinished).then_some(committed)
}

/// Returns `true` if the Region of `state` is the only holder that `record` names beside its
/// primary, and has no copy of the key.
pub fn is_last_holder_without_copy(state: &State, record: &ControlRecord) -> bool {
    let (Some(own), Some(directory)) = (state.region(), state.directory()) else {
        return false;
    };
    let holders = record.holders(directory, state.rules());
    state.key(&record.key).is_none() && holders.filter(|it| **it != record.primary).eq([own])
}

/// Returns `true` if this Region may give the key up on an operator's command.
pub(crate) fn may_give_up(cx: &Context, record: &ControlRecord) -> bool {
    cx.has_left(&record.primary)
        && cx.state.has_vote()
        && !cx.state.is_excluded()
        // Before the survey is complete a holder may be unknown here.
        && !cx.state.is_survey_open()
        && is_last_holder_without_copy(&cx.state, record)
}
