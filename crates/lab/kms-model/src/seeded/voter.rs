//! The rules of a Region's log with the known bugs: each function asks the rule and bends the
//! answer while its bug is on.

use kms_state::{
    Applying, ControlRecord, Deletion, Directory, Key, MaterialInfo, NewMaterial, Register, Sound,
    VoterRules,
};
use kms_types::{Epoch, KeyId, MaterialId, Region, Timestamp};

use super::{Bent, Bug, is};

impl VoterRules for Bent {
    fn may_follow(&self, epoch: &Epoch, promised: &Epoch) -> bool {
        let is_equal_counter = epoch.counter == promised.counter;
        Sound.may_follow(epoch, promised)
            || is(Bug::AcceptLowerEpoch)
            || is(Bug::EqualEpochOfAnother) && is_equal_counter
    }

    fn keep_promise(&self, entry: Applying<'_>, key: KeyId, register: Register) {
        let candidate = register.promised.as_ref().map(|epoch| &epoch.region);
        let is_own = candidate == entry.state().region();
        if is_own || !is(Bug::ForgetPromise) {
            Sound.keep_promise(entry, key, register);
        }
    }

    fn may_propose_next(&self, register: &Register) -> bool {
        Sound.may_propose_next(register) || is(Bug::ReuseVersion)
    }

    fn keep_proposed(&self, mut entry: Applying<'_>, record: &ControlRecord, register: Register) {
        if is(Bug::UseBeforeCommit) {
            entry.follow_record(&register, record);
        }
        Sound.keep_proposed(entry, record, register);
    }

    fn gives_way(&self, committed: &ControlRecord, record: &ControlRecord) -> bool {
        let is_higher = record.is_destroyed() || record.version > committed.version;
        Sound.gives_way(committed, record) || is(Bug::TombstoneLoses) && is_higher
    }

    fn is_due(&self, deletion: &Deletion, region_time: Timestamp) -> bool {
        Sound.is_due(deletion, region_time) || is(Bug::DestroyBeforeDeadline)
    }

    fn is_last_member(&self, members: usize) -> bool {
        Sound.is_last_member(members) || is(Bug::DestroyWithReplicas)
    }

    fn may_call_back(&self, key: &Key, region_time: Timestamp) -> bool {
        Sound.may_call_back(key, region_time) || is(Bug::CancelAfterDeadline)
    }

    fn is_committed_to(&self, material: &MaterialInfo, arrived: &NewMaterial) -> bool {
        Sound.is_committed_to(material, arrived) || is(Bug::InstallUnchecked)
    }

    fn may_keep(
        &self,
        material: &MaterialId,
        register: &Register,
        committed: &ControlRecord,
        region: &Region,
    ) -> bool {
        if !committed.is_member(region) && is(Bug::EvictedKeepsMaterial) {
            return true;
        }
        let is_old = committed.staged().is_none() && committed.current != Some(*material);
        Sound.may_keep(material, register, committed, region)
            && !(is_old && is(Bug::DropOldMaterial))
    }

    fn may_hold(&self, directory: &Directory, member: &Region) -> bool {
        Sound.may_hold(directory, member) && !is(Bug::GiveUpHeld)
    }

    fn is_listed(&self, register: &Register, region: &Region) -> bool {
        Sound.is_listed(register, region) && !is(Bug::MemberComesBack)
    }

    fn must_survey(&self, present: &Directory, next: &Directory) -> bool {
        Sound.must_survey(present, next) && !is(Bug::SkipSurvey)
    }
}
