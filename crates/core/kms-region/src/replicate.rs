//! ReplicateKey (rule 5): how a replica leaves `Creating`. Its record lists it as `Joining`; here
//! the primary makes it `Active` once it has installed every material.
//!
//! ```text
//!   Joining, committed ──► the replica asks for the materials (install.rs)
//!                      ──► and acknowledges them with its pulls (acks.rs)
//!                      ──► the primary proposes the record with the replica Active (this file)
//! ```

use kms_state::ControlRecord;

use crate::{acks::Acks, context::Context, next::Next, watch::Watched};

/// The record that admits all members that have installed what they get from other members. One of
/// an imported key gets nothing: it shows `PendingImport` until its own caller brings the bytes.
pub(crate) fn next_record(
    cx: &Context,
    acks: &Acks,
    watched: &Watched,
    record: &ControlRecord,
) -> Next {
    let (ready, late): (Vec<_>, Vec<_>) = record.joining_members().partition(|region| {
        let materials = record.transferable_materials();
        cx.state
            .rules()
            .may_admit(acks.has_installed(cx, record, region, materials))
    });
    // The next record invalidates the acknowledgements that are on their way. No timer is needed:
    // the members that are ready repeat theirs.
    let is_due = late.is_empty() || watched.joining_ms(cx, &record.key) >= cx.config.install_ms;
    (is_due && !ready.is_empty()).then(|| record.admit_all(&ready))
}
