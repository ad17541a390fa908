//! The rules of `rules.rs` with the known bugs: each function asks the rule and bends the answer
//! while its bug is on. Compiled with the feature `seeded-bugs` only.

#[path = "rules.rs"]
mod sound;

use kms_types::{Epoch, KeyId, MaterialId, Region, Timestamp};

use crate::seeded::{Bug, is};
use crate::{ControlRecord, Deletion, Directory, Key, MaterialInfo, NewMaterial, Register, State};

pub(crate) fn may_follow(epoch: &Epoch, promised: &Epoch) -> bool {
    let is_equal_counter = epoch.counter == promised.counter;
    sound::may_follow(epoch, promised)
        || is(Bug::AcceptLowerEpoch)
        || is(Bug::EqualEpochOfAnother) && is_equal_counter
}

pub(crate) fn keep_promise(state: &mut State, key: KeyId, register: Register) {
    let candidate = register.promised.as_ref().map(|epoch| &epoch.region);
    let is_own = candidate == state.region();
    if is_own || !is(Bug::ForgetPromise) {
        sound::keep_promise(state, key, register);
    }
}

pub(crate) fn may_propose_next(register: &Register) -> bool {
    sound::may_propose_next(register) || is(Bug::ReuseVersion)
}

pub(crate) fn keep_proposed(state: &mut State, record: &ControlRecord, register: Register) {
    if is(Bug::UseBeforeCommit) {
        state.follow_record(&register, record);
    }
    sound::keep_proposed(state, record, register);
}

pub(crate) fn gives_way(committed: &ControlRecord, record: &ControlRecord) -> bool {
    let is_higher = record.is_destroyed() || record.version > committed.version;
    sound::gives_way(committed, record) || is(Bug::TombstoneLoses) && is_higher
}

pub(crate) fn is_due(deletion: &Deletion, region_time: Timestamp) -> bool {
    sound::is_due(deletion, region_time) || is(Bug::DestroyBeforeDeadline)
}

pub(crate) fn is_last_member(members: usize) -> bool {
    sound::is_last_member(members) || is(Bug::DestroyWithReplicas)
}

pub(crate) fn may_call_back(key: &Key, region_time: Timestamp) -> bool {
    sound::may_call_back(key, region_time) || is(Bug::CancelAfterDeadline)
}

pub(crate) fn is_committed_to(material: &MaterialInfo, arrived: &NewMaterial) -> bool {
    sound::is_committed_to(material, arrived) || is(Bug::InstallUnchecked)
}

pub(crate) fn may_keep(
    material: &MaterialId,
    register: &Register,
    committed: &ControlRecord,
    region: &Region,
) -> bool {
    if !committed.is_member(region) && is(Bug::EvictedKeepsMaterial) {
        return true;
    }
    let is_old = committed.staged().is_none() && committed.current != Some(*material);
    sound::may_keep(material, register, committed, region) && !(is_old && is(Bug::DropOldMaterial))
}

pub(crate) fn may_hold(directory: &Directory, member: &Region) -> bool {
    sound::may_hold(directory, member) && !is(Bug::GiveUpHeld)
}

pub(crate) fn is_listed(register: &Register, region: &Region) -> bool {
    sound::is_listed(register, region) && !is(Bug::MemberComesBack)
}

pub(crate) fn must_survey(present: &Directory, next: &Directory) -> bool {
    sound::must_survey(present, next) && !is(Bug::SkipSurvey)
}
