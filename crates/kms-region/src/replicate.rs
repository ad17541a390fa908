//! ReplicateKey (rule 5): how a replica leaves `Creating`. Its record lists it as `Joining`; here
//! the primary makes it `Active` once it has installed every material.
//!
//! ```text
//!   Joining, committed ──► the replica asks for the materials (install.rs)
//!                      ──► and acknowledges them with its pulls (acks.rs)
//!                      ──► the primary proposes the record with the replica Active (this file)
//! ```

use kms_state::{ControlRecord, Membership};

use crate::{acks::Acks, context::Context, next::Next};

/// The record with one more active member, if one has installed everything that it gets from other
/// members. One of an imported key gets nothing: it shows `PendingImport` until its own caller
/// brings the bytes.
pub(crate) fn next_record(cx: &Context, acks: &Acks, record: &ControlRecord) -> Next {
    let members = record.members.iter();
    let mut joining = members.filter(|(_, m)| matches!(m, Membership::Joining(_)));
    let (region, _) = joining.find(|(region, _)| {
        let materials = record.transferable_materials();
        cx.state
            .rules()
            .may_admit(acks.has_installed(cx, record, region, materials))
    })?;
    Some(record.admit(region))
}
