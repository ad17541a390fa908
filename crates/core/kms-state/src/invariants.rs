//! What must hold, as predicates over a state or over control records: kms-model asks them in every
//! state that it explores, kms-sim after every step that it simulates.
//!
//! Each begins with its id in docs/spec/invariants.md, or with its rule in
//! docs/spec/region-protocol.md. They judge what the rules of this crate have done, so they read
//! plain fields and call none of those rules. Nothing that ships calls them.
//!
//! Deliberately absent: what can only be told from several Regions at once, as majorities, or from
//! what was there before. Each checker remembers that in its own way.

use kms_types::{KeyId, MaterialId, Region, Timestamp};

use crate::{ControlRecord, Key, Lifecycle, MaterialStatus, Membership, State};

/// Rule 1: a copy goes by the committed record of its key, and by nothing that is only proposed.
/// The copy of a destroyed key keeps the names of the materials that it had.
pub fn copy_follows_record(copy: &Key, committed: &ControlRecord) -> bool {
    let Some(shared) = &copy.multi_region else {
        return false;
    };
    let has_materials = copy.materials == committed.materials && copy.current == committed.current;
    shared.primary == committed.primary
        && shared.members == committed.members
        && shared.phase == committed.phase
        && (has_materials || committed.is_destroyed())
}

/// C1: the Region holds this material, so that it can open what was sealed with it.
pub fn holds_material(state: &State, key: &KeyId, material: &MaterialId) -> bool {
    let copy = state.key(key);
    copy.is_some_and(|copy| copy.held.contains_key(material))
}

/// C2: the primary of a record is the Region of its epoch. An epoch then never has two.
pub fn primary_owns_epoch(record: &ControlRecord) -> bool {
    record.primary == record.version.epoch.region
}

/// C3: every material that was active in the lower record is active in the higher one, and no id
/// has got other bytes.
pub fn keeps_materials(lower: &ControlRecord, higher: &ControlRecord) -> bool {
    lower.materials.iter().all(|old| {
        let kept = higher.materials.iter().find(|new| new.id == old.id);
        let is_active = kept.is_some_and(|new| new.status == MaterialStatus::Active);
        let has_same_bytes = kept.is_none_or(|new| new.commitment == old.commitment);
        has_same_bytes && (is_active || old.status != MaterialStatus::Active)
    })
}

/// C8: whoever holds material of a multi-Region key is a member in the committed record that it
/// goes by.
pub fn holds_only_as_member(state: &State, copy: &Key) -> bool {
    let committed = state.committed(&copy.id);
    let is_member = committed
        .zip(state.region())
        .is_some_and(|(record, own)| record.members.contains_key(own));
    copy.held.is_empty() || is_member || !copy.id.is_multi_region()
}

/// D1: the deadline of a tombstone has passed, in the Region time of the voter that accepts it.
pub fn deadline_has_passed(tombstone: &ControlRecord, region_time: Timestamp) -> bool {
    // The tombstone of a key that was given up has none.
    let deletion = tombstone.deletion;
    deletion.is_none_or(|deletion| deletion.delete_at <= region_time)
}

/// D1: no Region of the deployment holds the key, so that it may be given up. Whoever gives it up
/// does not count: it may be named as what an earlier incarnation of it was.
pub fn is_unheld(
    last: &ControlRecord,
    given_up_by: &Region,
    is_in_deployment: impl Fn(&Region) -> bool,
) -> bool {
    !last.members.iter().any(|(region, membership)| {
        *membership == Membership::Active && region != given_up_by && is_in_deployment(region)
    })
}

/// D2: the primary that destroys a key was its only member. `last` is the record before the
/// tombstone.
pub fn is_destroyed_alone(last: &ControlRecord, tombstone: &ControlRecord) -> bool {
    last.is_destroyed() || last.members.keys().eq([&tombstone.primary])
}

/// D3: what is left of a destroyed key has no material, and waits for its own deadline only.
pub fn is_destroyed_copy(copy: &Key) -> bool {
    copy.held.is_empty() && matches!(copy.lifecycle, Lifecycle::PendingDeletion { .. })
}
