//! EnableKeyRotation, DisableKeyRotation and RotateKeyOnDemand of single-Region keys. Multi-Region
//! keys rotate by their control record, never here.

use kms_types::{KeyId, KeyState, RotationType};

use super::keys::{changed, found, refuse_known_material, wrong_state};
use crate::{
    Automatic, Key, MaterialInfo, MaterialStatus, NewMaterial, Outcome, Refusal, ServiceAct, State,
};

pub(super) fn set_automatic(
    state: &mut State,
    key: &KeyId,
    automatic: Option<Automatic>,
) -> Result<Outcome, Refusal> {
    let mut key = drawn(enabled_single_region(state, key)?)?;
    key.rotation.automatic = automatic;
    changed(state, key)
}

/// The new material becomes current in this entry: nothing else holds the key, so there is nobody
/// to wait for.
pub(super) fn rotate(
    state: &mut State,
    key: &KeyId,
    material: &NewMaterial,
    trigger: RotationType,
    most_on_demand: u32,
) -> Result<Outcome, Refusal> {
    let mut key = drawn(enabled_single_region(state, key)?)?;
    refuse_known_material(&key, material.id)?;
    let now = state.region_time();
    match trigger {
        RotationType::Automatic => {
            // Several leaders may propose the same rotation: the second finds the next date.
            let due = key
                .rotation
                .automatic
                .filter(|a| a.next_at <= now)
                .ok_or(Refusal::NotDue(key.id))?;
            key.rotation.automatic = Some(due.after(now));
        }
        RotationType::OnDemand if key.rotation.on_demand_count >= most_on_demand => {
            return Err(Refusal::OnDemandLimit(key.id));
        }
        RotationType::OnDemand => key.rotation.on_demand_count += 1,
    }
    // The materials before it stay: they decrypt until the key is destroyed (D4).
    let date = state.calendar_time();
    key.materials.push(MaterialInfo {
        rotated_at: Some(date),
        rotation_type: Some(trigger),
        ..material.info(MaterialStatus::Active, date)
    });
    key.held.insert(material.id, material.wrapped.clone());
    let previous = key.current.replace(material.id);
    let account = key.account;
    let id = key.id;
    let origin = key.origin;
    state.note(
        account,
        id,
        ServiceAct::Rotated {
            rotation: trigger,
            origin,
            previous,
            current: material.id,
        },
    );
    changed(state, key)
}

/// Nothing is drawn for a key whose material is imported.
fn drawn(key: Key) -> Result<Key, Refusal> {
    if key.is_external() {
        Err(Refusal::WrongOrigin(key.id))
    } else {
        Ok(key)
    }
}

pub(super) fn enabled_single_region(state: &State, key: &KeyId) -> Result<Key, Refusal> {
    let key = found(state, key)?;
    if key.multi_region.is_some() {
        return Err(Refusal::MultiRegion(key.id));
    }
    match state.region().map(|region| key.state(region)) {
        Some(KeyState::Enabled) => Ok(key),
        _ => Err(wrong_state(state, &key)),
    }
}
