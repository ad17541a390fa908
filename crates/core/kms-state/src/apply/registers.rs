//! Rule 3: one voter's part in the agreement on control records, whoever asks. Beside it, rules 1,
//! 2, 7 and 14 as far as they concern state.
//!
//! Each register is a Paxos acceptor per key whose ballots are record versions. Who asks whom, and
//! when, is decided in `kms-region`; whatever it asks in whatever order, these functions keep C2,
//! C3, C6 and D3.

mod commit;
mod effects;
#[cfg(test)]
mod event_tests;
#[cfg(test)]
pub(in crate::apply) mod fixture;
mod install;
#[cfg(test)]
mod prop_tests;
mod propose;
mod renewal;
#[cfg(test)]
mod tests;

pub(super) use commit::commit;
pub(super) use install::install;
pub(super) use propose::{
    propose, propose_import, propose_promotion, propose_promotions, propose_takeovers,
};
pub(super) use renewal::return_to_keys;

use kms_types::{Epoch, KeyId, RecordVersion, Region};
use std::collections::BTreeMap;
use std::sync::Arc;

use crate::{
    AcceptAnswer, Applying, ControlRecord, Key, Level, Membership, Outcome, Phase, PromiseAnswer,
    Register, State,
};

/// The register of a multi-Region key that was created here just now.
///
/// The record is committed without asking anybody: its random key id is known to no other Region,
/// so no voter can have promised or accepted anything for it (docs/adr/0005).
pub(super) fn initial(state: &mut State, index: u64, key: &Key) {
    // Cannot happen: before the Region is bootstrapped `State::check` refuses every other entry.
    let Some(region) = state.region().cloned() else {
        return;
    };
    let epoch = Epoch {
        counter: 1,
        region: region.clone(),
    };
    let record = Arc::new(ControlRecord {
        version: RecordVersion {
            epoch: epoch.clone(),
            n: 1,
        },
        key: key.id,
        account: key.account,
        spec: key.spec,
        usage: key.usage,
        origin: key.origin,
        primary: region.clone(),
        members: BTreeMap::from([(region, Membership::Active)]),
        materials: key.materials.clone(),
        current: key.current,
        rotation: key.rotation.clone(),
        phase: Phase::Stable,
        removed: BTreeMap::new(),
        unsafe_promotions: 0,
        deletion: None,
    });
    let register = Register {
        promised: Some(epoch),
        accepted: Some(record.clone()),
        committed: Some(record),
        sequence: index,
        displaced: Vec::new(),
    };
    state.put_register(key.id, register);
}

/// Rule 3, asked by the primary of each record.
pub(super) fn accept(state: &mut State, records: &[ControlRecord]) -> Outcome {
    let answers = records.iter().map(|record| accept_one(state, record));
    Outcome::Accepted(answers.collect())
}

fn accept_one(state: &mut State, record: &ControlRecord) -> AcceptAnswer {
    let mut register = register_or_default(state, &record.key);
    // A reply may have been lost: the same version is answered again, unless it was overtaken or
    // only read elsewhere.
    let mut accepted = state.has_vote() && has_accepted(state, &register, record);
    if !accepted && may_accept(state, &register, record) {
        accepted = true;
        // To accept is to promise: nothing of a lower epoch is accepted from now on (C6).
        register.promised = register.promised.max(Some(record.version.epoch.clone()));
        register.accepted = Some(Arc::new(record.clone()));
        state.put_register(record.key, register.clone());
    }
    AcceptAnswer {
        key: record.key,
        version: record.version.clone(),
        accepted,
        promised: register.promised,
    }
}

/// True when this voter's acceptance counts. A record that it has only read from another voter
/// (rule 12) is one that it must name to candidates, and counts as accepted here only if it could
/// be accepted now: otherwise a proposer would count a voter that has promised somebody else.
pub(super) fn has_accepted(state: &State, register: &Register, record: &ControlRecord) -> bool {
    let epoch = &record.version.epoch;
    let accepted = register.accepted.as_ref();
    accepted.is_some_and(|accepted| accepted.version == record.version)
        && register.promised.as_ref() <= Some(epoch)
        && may_write_tombstone(state, register, record)
}

impl State {
    /// True when this Region stands for the record: it knows it to be committed, or has accepted it
    /// and still may.
    pub fn stands_for(&self, record: &ControlRecord) -> bool {
        let Some(register) = self.register(&record.key) else {
            return false;
        };
        let is = |known: &Option<Arc<ControlRecord>>| known.as_deref() == Some(record);
        is(&register.committed)
            || is(&register.accepted) && self.has_vote() && has_accepted(self, register, record)
    }
}

/// Rule 3: a record of the promised epoch or a higher one, above what was accepted.
fn may_accept(state: &State, register: &Register, record: &ControlRecord) -> bool {
    let epoch = &record.version.epoch;
    let promised = register.promised.as_ref();
    let accepted = register.accepted.as_ref();
    state.has_vote()
        && may_propose(state, &record.key, epoch)
        // Nobody asks in another Region's epoch, so no two Regions write the same version (C2).
        && record.primary == epoch.region
        && !register.is_destroyed()
        && promised.is_none_or(|promised| state.rules().may_follow(epoch, promised))
        && accepted.is_none_or(|accepted| record.version > accepted.version)
        && may_write_tombstone(state, register, record)
}

/// D1: a voter agrees to a tombstone only once the deadline has passed on its own replicated clock,
/// or when as far as it knows the material has left the deployment. Any other record passes.
fn may_write_tombstone(state: &State, register: &Register, record: &ControlRecord) -> bool {
    match (record.is_destroyed(), &record.deletion) {
        (true, Some(deletion)) => state.rules().is_due(deletion, state.region_time()),
        // Only a candidate gives a key up, with the first record of its epoch; a primary has the
        // key, and needs a deadline.
        (true, None) if record.version.n == 1 && record.version.epoch.counter > 1 => {
            is_unheld(state, register, &record.version.epoch.region)
        }
        (true, None) => false,
        (false, deletion) => deletion.is_none(),
    }
}

/// Rule 12: no Region of the deployment is known to hold the key. The proposer, which holds
/// nothing, may be named as the primary: its name had another incarnation when the key was made.
/// Or it is named as a holder of a key whose primary has left, and knows that it has no copy.
fn is_unheld(state: &State, register: &Register, proposer: &Region) -> bool {
    let Some(directory) = state.directory() else {
        return false;
    };
    // A voter that has not heard of the key knows no holder; a tombstone names none.
    let Some(known) = register.known().filter(|known| !known.is_destroyed()) else {
        return true;
    };
    let may_lack_copy =
        state.level() >= Level::HOLDER_GIVES_UP && !directory.voters.contains_key(&known.primary);
    let before = (known.primary == *proposer || may_lack_copy).then_some(proposer);
    known
        .holders(directory, state.rules())
        .all(|region| Some(region) == before)
}

/// Rule 3, asked by a candidate.
pub(super) fn promise(state: &mut State, epochs: &[(KeyId, Epoch)]) -> Outcome {
    let answers = epochs
        .iter()
        .map(|(key, epoch)| promise_one(state, key, epoch));
    Outcome::Promised(answers.collect())
}

fn promise_one(state: &mut State, key: &KeyId, epoch: &Epoch) -> PromiseAnswer {
    let mut register = register_or_default(state, key);
    let eligible = state.has_vote() && may_propose(state, key, epoch) && !register.is_destroyed();
    if eligible && register.promised.as_ref() < Some(epoch) {
        register.promised = Some(epoch.clone());
        state
            .rules()
            .keep_promise(Applying(state), *key, register.clone());
    }
    // An epoch names its candidate, so an equal epoch is the same candidate asking again after a
    // lost reply.
    let promised = eligible && register.promised.as_ref() == Some(epoch);
    // A refusal says what is known here, too: the key may be destroyed.
    PromiseAnswer {
        key: *key,
        epoch: epoch.clone(),
        promised,
        highest: register.promised,
        accepted: register.accepted,
        committed: register.committed,
    }
}

/// Only Regions that hold material propose, and only for multi-Region keys.
fn may_propose(state: &State, key: &KeyId, epoch: &Epoch) -> bool {
    key.is_multi_region() && state.directory().is_some_and(|d| d.is_data(&epoch.region))
}

/// Rule 12: takes over what another voter may have taken part in, so that no majority of the
/// present voters is without it.
pub(super) fn merge(state: &mut State, key: &KeyId, copy: &Register) {
    let mut register = register_or_default(state, key);
    // Nothing follows a tombstone (D3).
    if register.is_destroyed() {
        return;
    }
    let before = register.clone();
    register.promised = register.promised.max(copy.promised.clone());
    if copy.accepted_version() > register.accepted_version() {
        register.accepted = copy.accepted.clone();
    }
    // What is committed follows by `commit`, which lets it take effect.
    if register != before {
        state.put_register(*key, register);
    }
}

fn register_or_default(state: &State, key: &KeyId) -> Register {
    state
        .register(key)
        .map(|r| (**r).clone())
        .unwrap_or_default()
}
