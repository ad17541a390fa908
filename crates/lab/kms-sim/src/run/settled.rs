//! When a deployment is settled (C7): every node and every Region has what the others have, and
//! nothing is left to agree on.

use crate::address::RegionNumber;
use crate::deployment::{Deployment, region_name, region_number};
use crate::faults::Faults;
use kms_raft::Applied;
use kms_state::{ControlRecord, Lifecycle, State, invariants};
use kms_types::{KeyId, RecordVersion};
use std::collections::BTreeMap;
use std::sync::Arc;

/// How far Region time may be behind when everybody is settled. Calls are dated, and refused more
/// than five minutes outside of it.
const LATE_MS: u64 = 60_000;

/// What keeps the deployment from being settled, in words.
pub(super) fn unsettled(deployment: &Deployment, faults: &Faults) -> Option<String> {
    if let Some(who) = faults.in_replacement() {
        return Some(who);
    }
    let mut versions = BTreeMap::new();
    for region in 0..deployment.regions() {
        let Some(newest) = deployment.newest(region) else {
            return Some(format!("no node of {} runs", region_name(region)));
        };
        let open = behind(deployment, region, &newest)
            .or_else(|| unfinished(deployment, region, &newest.state))
            .or_else(|| differing(region, &newest.state, &mut versions));
        if open.is_some() {
            return open;
        }
    }
    None
}

/// What each Region knows of the keys that are not the same everywhere or name a lost primary, for
/// whoever reads the trace.
pub(super) fn registers(deployment: &Deployment) -> Vec<String> {
    let mut lines = Vec::new();
    for region in 0..deployment.regions() {
        let Some(newest) = deployment.newest(region) else {
            continue;
        };
        let name = region_name(region);
        for (key, register) in newest.state.registers() {
            let committed = register.committed.as_ref();
            if committed.is_some_and(|record| record.is_destroyed()) {
                continue;
            }
            lines.push(format!(
                "{key} in {name}: accepted {}, committed {}",
                in_short(register.accepted.as_ref()),
                in_short(committed),
            ));
        }
    }
    lines.sort();
    lines
}

fn in_short(record: Option<&Arc<ControlRecord>>) -> String {
    let Some(record) = record else {
        return "nothing".to_owned();
    };
    let members = record.members.keys().map(|member| {
        let joins = if record.is_active_member(member) {
            ""
        } else {
            " joining"
        };
        format!("{member}{joins}")
    });
    let members: Vec<String> = members.collect();
    let ControlRecord {
        version, primary, ..
    } = &**record;
    format!(
        "{version} (led by {primary}, held by {})",
        members.join(", ")
    )
}

/// A node without the newest entry of its Region, or a Region whose time is late.
fn behind(deployment: &Deployment, region: RegionNumber, newest: &Applied) -> Option<String> {
    for host in deployment.of_region(region) {
        let index = host.applied().map(|applied| applied.index);
        if index != Some(newest.index) {
            return Some(format!("{} is behind entry {}", host.address, newest.index));
        }
    }
    let now_ms = deployment.world.calendar_ms();
    let late_ms = now_ms.saturating_sub(newest.state.outside_time().as_millis());
    let name = region_name(region);
    (late_ms > LATE_MS).then(|| format!("the time of {name} is {late_ms} ms behind"))
}

/// A record without an end, a material or replica that is still awaited, or a deletion that is due.
fn unfinished(deployment: &Deployment, region: RegionNumber, state: &State) -> Option<String> {
    let name = region_name(region);
    for (key, register) in state.registers() {
        if register.is_unsettled() {
            let promised = register.promised.as_ref().map(ToString::to_string);
            return Some(format!(
                "{key} is unsettled in {name}: {} promised, {} accepted, {} committed",
                promised.unwrap_or_default(),
                version_of(register.accepted.as_ref()),
                version_of(register.committed.as_ref()),
            ));
        }
        let committed = register.committed.as_ref();
        if let Some(record) = committed.filter(|record| !record.is_destroyed())
            && record.awaits_installation()
            && !has_lost_material(deployment, record)
        {
            let version = &record.version;
            return Some(format!("record {version} of {key} waits for installation"));
        }
    }
    // A deletion that is due still changes records, of which others have to hear.
    let mut due = state.due(state.region_time());
    let due = due.find(|key| is_past_deadline(state, key));
    due.map(|key| format!("{key} is due for deletion in {name}"))
}

/// The primary went on from a backup that is older than a material, and nobody else had that: who
/// waits for it waits for ever (docs/adr/0035-backups.md).
fn has_lost_material(deployment: &Deployment, record: &ControlRecord) -> bool {
    let primary = region_number(&record.primary);
    let primary = primary.filter(|region| deployment.conditions.is_from_backup(*region));
    let newest = primary.and_then(|region| deployment.newest(region));
    newest.is_some_and(|newest| {
        let holds = |material| invariants::holds_material(&newest.state, &record.key, material);
        !record.materials.iter().all(|material| holds(&material.id))
    })
}

/// A key of which this Region goes by another record than a Region before it.
fn differing(
    region: RegionNumber,
    state: &State,
    versions: &mut BTreeMap<KeyId, (Option<RecordVersion>, RegionNumber)>,
) -> Option<String> {
    for (key, register) in state.registers() {
        let version = register.committed.as_ref().map(|record| &record.version);
        let (known, by) = versions
            .entry(*key)
            .or_insert_with(|| (version.cloned(), region));
        if known.as_ref() != version {
            let name = region_name(region);
            let other = region_name(*by);
            return Some(format!(
                "{key} has another record in {name} than in {other}"
            ));
        }
    }
    None
}

fn version_of(record: Option<&Arc<ControlRecord>>) -> String {
    record.map_or_else(|| "nothing".to_owned(), |record| record.version.to_string())
}

/// Uses and rotations are due as well; they may wait.
fn is_past_deadline(state: &State, key: &KeyId) -> bool {
    let lifecycle = state.key(key).map(|key| key.lifecycle);
    matches!(lifecycle, Some(Lifecycle::PendingDeletion { delete_at, .. }) if delete_at <= state.region_time())
}
