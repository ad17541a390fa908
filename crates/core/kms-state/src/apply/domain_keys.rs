//! The Region goes over to another root key or domain key (docs/adr/0038-the-root-of-trust.md). No
//! entry takes away the last thing that opens a material.

use kms_crypto::{RecipientId, WrappedDomainKey};
use kms_types::{
    NodeId, Timestamp,
    limits::{IMPORT_PARAMETERS_MS, MOST_CLOCK_STEP_MS},
};
use std::collections::BTreeSet;

use crate::{IdentityKey, IdentityRecord, Key, Level, Outcome, Refusal, RewrappedKey, State};

/// A node has another root key. It wraps every domain key or none: half of them would open half of
/// the Region.
pub(super) fn enroll_root_key(
    state: &mut State,
    node: NodeId,
    domain_keys: &[WrappedDomainKey],
) -> Result<Outcome, Refusal> {
    let recipients: BTreeSet<_> = domain_keys.iter().map(|key| key.recipient).collect();
    let versions: BTreeSet<_> = domain_keys.iter().map(|key| key.version).collect();
    let mut recipients = recipients.into_iter();
    let (Some(recipient), None) = (recipients.next(), recipients.next()) else {
        return Err(Refusal::DomainKeysMoved);
    };
    if versions != state.domain_versions() {
        return Err(Refusal::DomainKeysMoved);
    }
    // A file that was put back must not give the Region back to whoever has a copy of it.
    if state.is_root_key_retired(recipient) {
        return Err(Refusal::RootKeyRetired(recipient));
    }
    for wrapped in domain_keys {
        // What is there opens; nobody replaces it by something that perhaps does not.
        if !is_under(state, wrapped.version, recipient) {
            state.put_domain_key(wrapped.clone());
        }
    }
    let mut succession = state.succession();
    succession.root_keys.insert(node, recipient);
    state.put_succession(succession);
    Ok(Outcome::Applied)
}

pub(super) fn retire_root_keys(state: &mut State, keep: RecipientId) -> Result<Outcome, Refusal> {
    let versions = state.domain_versions();
    let opens_all = versions
        .iter()
        .all(|version| is_under(state, *version, keep));
    if versions.is_empty() || !opens_all {
        return Err(Refusal::DomainKeysMoved);
    }
    let others = state.domain_keys().filter(|key| key.recipient != keep);
    let others: Vec<_> = others.map(|key| (key.version, key.recipient)).collect();
    let mut succession = state.succession();
    for (version, recipient) in others {
        state.remove_domain_key(version, recipient);
        succession.retired.insert(recipient);
    }
    state.put_succession(succession);
    Ok(Outcome::Applied)
}

/// The next domain key opens with every root key that the present one opens with.
pub(super) fn add(state: &mut State, wrapped: &[WrappedDomainKey]) -> Result<Outcome, Refusal> {
    let present = state.domain_versions().last().copied();
    let present = present.ok_or(Refusal::DomainKeysMoved)?;
    let recipients: BTreeSet<_> = wrapped.iter().map(|key| key.recipient).collect();
    let is_next = wrapped.iter().all(|key| key.version == present + 1);
    if !is_next || recipients != state.root_keys() {
        return Err(Refusal::DomainKeysMoved);
    }
    for wrapped in wrapped {
        state.put_domain_key(wrapped.clone());
    }
    let mut succession = state.succession();
    succession
        .replaced_at
        .insert(present, replacement_time(state));
    state.put_succession(succession);
    Ok(Outcome::Applied)
}

/// Returns a time that is not before the creation of any material here, because `region rekey`
/// lists exposed material by its date. A replica's material is dated by its primary's clock.
fn replacement_time(state: &State) -> Timestamp {
    let now = state.latest_time();
    if state.level() < Level::REKEY_COVERS_CLOCK_SKEW {
        return now;
    }
    // Another Region must not be able to postpone the old domain key's retirement for long.
    let limit = now.plus_millis(MOST_CLOCK_STEP_MS);
    let materials = state.keys().flat_map(|key| &key.materials);
    let dates = materials.map(|material| material.created_at);
    dates.filter(|date| *date <= limit).fold(now, Ord::max)
}

/// Changes nothing that a caller could see, so that no call under way is decided again: the key's
/// revision stays.
pub(super) fn rewrap(state: &mut State, keys: &[RewrappedKey]) -> Outcome {
    for RewrappedKey { key, materials } in keys {
        let Some(found) = state.key(key) else {
            continue;
        };
        let mut held = found.held.clone();
        for (material, wrapped) in materials {
            // Deleted meanwhile, or imported again under the newer key.
            if let Some(before) = held.get_mut(material)
                && before.domain_version < wrapped.domain_version
            {
                *before = wrapped.clone();
            }
        }
        if held != found.held {
            let moved = Key {
                held,
                ..Key::clone(found)
            };
            state.put_key(moved);
        }
    }
    Outcome::Applied
}

pub(super) fn retire(state: &mut State, version: u32) -> Result<Outcome, Refusal> {
    if state.is_domain_key_retired(version) {
        return Ok(Outcome::Applied);
    }
    if !state.can_retire_domain_key(version) {
        return Err(Refusal::DomainKeyNeeded(version));
    }
    for recipient in state.root_keys() {
        state.remove_domain_key(version, recipient);
    }
    Ok(Outcome::Applied)
}

fn is_under(state: &State, version: u32, recipient: RecipientId) -> bool {
    let mut keys = state.domain_keys();
    keys.any(|key| (key.version, key.recipient) == (version, recipient))
}

impl State {
    /// True for the oldest domain key once it has a successor and nothing needs it: no material, no
    /// secret of an access key or a key store, and no import token, which is valid for a day.
    pub fn can_retire_domain_key(&self, version: u32) -> bool {
        let Some(replaced_at) = self.domain_key_replaced_at(version) else {
            return false;
        };
        self.domain_versions().first() == Some(&version)
            && self.region_time() > replaced_at.plus_millis(IMPORT_PARAMETERS_MS)
            && self.materials_under(version) == 0
            && self.access_secrets_under(version) == 0
            && self
                .key_stores()
                .all(|store| store.secret.domain_version != version)
    }

    /// How many secrets of access keys this Region keeps under a domain key.
    pub fn access_secrets_under(&self, version: u32) -> u64 {
        let first = IdentityKey::AccessKeySecret(String::new());
        let kept = self.identity().from(&first).filter(|record| match record {
            IdentityRecord::AccessKeySecret(secret) => {
                Some(&secret.keeper) == self.region() && secret.kept.domain_version == version
            }
            _ => false,
        });
        u64::try_from(kept.count()).unwrap_or(u64::MAX)
    }
}

#[cfg(test)]
mod tests;
