//! Which records are known to be agreed on (invariant K1).

use kms_state::{ControlRecord, Directory, Endorsements, Phase, State, is_made_by};
use kms_types::Region;

use super::KeyIds;
use crate::{Force, Order};

/// True when a record is agreed on: `endorsements` are genuine, and this Region's own word counts
/// as far as it has accepted the record itself.
pub(super) fn is_agreed_on(
    state: &State,
    record: &ControlRecord,
    endorsements: &Endorsements,
) -> bool {
    let Some(directory) = state.directory() else {
        return false;
    };
    let own = state.region().filter(|_| state.stands_for(record));
    let present = present(directory, endorsements);
    if directory.is_majority(present.chain(own)) {
        return true;
    }
    // Rule 12: while what the voters before have agreed on is being read, they are the ones to say
    // so. Only one of them can have left with this generation, so that one that keeps the rules is
    // among any majority of them.
    let is_reading = !state.has_vote() || state.is_survey_open();
    is_reading && directory.is_majority_before(endorsements.keys().chain(own))
}

/// Who stands for it among the present voters.
pub(super) fn present<'a>(
    directory: &'a Directory,
    endorsements: &'a Endorsements,
) -> impl Iterator<Item = &'a Region> {
    let present = endorsements
        .iter()
        .filter(|(region, endorsement)| directory.is_present(region, endorsement.incarnation));
    present.map(|(region, _)| region)
}

/// A key's first record counts by its maker's word: a Region that is cut off still creates keys.
/// Only where the key is unknown, and only if it names nobody else.
pub(super) fn is_first_of_its_maker(
    state: &State,
    record: &ControlRecord,
    endorsements: &Endorsements,
    key_ids: KeyIds,
) -> bool {
    let maker = &record.primary;
    let version = &record.version;
    let is_first = version.epoch.counter == 1 && version.n == 1 && version.epoch.region == *maker;
    let names_nobody_else = record.is_active_member(maker) && record.members.len() == 1;
    // What this Region has merely accepted or promised says nothing of what is committed.
    let register = state.register(&record.key);
    let is_unknown = register.is_none_or(|register| register.committed.is_none());
    let is_identity_key = state.identity_key_id() == Some(record.key);
    is_first
        && names_nobody_else
        && record.phase == Phase::Stable
        && record.unsafe_promotions == 0
        && is_unknown
        && endorsements.contains_key(maker)
        // The identity key has a fixed id. It is made once, when the deployment begins.
        && (is_made_by(&record.key, maker) || is_identity_key || key_ids == KeyIds::Given)
}

/// Rule 9: a promotion without a majority counts by an operator's command to exactly that Region.
pub(super) fn is_forced_by(
    state: &State,
    record: &ControlRecord,
    endorsements: &Endorsements,
    order: Option<&Order>,
) -> bool {
    let register = state.register(&record.key);
    let known = register.and_then(|register| register.committed.as_deref());
    let forced_before = known.map_or(0, |known| known.unsafe_promotions);
    let primary = known.map(|known| &known.primary);
    let force = order.and_then(|order| order.promotes(&record.primary, &record.key, primary));
    force == Some(Force::Unsafe)
        && record.version.n == 1
        && record.unsafe_promotions > forced_before
        && !record.is_destroyed()
        && endorsements.contains_key(&record.primary)
}
