//! The rules that one Region's log keeps by itself. What surrounds them is in `apply`.

use kms_types::{Epoch, KeyId, MaterialId, Region, Timestamp};

use super::Applying;
use crate::{
    ControlRecord, Deletion, Directory, Key, MaterialInfo, MaterialStatus, NewMaterial, Register,
};

/// What a Region asks before it changes a register or a key.
pub trait VoterRules {
    /// Rule 3: what a voter accepts is of the epoch that it has promised, or of a higher one.
    fn may_follow(&self, epoch: &Epoch, promised: &Epoch) -> bool {
        epoch >= promised
    }

    /// Rules 1 and 3: a promise is in the log before it is answered, so that no crash forgets it.
    fn keep_promise(&self, mut entry: Applying<'_>, key: KeyId, register: Register) {
        entry.put_register(key, register);
    }

    /// Rule 2: one record is outstanding at a time, so that no version is used twice (C2).
    fn may_propose_next(&self, register: &Register) -> bool {
        !register.has_outstanding()
    }

    /// Rule 1: what a primary or a candidate proposes is in its register, and has no effect yet.
    fn keep_proposed(&self, mut entry: Applying<'_>, record: &ControlRecord, register: Register) {
        entry.put_register(record.key, register);
    }

    /// Rule 1: a committed record gives way to a higher version only; a tombstone wins over every
    /// version and never loses (D3).
    fn gives_way(&self, committed: &ControlRecord, record: &ControlRecord) -> bool {
        !committed.is_destroyed() && (record.is_destroyed() || record.version > committed.version)
    }

    /// D1: the deadline of a deletion has passed on this Region's replicated clock.
    fn is_due(&self, deletion: &Deletion, region_time: Timestamp) -> bool {
        deletion.delete_at <= region_time
    }

    /// D2: a primary is destroyed only as the last member.
    fn is_last_member(&self, members: usize) -> bool {
        members <= 1
    }

    /// D5: a multi-Region key past its deadline cannot be called back. Its tombstone, or its
    /// removal from the record, may be under way between the Regions, and a cancellation that was
    /// answered must win over them.
    fn may_call_back(&self, key: &Key, region_time: Timestamp) -> bool {
        !key.lifecycle.is_due(region_time)
    }

    /// C4: these are the bytes that the record names.
    fn is_committed_to(&self, material: &MaterialInfo, arrived: &NewMaterial) -> bool {
        material.commitment == arrived.commitment
    }

    /// C8: only a member keeps material. Rule 10: it keeps what the committed record lists, what
    /// its own outstanding record stages, and what was active in a record that lost to an unsafe
    /// promotion (rule 9).
    fn may_keep(
        &self,
        material: &MaterialId,
        register: &Register,
        committed: &ControlRecord,
        region: &Region,
    ) -> bool {
        let lists = |record: &ControlRecord| {
            let mut materials = record.materials.iter();
            materials.any(|m| m.id == *material && m.status != MaterialStatus::Aborted)
        };
        let accepted = register.accepted.as_deref();
        let outstanding = accepted.filter(|accepted| accepted.version > committed.version);
        let is_displaced = register.displaced.iter().any(|m| m.id == *material);
        committed.is_member(region)
            && (lists(committed) || outstanding.is_some_and(lists) || is_displaced)
    }

    /// Rule 12: a member that left the deployment holds nothing for it any more.
    fn may_hold(&self, directory: &Directory, member: &Region) -> bool {
        directory.voters.contains_key(member)
    }

    /// Rule 12: a Region comes in only when no register lists it as a member, since it would count
    /// as holding what it does not have.
    fn is_listed(&self, register: &Register, region: &Region) -> bool {
        let mut records = register.committed.iter().chain(&register.accepted);
        records.any(|record| record.is_member(region))
    }

    /// Rule 12: what the voters before a change agreed on is read from them before anything else. A
    /// forced change stands for the promise that there is nobody to read from.
    fn must_survey(&self, present: &Directory, next: &Directory) -> bool {
        let is_forced = next.forced > present.forced;
        next.needs_survey() && !is_forced
    }
}
