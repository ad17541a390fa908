//! Derives the exposed secrets from the reported thefts, their acknowledgements and a Region's
//! present state (rule 17). A secret is listed unless the state shows that it was replaced.

use kms_state::{
    Key, Lifecycle, Lockout, MaterialInfo, MaterialStatus, RegionRole, RobbedRegion, State,
    StolenItem, TheftId, TheftReport,
};
use kms_types::{AccountId, KeyId, KeyOrigin, KeySpec, Region, Timestamp};
use std::collections::{BTreeMap, BTreeSet};

use crate::risk::secrets::{SecretEntry, SecretKind, StolenFile, is_named};

/// Bounds the size of a response. Further keys appear as these are rotated or acknowledged.
const MAX_LISTED_KEYS: usize = 1_000;

/// An exposed secret.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Exposure {
    /// `KIND` or `KIND:ID`.
    pub name: String,
    /// The Region in which it works, or from which it was taken.
    pub region: Region,
}

/// What only a node's configuration tells.
#[derive(Debug, Default)]
pub struct NodeSecrets {
    /// The ids of the root and service credentials that the node accepts.
    pub credentials: BTreeSet<String>,
    /// Those among them for which a retired secret works again.
    pub revived: BTreeSet<String>,
    /// Whether it has a certificate issuer.
    pub has_issuer: bool,
    /// The signers of acknowledgements that are no longer trusted, by their certificates.
    pub distrusted: BTreeMap<Vec<u8>, Distrust>,
}

/// When the trust in an operator's certificate ended.
#[derive(Debug, Default)]
pub struct Distrust {
    /// The operator's revocation.
    pub revoked_at: Option<Timestamp>,
    /// The retirement of its authority.
    pub retired_at: Option<Timestamp>,
}

impl Distrust {
    /// A signer chooses the date of its order, so the date of the report decides instead. The
    /// thief of a kit can sign until the next retirement after the theft.
    fn voids_acknowledgement(&self, state: &State, report: &TheftReport) -> bool {
        let retirements = state.trust_root().into_iter().flat_map(|it| &it.retired);
        let later = retirements
            .map(|(_, at)| *at)
            .filter(|at| Some(*at) > report.last_retirement);
        let is_stolen = report.item == StolenItem::Kit
            && self.retired_at.is_some()
            && self.retired_at == later.min();
        is_stolen
            || [self.revoked_at, self.retired_at]
                .into_iter()
                .flatten()
                .any(|at| at <= report.at)
    }
}

/// Returns the secrets that are exposed, and neither replaced nor acknowledged.
pub fn exposures(state: &State, node: &NodeSecrets) -> BTreeSet<Exposure> {
    let Some(region) = state.region() else {
        return BTreeSet::new();
    };
    let thefts = state.thefts().map(|(id, report)| KnownTheft {
        state,
        node,
        region,
        id,
        report,
        acknowledged: state
            .acknowledgements(id)
            .filter(|(_, signed)| {
                let distrust = node.distrusted.get(&signed.certificate);
                !distrust.is_some_and(|it| it.voids_acknowledgement(state, report))
            })
            .flat_map(|(acknowledgement, _)| &acknowledgement.names)
            .collect(),
    });
    thefts.flat_map(|theft| theft.exposures()).collect()
}

/// For each robbed Region, the date up to which it takes material for stolen.
pub type ExposedUntil = BTreeMap<Region, Timestamp>;

/// Returns this Region's entry of [`ExposedUntil`], once it has replaced a stolen domain key.
pub fn exposed_until(state: &State) -> Option<Timestamp> {
    let stolen = state.thefts().filter_map(|(id, _)| state.stolen_keys(id));
    let ends = stolen.filter_map(|keys| domain_key_end(state, keys.domain_version?));
    ends.max()
}

/// Returns the keys whose exposure ends if this Region rotates them now: it generates their
/// material, and no thief can read new material any more.
pub fn keys_to_rotate<'a>(
    state: &'a State,
    after: Option<KeyId>,
    until: &'a ExposedUntil,
) -> impl Iterator<Item = &'a Key> {
    let thefts = Vec::from_iter(state.thefts());
    state
        .keys_after(after)
        .map(|key| &**key)
        .filter(move |key| {
            let is_own =
                |region: &&Region| key.multi_region.iter().all(|it| it.primary == **region);
            let Some(region) = state.region().filter(is_own) else {
                return false;
            };
            let replicas = key.multi_region.iter().flat_map(|it| it.members.keys());
            let mut dates = replicas.chain([region]).filter_map(|it| until.get(it));
            let is_listed = dates.any(|since| has_old_material(key, *since));
            let is_exposed = |(id, report): &(TheftId, &TheftReport)| {
                let theft = KnownTheft {
                    state,
                    node: &NodeSecrets::default(),
                    region,
                    id: *id,
                    report,
                    acknowledged: Vec::new(),
                };
                lockout_time(state, *id, report).is_some()
                    && (is_listed || theft.has_shared_material(key, &theft.robbed()))
            };
            (key.spec, key.origin) == (KeySpec::SymmetricDefault, KeyOrigin::AwsKms)
                && key.lifecycle == Lifecycle::Enabled
                && thefts.iter().any(is_exposed)
        })
}

/// Returns the time after which the thief cannot read this Region's new material, once it is known.
pub fn lockout_time(state: &State, id: TheftId, report: &TheftReport) -> Option<Timestamp> {
    let mut time = report.at;
    if let Some(version) = state.stolen_keys(id).and_then(|it| it.domain_version) {
        time = time.max(domain_key_end(state, version)?);
    }
    for (region, _) in report.regions.iter().filter(|(_, it)| has_data(it)) {
        time = time.max(state.lockout(id, region)?.at);
    }
    Some(time)
}

/// Returns `true` if a key has material from before `since` that encrypts, or could do so.
pub fn has_old_material(key: &Key, since: Timestamp) -> bool {
    usable_materials(key).any(|material| material.created_at <= since)
}

/// Returns `true` if whoever has this version of the domain key knows material that is in use, or
/// will know the next.
pub fn exposes_material(state: &State, domain_version: u32) -> bool {
    domain_key_end(state, domain_version)
        .is_none_or(|since| state.keys().any(|key| has_old_material(key, since)))
}

fn domain_key_end(state: &State, version: u32) -> Option<Timestamp> {
    state
        .domain_key_replaced_at(version)
        .or(state.domain_key_since())
        .filter(|_| state.domain_versions().last() > Some(&version))
}

/// The state of the key does not matter: it can be enabled, its deletion can be cancelled, and its
/// material can be imported again.
fn usable_materials(key: &Key) -> impl Iterator<Item = &MaterialInfo> {
    key.materials.iter().filter(|material| {
        use MaterialStatus::{Aborted, Active, PendingMultiRegionImport, PendingRotation, Staged};
        key.account != AccountId::SYSTEM
            && match material.status {
                Active => key.current == Some(material.id),
                Staged | PendingMultiRegionImport | PendingRotation => true,
                Aborted => false,
            }
    })
}

/// One theft, as one node sees it.
struct KnownTheft<'a> {
    state: &'a State,
    node: &'a NodeSecrets,
    region: &'a Region,
    id: TheftId,
    report: &'a TheftReport,
    acknowledged: Vec<&'a String>,
}

impl KnownTheft<'_> {
    fn exposures(&self) -> Vec<Exposure> {
        let file = StolenFile::from(self.report.item);
        let open = file.exposes().filter(|entry| self.is_open(entry.name));
        open.flat_map(|entry| self.of_kind(entry)).collect()
    }

    fn is_open(&self, name: &str) -> bool {
        let mut patterns = self.acknowledged.iter();
        !patterns.any(|pattern| is_named(pattern, name))
    }

    /// Every Region lists the secrets of the robbed ones, which may never respond again.
    fn of_kind(&self, entry: &SecretEntry) -> Vec<Exposure> {
        let Self { state, report, .. } = *self;
        let exposure = |region: &Region| Exposure {
            name: entry.name.to_owned(),
            region: region.clone(),
        };
        let here = |is_exposed: bool| Vec::from_iter(is_exposed.then(|| exposure(self.region)));
        let in_robbed = |is_exposed: &dyn Fn(&Region, &RobbedRegion) -> bool| {
            let robbed = report.regions.iter();
            let robbed = robbed.filter(|(region, robbed)| is_exposed(region, robbed));
            Vec::from_iter(robbed.map(|(region, _)| exposure(region)))
        };
        let retired = state.trust_root().into_iter().flat_map(|it| &it.retired);
        let has_same_authority = retired.map(|(_, at)| *at).max() <= report.last_retirement;
        // A witness neither has nor verifies the credentials that all data Regions share.
        let shares_credentials =
            report.regions.values().any(has_data) && state.domain_keys().next().is_some();
        match entry.kind {
            SecretKind::Authority => here(has_same_authority),
            SecretKind::Issuer => in_robbed(&|region, robbed| {
                // Only the robbed Region knows whether it has one.
                let incarnation = robbed.voter.incarnation;
                let is_present = state
                    .directory()
                    .is_some_and(|it| it.is_present(region, incarnation));
                has_same_authority && (self.node.has_issuer || robbed.keys.is_none() || !is_present)
            }),
            SecretKind::SigningKey | SecretKind::RootKey | SecretKind::DomainKey => {
                let others = in_robbed(&|region, robbed| {
                    region != self.region
                        && state.lockout(self.id, region).is_none()
                        && (entry.kind == SecretKind::SigningKey || has_data(robbed))
                });
                [here(self.has_stolen_key(entry.kind)), others].concat()
            }
            SecretKind::Credential | SecretKind::AccessKey | SecretKind::Sessions
                if !shares_credentials =>
            {
                Vec::new()
            }
            SecretKind::Credential => self.with_ids(entry, self.credentials()).collect(),
            SecretKind::AccessKey => self.with_ids(entry, self.access_keys()).collect(),
            // Also in a Region that was added since, perhaps while a stolen credential worked.
            SecretKind::Sessions => here(!state.has_ended_sessions(self.id)),
            SecretKind::KeyMaterial => {
                let own = state.stolen_keys(self.id).and_then(|it| it.domain_version);
                if own.is_some_and(|version| exposes_material(state, version)) {
                    return here(true);
                }
                let robbed = self.robbed();
                let keys = state
                    .keys()
                    .filter(|key| self.has_shared_material(key, &robbed));
                let ids = keys.map(|key| key.id.to_string());
                self.with_ids(entry, ids).take(MAX_LISTED_KEYS).collect()
            }
            SecretKind::Operator | SecretKind::NodeKey | SecretKind::ApiCertificate => {
                in_robbed(&|_, _| true)
            }
            SecretKind::ThiefChanges | SecretKind::External | SecretKind::OldData => {
                in_robbed(&|_, robbed| has_data(robbed))
            }
        }
    }

    fn robbed(&self) -> Vec<(&Region, Option<&Lockout>)> {
        let robbed = self.report.regions.iter().filter(|(_, it)| has_data(it));
        Vec::from_iter(robbed.map(|(region, _)| (region, self.state.lockout(self.id, region))))
    }

    fn with_ids(
        &self,
        entry: &SecretEntry,
        ids: impl Iterator<Item = String>,
    ) -> impl Iterator<Item = Exposure> {
        let names = ids.map(|id| format!("{}:{id}", entry.name));
        let open = names.filter(|name| self.is_open(name));
        open.map(|name| Exposure {
            name,
            region: self.region.clone(),
        })
    }

    fn has_stolen_key(&self, kind: SecretKind) -> bool {
        let Some(stolen) = self.state.stolen_keys(self.id) else {
            return false;
        };
        let has_signing_key = self.state.own_verifying_key() == Some(stolen.signing_key);
        match (kind, stolen.domain_version) {
            (SecretKind::DomainKey, Some(version)) => {
                self.state.domain_versions().last() <= Some(&version)
            }
            _ if self.report.is_rekeying => false,
            // The Region may already have listed its next root key, so one retirement is enough.
            (SecretKind::RootKey, Some(_)) => {
                has_signing_key || stolen.root_keys.is_subset(&self.state.root_keys())
            }
            _ => kind == SecretKind::SigningKey && has_signing_key,
        }
    }

    fn credentials(&self) -> impl Iterator<Item = String> {
        let is_old = |id: &&String| {
            self.state.identity().secret_set_at(id) <= self.report.at
                || self.node.revived.contains(*id)
        };
        self.node.credentials.iter().filter(is_old).cloned()
    }

    fn access_keys(&self) -> impl Iterator<Item = String> {
        let identity = self.state.identity();
        let secrets = identity.access_key_secrets();
        let keys = secrets.filter_map(|secret| identity.access_key(&secret.id));
        let old = keys.filter(|key| key.created_at <= self.report.at);
        old.map(|key| key.id.clone())
    }

    /// Returns `true` if the key could encrypt with material that a robbed Region has had.
    fn has_shared_material(&self, key: &Key, robbed: &[(&Region, Option<&Lockout>)]) -> bool {
        let Some(shared) = &key.multi_region else {
            return false;
        };
        robbed.iter().any(|(region, lockout)| {
            // A replica may have learned of the lockout long after the primary made new material.
            let could_be_read = |material: &MaterialInfo| {
                material.created_at <= self.report.at
                    || lockout.is_none_or(|lockout| {
                        shared.primary == *self.region
                            && (material.created_at < lockout.at
                                || lockout.newest_materials.contains(&material.id))
                    })
            };
            usable_materials(key).any(could_be_read)
                && self.state.was_shared_with(self.id, &key.id, region)
        })
    }
}

fn has_data(robbed: &RobbedRegion) -> bool {
    robbed.voter.role == RegionRole::Data
}
