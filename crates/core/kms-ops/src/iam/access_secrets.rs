//! What checks the signatures of access keys, and how the identity home keeps it up (ADR 0033).
//!
//! The home alone has the secrets. From them it derives what each data Region checks requests to
//! itself with, for [`DAYS_AHEAD`] days, and seals that to the Region. So a Region that is cut off,
//! or whose home is lost, has as many days; its disks are nobody elsewhere.

use kms_crypto::{
    Envelope, RecipientId, RecoveryKey, RecoveryPublic, RegionReceiver,
    sigv4::{DerivedKeys, IamRequests, SigningSecret, day},
};
use kms_state::{
    IdentityKey, IdentityRecord, Origin, Proposal, State, Voter,
    iam::{AccessKey, AccessKeySecret, RecoverableSecret, RegionKeys},
};
use kms_types::{NodeId, ProposalId, Region};
use std::{collections::BTreeMap, ops::RangeInclusive, sync::Arc};
use zeroize::Zeroizing;

use super::write::Change;
use crate::{Env, Error, cryptography::identity_key};

/// For how many days a Region can check access keys without their home.
pub const DAYS_AHEAD: u32 = 90;
/// The home adds the days of a week at once.
const RENEWED_AT_DAYS: u32 = DAYS_AHEAD - 7;
/// A presigned request may be a week old [SIGV4], and clocks may differ about the day.
const DAYS_BACK: u32 = 8;

/// A root or service of the configuration: only who has its secret there can sign or derive.
pub struct ConfiguredSecret<'a> {
    /// The access key id.
    pub id: &'a str,
    /// The secret.
    pub secret: &'a str,
}

/// The day that access keys are derived from. Wrong clocks of the home must not end them in every
/// other Region, so it is that of Region time, which no jump moves before others have confirmed it
/// (K5, docs/adr/0037). A Region that is alone goes by its clocks: it harms nobody else, and nobody
/// confirms them.
pub fn access_key_day(view: &State) -> u32 {
    let has_others = view
        .directory()
        .is_some_and(|directory| directory.voters.len() > 1);
    day(match has_others {
        true => view.clock().clocks(view.region_time()),
        false => view.outside_time(),
    })
}

/// Seals a secret for everybody who needs something of it. Only in the identity home.
pub(super) fn sealed(
    view: &State,
    env: &mut Env<'_>,
    id: &str,
    secret: &str,
) -> Result<AccessKeySecret, Error> {
    let unready = Error::Internal("this node has no domain key or no directory yet");
    let (Some(keeper), Some(deployment), Some(domain)) = (
        view.region(),
        view.deployment(),
        env.keyring.current_domain_key(),
    ) else {
        return Err(unready);
    };
    let failed = |_| Error::Internal("cannot encrypt the secret access key");
    let today = access_key_day(view);
    let last_day = today.saturating_add(DAYS_AHEAD);
    let mut regions = BTreeMap::new();
    for (region, voter) in data_regions(view) {
        let iam = if region == keeper || env.settings.needs_all_signing_keys(region) {
            IamRequests::Taken
        } else {
            IamRequests::LeftToTheHome
        };
        let days = today.saturating_sub(DAYS_BACK)..=last_day;
        let receiver = RegionReceiver {
            deployment,
            region,
            key: voter.verifying_key,
        };
        let keys = DerivedKeys::derive(secret, region, iam, days);
        // For a Region whose key is none there is nothing to seal to: it keeps no other from its
        // keys, and is not tried again.
        let nothing = |_| Envelope {
            encapsulated: Vec::new(),
            sealed: Vec::new(),
        };
        let sealed = keys
            .seal(&receiver, id, env.entropy)
            .unwrap_or_else(nothing);
        let keys = RegionKeys {
            receiver: voter.verifying_key,
            last_day,
            sealed,
        };
        regions.insert(region.clone(), keys);
    }
    let recovery = match view.identity().recovery_key() {
        Some(key) => Some(RecoverableSecret {
            key: key.id(),
            sealed: key
                .seal_access_secret(id, secret, env.entropy)
                .map_err(failed)?,
        }),
        None => None,
    };
    Ok(AccessKeySecret {
        id: id.to_owned(),
        keeper: keeper.clone(),
        kept: domain
            .seal_access_secret(id, secret, env.entropy)
            .map_err(failed)?,
        recovery,
        regions,
    })
}

fn data_regions(view: &State) -> impl Iterator<Item = (&Region, &Voter)> {
    let directory = view.directory().into_iter();
    directory.flat_map(|directory| {
        let voters = directory.voters.iter();
        voters.filter(move |(region, _)| directory.is_data(region))
    })
}

/// What requests of an access key are checked with in this Region; none when there is nothing for
/// it here, or it does not open.
pub fn access_key_signer(view: &State, env: &Env<'_>, id: &str) -> Option<SigningSecret> {
    let Some(secret) = view.identity().access_key_secret(id) else {
        // Written before ADR 0033, and not moved by the home yet.
        let key = view.identity().access_key(id)?;
        return unmoved(view, env, key).map(SigningSecret::whole);
    };
    let region = view.region()?;
    // What is derived checks requests that are signed for this Region alone.
    if env.settings.is_local && secret.keeper == *region {
        return kept(env, secret).map(SigningSecret::whole);
    }
    let own = secret.regions.get(region)?;
    let mut keys = env.keyring.signing_keys().into_iter();
    // The home seals anew when this Region has another key, and not in the same moment.
    let Some(signing) = keys.find(|key| key.verifying() == own.receiver) else {
        // A restored former home has a new signing key, but still has the secret.
        let whole = kept(env, secret).filter(|_| secret.keeper == *region)?;
        let days = access_key_day(view).saturating_sub(DAYS_BACK)..=own.last_day;
        let keys = DerivedKeys::derive(&whole, region, IamRequests::Taken, days);
        return Some(SigningSecret::Derived(Arc::new(keys)));
    };
    let receiver = RegionReceiver {
        deployment: view.deployment()?,
        region,
        key: own.receiver,
    };
    let keys = DerivedKeys::open(&receiver, &signing, id, &own.sealed)?;
    Some(SigningSecret::Derived(Arc::new(keys)))
}

fn unmoved(view: &State, env: &Env<'_>, key: &AccessKey) -> Option<Zeroizing<String>> {
    let opened = identity_key::open_secret(view, env, &key.id, &key.sealed_secret)?;
    let text = std::str::from_utf8(&opened).ok()?;
    Some(Zeroizing::new(text.to_owned()))
}

/// What the identity home has to seal anew: access keys whose days run out, that a Region with a
/// new key cannot open, or that the recovery key of today does not. At most `most` changes; none in
/// any other Region. With `recovery` also what another home has kept.
pub fn access_key_renewals(
    view: &State,
    env: &mut Env<'_>,
    node: NodeId,
    configured: &[ConfiguredSecret<'_>],
    recovery: Option<&RecoveryKey>,
    most: usize,
) -> Vec<Proposal> {
    if !view.is_identity_home() {
        return Vec::new();
    }
    let is_configured = |id: &str| configured.iter().any(|known| known.id == id);
    let first_secret = IdentityKey::AccessKeySecret(String::new());
    let first_key = IdentityKey::AccessKey(String::new());
    let sealed_before = view.identity().from(&first_secret);
    let sealed_before = sealed_before.filter_map(|record| match record {
        IdentityRecord::AccessKeySecret(secret) if !is_configured(&secret.id) => {
            Some(Held::Sealed(secret))
        }
        _ => None,
    });
    let unmoved = view.identity().from(&first_key);
    let unmoved = unmoved.filter_map(|record| match record {
        IdentityRecord::AccessKey(key) if !key.sealed_secret.is_empty() => Some(Held::Unmoved(key)),
        _ => None,
    });
    let held = configured.iter().map(Held::Configured);
    let held = held.chain(sealed_before).chain(unmoved);
    let fresh = Fresh::now(view, env);
    let mut changes = Vec::new();
    for held in held {
        if changes.len() >= most {
            break;
        }
        if held.is_fresh(&fresh, env) {
            continue;
        }
        let Some(secret) = held.secret(view, env, recovery) else {
            continue;
        };
        match sealed(view, env, held.id(), &secret) {
            Ok(sealed) => changes.push(held.change(view, sealed)),
            // The next round tries again.
            Err(_) => break,
        }
    }
    changes
        .into_iter()
        .map(|change| proposal(env, Origin::Service { node }, change))
        .collect()
}

fn proposal(env: &mut Env<'_>, origin: Origin, change: Change) -> Proposal {
    Proposal {
        id: ProposalId::from_random(env.entropy.array()),
        origin,
        expect: None,
        command: change.into_command(),
    }
}

/// Names the key that opens secrets when this home is lost. What is sealed for an earlier one is
/// sealed anew ([`access_key_renewals`]).
pub fn set_recovery_key(
    view: &State,
    env: &mut Env<'_>,
    node: NodeId,
    key: RecoveryPublic,
) -> Proposal {
    let mut change = Change::new();
    change.put(view, IdentityRecord::RecoveryKey(key));
    proposal(env, Origin::Operator { node }, change)
}

/// What the home would seal today: what differs from it is sealed anew.
struct Fresh<'a> {
    view: &'a State,
    domain_version: Option<u32>,
    recovery: Option<RecipientId>,
    /// The last days that keys may have. Later ones were derived by wrong clocks, for days that
    /// have not come.
    last_days: RangeInclusive<u32>,
}

impl<'a> Fresh<'a> {
    fn now(view: &'a State, env: &Env<'_>) -> Self {
        let domain = env.keyring.current_domain_key();
        let today = access_key_day(view);
        // Clocks that are corrected at midnight go back by a day.
        let latest = today.saturating_add(DAYS_AHEAD + 1);
        Self {
            view,
            domain_version: domain.map(|domain| domain.version()),
            recovery: view.identity().recovery_key().map(RecoveryPublic::id),
            last_days: today.saturating_add(RENEWED_AT_DAYS)..=latest,
        }
    }

    fn is(&self, sealed: &AccessKeySecret) -> bool {
        let reaches = |(region, voter): (&Region, &Voter)| {
            let keys = sealed.regions.get(region);
            keys.is_some_and(|keys| {
                keys.receiver == voter.verifying_key && self.last_days.contains(&keys.last_day)
            })
        };
        Some(&sealed.keeper) == self.view.region()
            && Some(sealed.kept.domain_version) == self.domain_version
            && sealed.recovery.as_ref().map(|recovery| recovery.key) == self.recovery
            && data_regions(self.view).all(reaches)
    }
}

/// An access key for which the home seals.
enum Held<'a> {
    /// The secret is in the configuration of this node.
    Configured(&'a ConfiguredSecret<'a>),
    /// This home or another has sealed it.
    Sealed(&'a AccessKeySecret),
    /// It is as it was before ADR 0033.
    Unmoved(&'a AccessKey),
}

impl Held<'_> {
    fn id(&self) -> &str {
        match self {
            Self::Configured(known) => known.id,
            Self::Sealed(sealed) => &sealed.id,
            Self::Unmoved(key) => &key.id,
        }
    }

    fn is_fresh(&self, fresh: &Fresh<'_>, env: &Env<'_>) -> bool {
        match self {
            // An operator may have given another secret to the same access key id.
            Self::Configured(known) => {
                let sealed = fresh.view.identity().access_key_secret(known.id);
                let is_same = |sealed: &AccessKeySecret| {
                    kept(env, sealed).is_some_and(|kept| kept.as_str() == known.secret)
                };
                sealed.is_some_and(|sealed| fresh.is(sealed) && is_same(sealed))
            }
            Self::Sealed(sealed) => fresh.is(sealed),
            Self::Unmoved(_) => false,
        }
    }

    fn secret(
        &self,
        view: &State,
        env: &Env<'_>,
        recovery: Option<&RecoveryKey>,
    ) -> Option<Zeroizing<String>> {
        match self {
            Self::Configured(known) => Some(Zeroizing::new(known.secret.to_owned())),
            Self::Sealed(sealed) if Some(&sealed.keeper) == view.region() => kept(env, sealed),
            Self::Sealed(sealed) => recovery?.open(&sealed.id, &sealed.recovery.as_ref()?.sealed),
            Self::Unmoved(key) => unmoved(view, env, key),
        }
    }

    fn change(&self, view: &State, sealed: AccessKeySecret) -> Change {
        let mut change = Change::new();
        if let Self::Unmoved(key) = self {
            // What every Region can open goes with the same entry.
            let moved = AccessKey {
                sealed_secret: Vec::new(),
                ..(*key).clone()
            };
            change.put(view, IdentityRecord::AccessKey(moved));
        }
        change.put(view, IdentityRecord::AccessKeySecret(Box::new(sealed)));
        change
    }
}

/// The secret, in the Region that keeps it.
fn kept(env: &Env<'_>, sealed: &AccessKeySecret) -> Option<Zeroizing<String>> {
    let domain = env.keyring.domain_key(sealed.kept.domain_version)?;
    domain.open_access_secret(&sealed.id, &sealed.kept)
}

/// Returns `true` if this Region keeps the secret of an access key, and that is a retired one.
pub fn keeps_retired_secret(view: &State, env: &Env<'_>, id: &str) -> bool {
    let secret = view
        .identity()
        .access_key_secret(id)
        .and_then(|sealed| kept(env, sealed));
    secret.is_some_and(|secret| {
        view.identity()
            .is_retired_secret(id, &SigningSecret::whole(secret))
    })
}

/// Returns `true` if the access key exists, and this Region cannot read its secret.
pub fn lacks_secret(view: &State, env: &Env<'_>, id: &str) -> bool {
    let sealed = view.identity().access_key_secret(id);
    sealed.is_some_and(|it| Some(&it.keeper) != view.region() || kept(env, it).is_none())
}

/// How many access keys another home has kept and this one cannot renew: they need the recovery
/// key.
pub fn unrecovered_access_keys(view: &State) -> usize {
    let is_of_another = |record: &&IdentityRecord| match record {
        IdentityRecord::AccessKeySecret(secret) => Some(&secret.keeper) != view.region(),
        _ => false,
    };
    let first = IdentityKey::AccessKeySecret(String::new());
    view.identity().from(&first).filter(is_of_another).count()
}

/// How many access keys the home has not moved yet from what every Region could read before ADR
/// 0033.
pub fn unmoved_access_keys(view: &State) -> usize {
    let is_old = |record: &&IdentityRecord| match record {
        IdentityRecord::AccessKey(key) => !key.sealed_secret.is_empty(),
        _ => false,
    };
    let first = IdentityKey::AccessKey(String::new());
    view.identity().from(&first).filter(is_old).count()
}
