//! The facts of a state, as the digests that a recovered Region stores.

use kms_state::{
    Alias, ControlRecord, Grant, IdentityKey, IdentityRecord, Key, Lifecycle, MaterialStatus,
    Notice, State, StopOrder, encode, iam::SecretFingerprint,
};
use kms_types::{AccountId, KeyId, MaterialId};
use std::{collections::BTreeSet, fmt::Display};

use crate::profile::Profile;

/// Returns the digests of all facts that a comparison can name. Recovered states store them, so the
/// text of a fact must never change.
pub(crate) fn digests(state: &State) -> BTreeSet<u64> {
    let mut all = BTreeSet::new();
    for key in accounts_keys(state) {
        all.extend([
            digest("key", key.id),
            revision_digest(key.id, key.revision),
            policy_digest(key),
        ]);
        all.extend(lifecycle_digest(key));
        all.extend(key.tags.iter().map(|tag| tag_digest(key.id, tag)));
        all.extend(active_materials(key).map(|id| digest("material", id)));
        all.extend(state.grants_of(key.id, None).map(|it| grant_digest(it)));
        let is_member = state
            .committed(&key.id)
            .is_some_and(|it| is_member(state, it));
        all.extend(is_member.then(|| digest("replica", key.id)));
    }
    all.extend(state.destroyed_keys().map(|it| digest("destroyed", it)));
    for stored in state.identity().all() {
        all.insert(identity_digest(&stored.record.key()));
        all.extend(permissions(&stored.record).map(|it| record_digest(&it)));
    }
    all.extend(state.stop_orders_after(0).map(|(_, it)| stop_digest(it)));
    all.extend(
        state
            .revoked_operators()
            .keys()
            .map(|it| digest("revoked", it)),
    );
    all.extend(retired_secrets(state).map(|(_, secret)| retirement_digest(&secret)));
    all.extend(
        state
            .exposure_notices()
            .map(|(name, notice)| notice_digest(name, notice)),
    );
    all.extend(state.thefts().map(|(id, _)| digest("theft", id)));
    all.extend(retirements(state).map(|(_, what)| digest("retirement", what)));
    all.extend(state.aliases().map(|alias| alias_digest(alias)));
    all.extend(state.describe_undone_identities().iter().map(undone_digest));
    all.extend(state.isolated().map(|it| digest("isolated", it)));
    all.extend(
        credentials(state)
            .iter()
            .flatten()
            .map(|it| digest("credential", it)),
    );
    all
}

pub(crate) fn accounts_keys(state: &State) -> impl Iterator<Item = &Key> {
    let all = state.keys().map(|key| &**key);
    all.filter(|key| key.account != AccountId::SYSTEM)
}

pub(crate) fn active_materials(key: &Key) -> impl Iterator<Item = MaterialId> {
    let active = key
        .materials
        .iter()
        .filter(|it| it.status == MaterialStatus::Active);
    active
        .map(|it| it.id)
        .filter(|id| key.held.contains_key(id))
}

pub(crate) fn is_member(state: &State, record: &ControlRecord) -> bool {
    state.region().is_some_and(|it| record.is_active_member(it))
}

pub(crate) fn credentials(state: &State) -> Option<BTreeSet<String>> {
    let profile = Profile::recorded(state)?;
    let lists = ["credential", "service"].map(|list| profile.access_keys(list));
    Some(lists.concat().iter().map(|it| it.0.to_owned()).collect())
}

/// Returns a record without the parts that only mirror other records, or `None` if it permits
/// nothing.
pub(crate) fn permissions(record: &IdentityRecord) -> Option<IdentityRecord> {
    if record.key().of_retired_secrets().is_some() || record.key().is_epoch_marker() {
        return None;
    }
    let mut record = record.clone();
    match &mut record {
        IdentityRecord::User(user) => user.access_keys.clear(),
        IdentityRecord::Group(group) => group.members.clear(),
        IdentityRecord::Role(role) => role.description.clear(),
        IdentityRecord::Policy(policy) => {
            policy.attachments = 0;
            policy.boundary_uses = 0;
        }
        IdentityRecord::AccessKey(key) => key.sealed_secret.clear(),
        IdentityRecord::OidcProvider(_) => {}
        IdentityRecord::AccessKeySecret(_)
        | IdentityRecord::InstanceProfile(_)
        | IdentityRecord::RecoveryKey(_) => return None,
    }
    Some(record)
}

pub(crate) fn lifecycle_digest(key: &Key) -> Option<u64> {
    match key.lifecycle {
        Lifecycle::Enabled => None,
        Lifecycle::Disabled => Some(digest("disabled", key.id)),
        _ => Some(digest("deletion", key.id)),
    }
}

/// Marks a key that `--keys-disabled` has disabled, which was no decision about that key.
pub(crate) fn precaution_digest(key: KeyId) -> u64 {
    digest("disabled by recovery", key)
}

pub(crate) fn has_changed_twice(key: KeyId, revision: u64, since: &BTreeSet<u64>) -> bool {
    ![revision, revision.saturating_sub(1)]
        .iter()
        .any(|it| since.contains(&revision_digest(key, *it)))
}

fn revision_digest(key: KeyId, revision: u64) -> u64 {
    digest("revision", format!("{key} {revision}"))
}

pub(crate) fn policy_digest(key: &Key) -> u64 {
    digest("policy", format!("{} {}", key.id, key.policy.document()))
}

pub(crate) fn grant_digest(grant: &Grant) -> u64 {
    digest("grant", format!("{} {}", grant.key, grant.id))
}

pub(crate) fn stop_digest(order: &StopOrder) -> u64 {
    digest("stop", hex::encode(encode(&order.restriction)))
}

/// Returns each retired secret with its access key id.
pub(crate) fn retired_secrets(state: &State) -> impl Iterator<Item = (String, SecretFingerprint)> {
    let identity = state.identity();
    let keys = identity.all().map(|stored| stored.record.key());
    let ids = keys.filter_map(|key| key.of_retired_secrets().map(str::to_owned));
    ids.flat_map(|id| std::iter::repeat(id.clone()).zip(identity.retired_secrets(&id)))
}

pub(crate) fn retirement_digest(secret: &SecretFingerprint) -> u64 {
    digest("retired secret", secret.as_str())
}

/// Returns each root key, domain key and authority that was given up, with a unique name.
pub(crate) fn retirements(state: &State) -> impl Iterator<Item = (&'static str, String)> {
    let root_keys = state.retired_root_keys().into_iter();
    // Two histories count their domain keys alike, but replace them at different times.
    let versions = 0..state.domain_versions().last().copied().unwrap_or(0);
    let replaced = versions.filter_map(|version| state.domain_key_replaced_at(version));
    let authorities = state.trust_root().into_iter().flat_map(|it| &it.retired);
    root_keys
        .map(|key| ("root key", key.to_string()))
        .chain(replaced.map(|at| ("domain key", at.as_millis().to_string())))
        .chain(authorities.map(|(pem, _)| ("authority", pem.clone())))
}

pub(crate) fn alias_digest(alias: &Alias) -> u64 {
    digest("alias", format!("{} {}", alias.name, alias.target))
}

pub(crate) fn tag_digest(key: KeyId, tag: (&String, &String)) -> u64 {
    digest("tag", hex::encode(encode(&(key, tag))))
}

pub(crate) fn undone_digest(change: impl Display) -> u64 {
    digest("undone", change)
}

pub(crate) fn notice_digest(name: &str, notice: &Notice) -> u64 {
    digest("notice", hex::encode(encode(&(name, notice))))
}

pub(crate) fn identity_digest(key: &IdentityKey) -> u64 {
    digest("identity", hex::encode(encode(key)))
}

pub(crate) fn record_digest(record: &IdentityRecord) -> u64 {
    digest("permissions", hex::encode(encode(record)))
}

pub(crate) fn digest(kind: &str, value: impl Display) -> u64 {
    let hash = kms_crypto::sha256(&[format!("{kind} {value}").as_bytes()]);
    u64::from_be_bytes(hash.first_chunk().copied().unwrap_or_default())
}
