//! The identity key: the multi-Region key of the deployment itself, whose primary is the identity
//! home (ADR 0013). It is a key like any other between the Regions, belongs to no account, and no
//! call reaches it. It seals nothing any more: whoever has it would be everybody everywhere (ADR
//! 0033). It opens the secrets of access keys from before, until the home has moved them.

use kms_crypto::{DomainKey, Header, SigningKey};
use kms_state::{
    Command, CreateKey, Origin, Proposal, ReplicaSeed, Requested, State, iam::identity_key_id,
};
use kms_types::{
    AccountId, DeploymentId, EncryptionContext, Entropy, KeyOrigin, KeySpec, KeyUsage, NodeId,
    Principal, ProposalId, Region, RequestId,
};
use std::{collections::BTreeMap, sync::Arc};
use zeroize::Zeroizing;

use crate::{
    Env, Error, KeyRing, Settings,
    authorization::{key_policy, usable::Usable},
    cryptography::material,
};

/// What the secret of an access key was sealed with.
fn encryption_context(access_key_id: &str) -> EncryptionContext {
    let pairs = [
        ("meridian:purpose", "access-key-secret"),
        ("meridian:access-key-id", access_key_id),
    ];
    EncryptionContext::new(
        pairs
            .into_iter()
            .map(|(k, v)| (k.to_owned(), v.to_owned()))
            .collect(),
    )
}

/// The identity key of a new deployment, wrapped under its first Region's domain key.
pub fn create_identity_key(
    deployment: DeploymentId,
    domain: Arc<DomainKey>,
    entropy: &mut dyn Entropy,
) -> Result<CreateKey, Error> {
    let key = identity_key_id(deployment);
    let material = material::draw(
        &mut Env {
            entropy,
            keyring: &OneKey(domain),
            settings: &Settings::default(),
        },
        &key,
        KeySpec::SymmetricDefault,
    )?;
    Ok(CreateKey {
        account: AccountId::SYSTEM,
        key,
        spec: KeySpec::SymmetricDefault,
        usage: KeyUsage::EncryptDecrypt,
        origin: KeyOrigin::AwsKms,
        // Opens the key to nobody, because no caller is of this account.
        policy: key_policy::default_policy(AccountId::SYSTEM).into(),
        description: "identity records and sessions of the deployment".into(),
        tags: BTreeMap::new(),
        material: Some(material),
        managed_as: None,
        // The deployment's own key is counted nowhere, so any quota lets it pass.
        most_keys: 1,
    })
}

/// A ring of the one domain key that a new Region has.
struct OneKey(Arc<DomainKey>);

impl KeyRing for OneKey {
    fn domain_key(&self, version: u32) -> Option<Arc<DomainKey>> {
        (self.0.version() == version).then(|| self.0.clone())
    }

    fn current_domain_key(&self) -> Option<Arc<DomainKey>> {
        Some(self.0.clone())
    }

    fn signing_key(&self) -> Option<Arc<SigningKey>> {
        None
    }
}

/// Proposes to replicate the identity key to all data Regions that lack it. One that an operator
/// evicted stays out for as long as it has the history that it had then (ADR 0013).
pub fn identity_replication(view: &State, env: &mut Env<'_>, node: NodeId) -> Option<Proposal> {
    let record = view.identity_record()?;
    let directory = view.directory()?;
    let missing = directory.voters.keys().filter(|region| {
        directory.is_data(region)
            && !record.is_member(region)
            && view.evicted_from_identity().all(|it| it.0 != *region)
    });
    identity_admission(view, env, node, &missing.collect::<Vec<_>>())
}

/// Proposes to replicate the identity key to Regions, even evicted ones. Returns `None` without
/// any, outside the identity home, and while another record is outstanding.
pub fn identity_admission(
    view: &State,
    env: &mut Env<'_>,
    node: NodeId,
    missing: &[&Region],
) -> Option<Proposal> {
    let region = view.region()?;
    let (home, _) = view.identity_home()?;
    let register = view.register(&identity_key_id(view.deployment()?))?;
    // The home is the key's primary, and has one record outstanding at a time (rule 2).
    let base = register
        .committed
        .as_deref()
        .filter(|_| home == region && !register.has_outstanding() && !missing.is_empty())?;

    let seed = ReplicaSeed {
        policy: key_policy::default_policy(AccountId::SYSTEM).into(),
        description: String::new(),
        tags: BTreeMap::new(),
        // Nobody called. No audit record is made from this: the key is nobody's.
        requested: Requested {
            principal: Principal::Root {
                account: AccountId::SYSTEM,
            },
            request: RequestId::from_random(env.entropy.array()),
        },
    };
    let replicas = missing.iter().map(|&region| (region.clone(), seed.clone()));
    let record = base.replicate_all(replicas).ok()?;
    let command = Command::ProposeRecord {
        record: Box::new(record),
        base: base.version.clone(),
        material: None,
    };
    let id = ProposalId::from_random(env.entropy.array());
    Some(Proposal {
        id,
        origin: Origin::Service { node },
        expect: None,
        command,
    })
}

/// Opens the secret of an access key from before ADR 0033; none when it does not open here.
pub(crate) fn open_secret(
    view: &State,
    env: &Env<'_>,
    access_key_id: &str,
    blob: &[u8],
) -> Option<Zeroizing<Vec<u8>>> {
    let key = Usable::identity_key(view)?;
    let header = Header::parse(blob)
        .ok()
        .filter(|header| header.key_id == key.key().id)?;
    let context = encryption_context(access_key_id);
    material::open(env, &key, &header.material_id, &context, blob).ok()
}

/// Seals the secret of an access key as it was done before ADR 0033.
#[cfg(test)]
pub(crate) fn seal_secret(
    view: &State,
    env: &mut Env<'_>,
    access_key_id: &str,
    secret: &[u8],
) -> Vec<u8> {
    let key = Usable::identity_key(view).unwrap();
    let context = encryption_context(access_key_id);
    material::seal(env, &key, &context, secret).unwrap().1
}
