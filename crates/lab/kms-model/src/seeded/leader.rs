//! The rules of a Region's leader with the known bugs: each function asks the rule and bends the
//! answer while its bug is on.

use kms_state::{
    AcceptAnswer, ControlRecord, Directory, LeaderRules, PromiseAnswer, Sound, State, Voter,
};
use kms_types::{Epoch, Incarnation, RecordVersion, Region, Timestamp};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::{Bent, Bug, identity, is};

impl LeaderRules for Bent {
    /// A record without one of the members has effect before others have accepted it.
    fn is_committed(
        &self,
        state: &State,
        record: &ControlRecord,
        accepted: &BTreeSet<Region>,
    ) -> bool {
        let committed = state.committed(&record.key);
        let evicts = committed.is_some_and(|before| before.members.len() > record.members.len());
        Sound.is_committed(state, record, accepted) || (is(Bug::EvictWithoutCommit) && evicts)
    }

    fn is_last(&self, committed: &ControlRecord) -> bool {
        Sound.is_last(committed) && !is(Bug::TombstoneLoses)
    }

    fn accepts(&self, answer: &AcceptAnswer, record: &ControlRecord) -> bool {
        Sound.accepts(answer, record) || is(Bug::CountEveryAcceptance)
    }

    /// The voter's log, which has these bugs as well, is asked every time.
    fn is_overtaken(&self, epoch: &Epoch, promised: Option<&Epoch>) -> bool {
        let lax = is(Bug::AcceptLowerEpoch) || is(Bug::EqualEpochOfAnother);
        Sound.is_overtaken(epoch, promised) && !lax
    }

    fn may_acknowledge(&self, is_held: bool) -> bool {
        Sound.may_acknowledge(is_held) || is(Bug::AcknowledgeUnheld)
    }

    fn acknowledges(&self, acknowledged: &RecordVersion, record: &ControlRecord) -> bool {
        Sound.acknowledges(acknowledged, record) || is(Bug::StaleAcknowledgement)
    }

    fn may_activate(
        &self,
        record: &ControlRecord,
        has_installed: &dyn Fn(&Region) -> bool,
    ) -> bool {
        Sound.may_activate(record, has_installed) || is(Bug::ActivateWithoutBarrier)
    }

    fn may_admit(&self, has_installed_all: bool) -> bool {
        Sound.may_admit(has_installed_all) || is(Bug::ActiveBeforeInstalled)
    }

    fn may_adopt(&self, directory: &Directory, promises: &BTreeMap<Region, PromiseAnswer>) -> bool {
        Sound.may_adopt(directory, promises) || is(Bug::PromoteWithoutMajority)
    }

    fn record_to_adopt(
        &self,
        promises: &BTreeMap<Region, PromiseAnswer>,
    ) -> Option<Arc<ControlRecord>> {
        // Nobody asks in another Region's epoch: the epoch names the candidate.
        let own = promises
            .iter()
            .find(|(region, given)| given.epoch.region == **region);
        match own {
            Some((_, own)) if is(Bug::AdoptOwnRecord) => own.accepted.clone(),
            _ => Sound.record_to_adopt(promises),
        }
    }

    fn is_to_be_reported(&self, next_report: Timestamp, now: Timestamp) -> bool {
        Sound.is_to_be_reported(next_report, now) && !is(Bug::SilentCandidate)
    }

    fn is_agreed_on(
        &self,
        present: &Directory,
        next: &Directory,
        accepted: &BTreeSet<Region>,
    ) -> bool {
        let by_next_alone = is(Bug::DirectoryWithoutOldMajority) && next.is_majority(accepted);
        Sound.is_agreed_on(present, next, accepted) || by_next_alone
    }

    fn was_removed(&self, directory: &Directory, incarnation: Incarnation) -> bool {
        Sound.was_removed(directory, incarnation) && !is(Bug::HearOldIncarnation)
    }

    fn speaks_as(&self, voter: &Voter, incarnation: Incarnation) -> bool {
        Sound.speaks_as(voter, incarnation) || is(Bug::HearOldIncarnation)
    }

    fn is_of_generation(&self, directory: &Directory, generation: u64) -> bool {
        Sound.is_of_generation(directory, generation) || is(Bug::HearOldIncarnation)
    }

    fn awaits_newer_identities(&self) -> bool {
        Sound.awaits_newer_identities() && !identity::is(identity::Bug::PromoteStaleIdentities)
    }

    fn accepts_identity_copy(&self, is_proven: bool) -> bool {
        Sound.accepts_identity_copy(is_proven)
            || identity::is(identity::Bug::AcceptForgedIdentities)
    }

    fn confirms_identities(&self, has_promised_higher: bool) -> bool {
        Sound.confirms_identities(has_promised_higher)
            || identity::is(identity::Bug::ConfirmAfterPromise)
    }
}
