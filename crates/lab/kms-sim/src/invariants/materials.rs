//! Materials: what a Region seals with is held by every active member (C1), a copy goes by its
//! committed record (rule 1), and whoever is no member holds nothing (C8).

use super::{Newest, Violation, broken};
use crate::address::RegionNumber;
use crate::deployment::{region_name, region_number};
use kms_state::{State, invariants};
use kms_types::{KeyId, MaterialId};
use std::sync::Arc;

/// A ciphertext under this material was just returned by a Region.
pub(crate) fn sealed(
    key: KeyId,
    material: MaterialId,
    by: RegionNumber,
    newest: &Newest,
) -> Result<(), Violation> {
    // The newest record that anybody goes by names the members.
    let records = newest
        .each()
        .filter_map(|(_, applied)| applied.state.register(&key)?.committed.as_ref());
    let Some(record) = records.max_by(|a, b| a.version.cmp(&b.version)) else {
        return Ok(());
    };
    if record.is_destroyed() {
        return Ok(());
    }
    // A Region that was evicted and does not know seals with older materials only (failure case 7).
    for member in record.active_members().filter_map(region_number) {
        if newest.lacks(member, &key, &material) {
            let by = region_name(by);
            let member = region_name(member);
            return broken(
                "C1",
                format!("{by} sealed with {material} of {key}, which {member} does not hold"),
            );
        }
    }
    Ok(())
}

/// Looks at a Region's keys that have changed since `before`, or at all of them.
pub(crate) fn see(
    region: RegionNumber,
    state: &State,
    before: Option<&State>,
) -> Result<(), Violation> {
    let name = region_name(region);
    for key in state.keys().filter(|key| key.id.is_multi_region()) {
        let register = state.register(&key.id);
        // What has not changed is shared between states.
        let is_seen = before.is_some_and(|before| {
            let known = before.key(&key.id);
            known.is_some_and(|known| Arc::ptr_eq(known, key))
                && before.register(&key.id).map(Arc::as_ptr) == register.map(Arc::as_ptr)
        });
        if is_seen {
            continue;
        }
        let record = register.and_then(|register| register.committed.as_ref());
        // A Region that came in uses no copy before it has read what the others agree on (rule 12).
        if let Some(record) = record
            && state.has_vote()
            && !invariants::copy_follows_record(key, record)
        {
            let version = &record.version;
            return broken(
                "rule 1",
                format!("{} in {name} does not go by its record {version}", key.id),
            );
        }
        if !invariants::holds_only_as_member(state, key) {
            return broken(
                "C8",
                format!("{name} is no member of {} and holds material of it", key.id),
            );
        }
    }
    Ok(())
}
