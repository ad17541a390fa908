//! The rules by which a Region's leader judges what the others answer. What surrounds them is in
//! `kms-region`.

use kms_types::{Epoch, Incarnation, RecordVersion, Region, Timestamp};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::{AcceptAnswer, ControlRecord, Directory, PromiseAnswer, State, Voter};

/// What a leader asks before it proposes or answers.
pub trait LeaderRules {
    /// Rule 1: a record is committed once a majority of the voters has accepted it, whatever it
    /// says.
    fn is_committed(
        &self,
        state: &State,
        _record: &ControlRecord,
        accepted: &BTreeSet<Region>,
    ) -> bool {
        let directory = state.directory();
        directory.is_some_and(|directory| directory.is_majority(accepted))
    }

    /// D3: nothing follows a tombstone, whatever its version.
    fn is_last(&self, committed: &ControlRecord) -> bool {
        committed.is_destroyed()
    }

    /// Rule 2: an acceptance counts for the version that it names.
    fn accepts(&self, answer: &AcceptAnswer, record: &ControlRecord) -> bool {
        answer.version == record.version
    }

    /// Rule 3: a voter that has promised a higher epoch accepts nothing of this one.
    fn is_overtaken(&self, epoch: &Epoch, promised: Option<&Epoch>) -> bool {
        promised > Some(epoch)
    }

    /// Rule 4: a member acknowledges what it holds.
    fn may_acknowledge(&self, is_held: bool) -> bool {
        is_held
    }

    /// Rule 4: an acknowledgement counts for exactly the record that it names. What a member said
    /// before it was evicted, or to another primary, counts for nothing afterwards.
    fn acknowledges(&self, acknowledged: &RecordVersion, record: &ControlRecord) -> bool {
        *acknowledged == record.version
    }

    /// Rule 4 and C1: a staged material becomes current when every active member has installed it.
    fn may_activate(
        &self,
        record: &ControlRecord,
        has_installed: &dyn Fn(&Region) -> bool,
    ) -> bool {
        record.active_members().all(has_installed)
    }

    /// Rule 5: a joining member becomes active when it has installed every material.
    fn may_admit(&self, has_installed_all: bool) -> bool {
        has_installed_all
    }

    /// Rule 7: a candidate goes on with the promises of a majority.
    fn may_adopt(&self, directory: &Directory, promises: &BTreeMap<Region, PromiseAnswer>) -> bool {
        directory.is_majority(promises.keys())
    }

    /// Rule 7: a candidate carries on the highest record that any voter had accepted, or the
    /// tombstone if anybody knows it to be committed (D3).
    fn record_to_adopt(
        &self,
        promises: &BTreeMap<Region, PromiseAnswer>,
    ) -> Option<Arc<ControlRecord>> {
        let committed = promises
            .values()
            .filter_map(|given| given.committed.as_ref());
        if let Some(tombstone) = committed.into_iter().find(|record| record.is_destroyed()) {
            return Some(tombstone.clone());
        }
        let accepted = promises
            .values()
            .filter_map(|given| given.accepted.as_ref());
        accepted.max_by(|a, b| a.version.cmp(&b.version)).cloned()
    }

    /// Rule 7: who holds a promise that nobody finishes tells the key's primary when it is time.
    fn is_to_be_reported(&self, next_report: Timestamp, now: Timestamp) -> bool {
        next_report <= now
    }

    /// Rule 12: the next directory needs a majority of the present voters and one of its own.
    fn is_agreed_on(
        &self,
        present: &Directory,
        next: &Directory,
        accepted: &BTreeSet<Region>,
    ) -> bool {
        next.is_agreed_on(present, accepted)
    }

    /// Rule 13: nothing is accepted from an incarnation that was removed.
    fn was_removed(&self, directory: &Directory, incarnation: Incarnation) -> bool {
        directory.removed.contains_key(&incarnation)
    }

    /// Rule 13: a Region speaks as the incarnation that the directory names.
    fn speaks_as(&self, voter: &Voter, incarnation: Incarnation) -> bool {
        voter.incarnation == incarnation
    }

    /// Rule 12: votes and acknowledgements count within one generation of the directory.
    fn is_of_generation(&self, directory: &Directory, generation: u64) -> bool {
        directory.generation == generation
    }

    /// Rule 19: a candidate for the identity key first takes the newest records of any responder.
    fn awaits_newer_identities(&self) -> bool {
        true
    }

    /// Rule 19: a whole copy of the identity records counts only as the home has signed it.
    fn accepts_identity_copy(&self, is_proven: bool) -> bool {
        is_proven
    }

    /// Rule 20: a Region that has promised a higher epoch confirms no IAM change, because its
    /// promise has not told the candidate of it.
    fn confirms_identities(&self, has_promised_higher: bool) -> bool {
        !has_promised_higher
    }
}
