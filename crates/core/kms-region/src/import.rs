//! ImportKeyMaterial for a key with replicas (docs/adr/0011): the bytes of an imported material
//! never travel, so every member gets them from its own caller. Here the primary follows which
//! members have them; RotateKeyOnDemand makes the material current.

use kms_state::{ControlRecord, MaterialInfo, MaterialStatus};
use std::iter::once;

use crate::{Alarm, acks::Acks, context::Context, next::Next};

/// A pending import is ready for its rotation once every active member has it, and no longer ready
/// when one of them says under this very record that it has lost it.
pub(crate) fn next_record(
    cx: &mut Context,
    acks: &Acks,
    record: &ControlRecord,
    pending: &MaterialInfo,
) -> Next {
    // Without the bytes the primary gives it up: nobody could send them.
    if !acks.has_installed(cx, record, &cx.region, once(pending)) {
        cx.alarm(Alarm::ImportGivenUp {
            key: record.key,
            material: pending.id,
        });
        return Some(record.forget(&pending.id));
    }
    let mut members = record.active_members();
    match pending.status {
        MaterialStatus::PendingMultiRegionImport => members
            .all(|region| acks.has_installed(cx, record, region, once(pending)))
            .then(|| record.imported_everywhere(&pending.id)),
        MaterialStatus::PendingRotation => members
            .any(|region| acks.lacks(record, region, pending))
            .then(|| record.await_import(&pending.id)),
        _ => None,
    }
}
