//! Rules 1, 5, 6, 10 and 11: what a newly committed record does to this Region's own copy of the
//! key. Never touches independent properties except where a deadline must follow the membership
//! (C8, D2).

use kms_types::{CustomerKeyManager, MaterialId, Region, Timestamp, limits};
use std::collections::BTreeMap;

use crate::{
    ControlRecord, Key, Lifecycle, LifecycleEvent, Membership, MultiRegion, Register, ReplicaSeed,
    Rules, SmallMap, State,
    apply::{events, keys},
};

impl State {
    /// Lets the local key follow `record`, which `register` holds as committed.
    pub(crate) fn follow_record(&mut self, register: &Register, record: &ControlRecord) {
        let Some(region) = self.region().cloned() else {
            return;
        };
        let now = self.latest_time();
        let before = self.key(&record.key).cloned();
        if let Some(before) = &before {
            self.note_former_members(before, record);
        }
        match (&before, record.members.get(&region)) {
            (Some(key), _) if record.is_destroyed() => follow_tombstone(self, key, record, now),
            (Some(key), _) => {
                let mut key = updated(
                    (**key).clone(),
                    register,
                    record,
                    &region,
                    now,
                    self.rules(),
                );
                // Before a renewed Region has read everything, a newer record may still come.
                if let Some(shared) = key.multi_region.as_mut().filter(|_| !self.has_vote()) {
                    shared.members.remove(&region);
                }
                self.put_key(key);
            }
            (None, Some(Membership::Joining(seed))) => self.put_key(replica(record, seed, now)),
            // A voter without a part in the key; or a rebuilt Region that is still listed as what
            // it was, and gives the key up by itself (docs/adr/0018).
            (None, _) => {}
        }
        events::of_record(self, before.as_deref(), record, &region);
    }
}

/// Rule 5: a replica begins with the seed of its Joining record and no material.
fn replica(record: &ControlRecord, seed: &ReplicaSeed, now: Timestamp) -> Key {
    Key {
        id: record.key,
        account: record.account,
        created_at: now,
        description: seed.description.clone(),
        spec: record.spec,
        usage: record.usage,
        origin: record.origin,
        manager: CustomerKeyManager::Customer,
        // It shows Creating until a record lists it as active.
        lifecycle: Lifecycle::Enabled,
        policy: seed.policy.clone(),
        tags: seed.tags.clone(),
        materials: record.materials.clone(),
        held: SmallMap::new(),
        imports: BTreeMap::new(),
        current: record.current,
        rotation: record.rotation.clone(),
        multi_region: Some(shared(record)),
        revision: 0,
    }
}

/// An existing copy follows the shared properties. One that was evicted and returns keeps its own
/// policy, tags, description and lifecycle: they belong to this Region's log, not to the caller in
/// another one (C8).
fn updated(
    mut key: Key,
    register: &Register,
    record: &ControlRecord,
    region: &Region,
    now: Timestamp,
    rules: &dyn Rules,
) -> Key {
    let waiting = key.awaits_import();
    key.materials = record.materials.clone();
    key.current = record.current;
    key.rotation = record.rotation.clone();
    key.multi_region = Some(shared(record));
    key.lifecycle = lifecycle(key.lifecycle, record, region, now);
    drop_unwanted(&mut key, register, record, region, rules);
    // The first import of a multi-Region key is complete only now, when its record is committed.
    key.enable_after_import(waiting);
    key.revision += 1;
    key
}

fn shared(record: &ControlRecord) -> MultiRegion {
    MultiRegion {
        primary: record.primary.clone(),
        members: record.members.clone(),
        phase: record.phase.clone(),
    }
}

/// Rule 11: the deadline of a primary runs only while it is alone; a replica has a deadline of its
/// own.
fn lifecycle(
    now_is: Lifecycle,
    record: &ControlRecord,
    region: &Region,
    now: Timestamp,
) -> Lifecycle {
    let primary = record.primary == *region;
    let alone = record.members.len() <= 1;
    match now_is {
        // Alone at last, or a replica from now on: either way the whole window begins here (D1).
        // The table of lifecycles has this transition, so that the default is never taken.
        Lifecycle::PendingReplicaDeletion { .. } if alone || !primary => now_is
            .after(LifecycleEvent::LastReplicaGone { now })
            .unwrap_or(now_is),
        // A replica that was due for deletion and became primary, or a primary that was replicated
        // meanwhile (D2).
        Lifecycle::PendingDeletion { window_days, .. } if primary && !alone => {
            Lifecycle::PendingReplicaDeletion { window_days }
        }
        other => other,
    }
}

/// Rules 6 and 10: drops what a Region may not keep any more, or what no record wants.
fn drop_unwanted(
    key: &mut Key,
    register: &Register,
    record: &ControlRecord,
    region: &Region,
    rules: &dyn Rules,
) {
    let may_keep = |material: &MaterialId| rules.may_keep(material, register, record, region);
    key.held.retain(|material, _| may_keep(material));
    key.imports.retain(|material, _| may_keep(material));
}

/// The tombstone is committed. A copy whose own deadline has passed goes at once; one that missed
/// the deletion shows its full window, without material, and is then destroyed (failure case 19).
fn follow_tombstone(state: &mut State, key: &Key, record: &ControlRecord, now: Timestamp) {
    if key.lifecycle.is_due(state.region_time()) {
        return keys::remove(state, key);
    }
    let lifecycle = match key.lifecycle {
        pending @ Lifecycle::PendingDeletion { .. } => pending,
        _ => {
            // A key that was given up had no deletion, and gets the default window.
            let recorded = record.deletion.map(|deletion| deletion.window_days);
            let window_days = recorded.unwrap_or(limits::DELETION_WINDOW_DAYS.2);
            Lifecycle::PendingDeletion {
                delete_at: now.plus_days(window_days.into()),
                window_days,
            }
        }
    };
    state.put_key(Key {
        lifecycle,
        // This Region is no member any more (C8).
        held: SmallMap::new(),
        imports: BTreeMap::new(),
        revision: key.revision + 1,
        multi_region: Some(shared(record)),
        ..key.clone()
    });
}
