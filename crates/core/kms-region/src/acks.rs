//! Acknowledgements: what each member has durably installed. ReplicateKey (rule 5) and
//! RotateKeyOnDemand (rule 4) wait for them. They travel with pulls (pull.rs).

use kms_state::{ControlRecord, MaterialInfo};
use kms_types::{KeyId, MaterialId, RecordVersion, Region};
use std::collections::{BTreeMap, BTreeSet};

use crate::{
    Ack,
    context::Context,
    watch::{Turn, Watched},
};

/// What members have said to this Region as their primary. Nothing of it is stored: a new leader or
/// primary is sent it anew (rule 7).
#[derive(Debug, Clone, Default)]
pub(crate) struct Acks(BTreeMap<KeyId, BTreeMap<Region, Installed>>);

#[derive(Debug, Clone)]
struct Installed {
    version: RecordVersion,
    materials: BTreeSet<MaterialId>,
}

impl Acks {
    pub(crate) fn forget(&mut self, key: &KeyId) {
        self.0.remove(key);
    }

    /// Acknowledgements are repeated with every pull.
    pub(crate) fn forget_all(&mut self) {
        self.0.clear();
    }

    pub(crate) fn take(&mut self, cx: &Context, from: &Region, ack: &Ack) {
        let Some(record) = cx.committed_as_primary(&ack.key) else {
            return;
        };
        if record.is_member(from) && cx.state.rules().acknowledges(&ack.version, &record) {
            let installed = Installed {
                version: ack.version.clone(),
                materials: ack.materials.iter().copied().collect(),
            };
            let of_key = self.0.entry(ack.key).or_default();
            of_key.insert(from.clone(), installed);
        }
    }

    /// True when `region` has durably installed every one of `materials`, as a member under exactly
    /// this record.
    pub(crate) fn has_installed<'a>(
        &self,
        cx: &Context,
        record: &ControlRecord,
        region: &Region,
        mut materials: impl Iterator<Item = &'a MaterialInfo>,
    ) -> bool {
        // This Region needs no message from itself: its state says what it holds.
        if *region == cx.region {
            let key = cx.state.key(&record.key);
            return materials.all(|m| key.is_some_and(|key| key.held.contains_key(&m.id)));
        }
        let installed = self.of(record, region);
        installed.is_some_and(|installed| {
            cx.state.rules().acknowledges(&installed.version, record)
                && materials.all(|m| installed.materials.contains(&m.id))
        })
    }

    /// True when `region` has said under exactly this record that it does not hold the material.
    pub(crate) fn lacks(
        &self,
        record: &ControlRecord,
        region: &Region,
        material: &MaterialInfo,
    ) -> bool {
        self.of(record, region).is_some_and(|installed| {
            installed.version == record.version && !installed.materials.contains(&material.id)
        })
    }

    fn of(&self, record: &ControlRecord, region: &Region) -> Option<&Installed> {
        self.0.get(&record.key)?.get(region)
    }
}

/// What `primary` waits for about its keys in this turn.
pub(crate) fn acks_for(
    cx: &Context,
    watched: &Watched,
    turn: &Turn,
    primary: &Region,
) -> BTreeMap<KeyId, Ack> {
    let records = watched.among(turn).filter_map(|key| cx.committed(key));
    records
        .filter(|record| record.primary == *primary)
        .filter_map(|record| Some((record.key, acknowledge(cx, &record)?)))
        .collect()
}

fn acknowledge(cx: &Context, record: &ControlRecord) -> Option<Ack> {
    let held = cx
        .state
        .key(&record.key)
        .filter(|_| record.is_member(&cx.region));
    let holds = |m: &MaterialInfo| held.is_some_and(|key| key.held.contains_key(&m.id));
    let displaced = cx
        .register(&record.key)
        .map(|register| register.displaced.clone())
        .unwrap_or_default();
    // Nobody waits for anything else, and pulls stay small.
    let awaited = record.awaits_installation() && held.is_some();
    (awaited || !displaced.is_empty()).then(|| Ack {
        key: record.key,
        version: record.version.clone(),
        materials: record
            .required_materials()
            .filter(|m| cx.state.rules().may_acknowledge(holds(m)))
            .map(|m| m.id)
            .collect(),
        displaced,
    })
}
