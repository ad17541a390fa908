//! RotateKeyOnDemand and automatic rotation (rule 4): a staged material becomes current when every
//! active member has installed it.
//!
//! ```text
//!   Staged, committed ──► members install it (install.rs) and acknowledge that (acks.rs)
//!                     ──► the primary proposes the record with it Active and current (this file)
//! ```

use kms_state::ControlRecord;
use kms_types::{MaterialId, Region};
use std::iter::once;

use crate::{Alarm, acks::Acks, context::Context, import, next::Next, watch::Watched};

pub(crate) fn next_record(
    cx: &mut Context,
    acks: &Acks,
    watched: &Watched,
    record: &ControlRecord,
) -> Next {
    if let Some(pending) = record.pending_import() {
        return import::next_record(cx, acks, record, pending);
    }
    let staged = record.staged()?;
    let installed = |region: &Region| acks.has_installed(cx, record, region, once(staged));
    if cx.state.rules().may_activate(record, &installed) {
        return Some(record.activate(&staged.id, cx.state.calendar_time()));
    }
    // After a promotion the new primary may have to get the material from another member first.
    // When nobody has it, it went with the old primary, and nothing was sealed with it (rule 7).
    let patience_ms = cx.config.staged_ms;
    if installed(&cx.region) || watched.sought_ms(cx, &record.key) < patience_ms {
        return None;
    }
    cx.alarm(Alarm::RotationAborted {
        key: record.key,
        material: staged.id,
    });
    Some(record.abort(&staged.id))
}

/// The staged material of a key whose primary is this Region, and the members for which its
/// rotation waits (failure case 6).
pub(crate) fn laggards(
    cx: &Context,
    acks: &Acks,
    record: &ControlRecord,
) -> Option<(MaterialId, Vec<Region>)> {
    let staged = record.staged().filter(|_| record.primary == cx.region)?;
    let regions: Vec<Region> = record
        .active_members()
        .filter(|region| !acks.has_installed(cx, record, region, once(staged)))
        .cloned()
        .collect();
    (!regions.is_empty()).then_some((staged.id, regions))
}

pub(crate) fn alarm_if_held_up(
    cx: &mut Context,
    acks: &Acks,
    watched: &mut Watched,
    record: &ControlRecord,
) {
    let Some((material, regions)) = laggards(cx, acks, record) else {
        return;
    };
    if let Some(since) = watched.take_alarm(cx, &record.key) {
        cx.alarm(Alarm::RotationHeldUp {
            key: record.key,
            material,
            regions,
            since,
        });
    }
}
