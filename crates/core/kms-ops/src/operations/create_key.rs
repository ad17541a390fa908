//! CreateKey makes a key in this Region, with material unless its owner imports that
//! [KMS:CreateKey]. The entry is applied by `kms-state/src/apply/keys.rs`, which has the binding
//! check of the limit of keys. Copies of a multi-Region key are made by ReplicateKey.

use kms_state::{BackingKey, Command, CreateKey, KeyStoreChange, multi_region_key_id};
use kms_types::{KeyArn, KeyId, KeyIdKind, KeyOrigin, KeySpec, KeyUsage, MultiRegionKeyType};

use crate::{
    AuditFacts, Decision, Env, Error, KeyMetadata, Quota, Tag,
    authorization::{
        conditions::KeyFacts,
        creation::{self, Creation},
        key_policy::{self, LockoutCheck},
    },
    cryptography::material,
    decision::{
        DecisionContext,
        propose::{key_after, propose_without_key},
    },
    error::china_only,
    key_stores,
    keys::{fixed, metadata, tags},
};

pub use crate::keys::fixed::MATERIAL_TAG;

/// The request.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Request {
    /// The key policy; the default one when absent.
    pub policy: Option<String>,
    /// Description.
    pub description: Option<String>,
    /// Key usage.
    pub key_usage: Option<KeyUsage>,
    /// Deprecated synonym of `key_spec`.
    pub customer_master_key_spec: Option<KeySpec>,
    /// Key spec.
    pub key_spec: Option<KeySpec>,
    /// Origin.
    pub origin: Option<KeyOrigin>,
    /// A custom key store.
    pub custom_key_store_id: Option<String>,
    /// Skip the lockout check; absent and false differ for the `Null` condition.
    pub bypass_policy_lockout_safety_check: Option<bool>,
    /// Tags.
    pub tags: Vec<Tag>,
    /// Whether the key may have replicas.
    pub multi_region: bool,
    /// An external key.
    pub xks_key_id: Option<String>,
}

/// The answer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Response {
    /// The new key.
    pub key_metadata: KeyMetadata,
}

pub(crate) fn decide(
    context: &DecisionContext<'_>,
    request: &Request,
    env: &mut Env<'_>,
    facts: &mut AuditFacts,
) -> Result<Decision, Error> {
    // Before authorization, which shows policies what the key would be.
    let (spec, usage, origin) = check_supported(request)?;
    // Id and material are drawn here and travel in the entry, so that every node makes the same key
    // (A3).
    let fixed = fixed::of(context, &request.tags, (spec, request.multi_region))?;
    let random = env.entropy.array();
    let key = match (fixed.id, request.multi_region) {
        (Some(id), _) => id,
        (None, true) => multi_region_key_id(context.region, random),
        (None, false) => KeyId::from_random(KeyIdKind::SingleRegion, random),
    };
    let account = context.account();
    let multi_region = request.multi_region.then_some(MultiRegionKeyType::Primary);
    let key_facts = KeyFacts {
        account,
        spec,
        usage,
        origin,
        multi_region,
    };
    creation::authorize(
        context,
        &Creation {
            facts: &key_facts,
            region: context.region,
            tags: &fixed.tags,
            bypass_lockout_check: request.bypass_policy_lockout_safety_check,
        },
    )?;
    let tags = tags::checked(context, &fixed.tags)?;
    let document = request
        .policy
        .clone()
        .unwrap_or_else(|| key_policy::default_policy(account));
    let lockout = LockoutCheck::from(request.bypass_policy_lockout_safety_check);
    let policy = key_policy::check(
        context,
        &document,
        &key_facts,
        &context.arn(account, key),
        lockout,
    )?;
    // Before the material, which for an RSA key may take seconds to draw.
    check_quota(context)?;
    let backing = back(context, request, &context.arn(account, key), env, facts)?;
    // A key of origin EXTERNAL waits in PendingImport for what its owner brings.
    let material = match (origin, fixed.material) {
        (KeyOrigin::External | KeyOrigin::AwsCloudHsm, _) => None,
        (_, Some(given)) => Some(material::wrap(env, &key, &given)?),
        (_, None) => Some(material::draw(env, &key, spec)?),
    };
    // Only now: a refused call has made no key that its record could name.
    facts.resources.push(context.arn(account, key));
    let description = request.description.clone().unwrap_or_default();
    let create = CreateKey {
        account,
        key,
        spec,
        usage,
        origin,
        policy,
        description,
        tags,
        material,
        managed_as: None,
        most_keys: context.settings.quotas.keys_per_account,
    };
    let region = context.region.clone();
    let command = match backing {
        Some(backing) => Command::KeyStore(Box::new(KeyStoreChange::CreateKey { create, backing })),
        None => Command::CreateKey(Box::new(create)),
    };
    Ok(propose_without_key(context, env, command, move |view| {
        let key = key_after(view, account, &key)?;
        Ok(Response {
            key_metadata: metadata::of(view, &key, &region),
        }
        .into())
    }))
}

/// The entry is checked again when it is applied: this spares the log an entry that would be
/// refused.
fn check_quota(context: &DecisionContext<'_>) -> Result<(), Error> {
    let used = context.view.key_count(context.account());
    let limit = context.settings.quotas.keys_per_account;
    match used < limit {
        true => Ok(()),
        false => Err(Error::LimitExceeded(Quota::Keys {
            used: used as u64,
            limit: limit as u64,
        })),
    }
}

/// Spec, usage and origin, refused where AWS refuses them.
fn check_supported(request: &Request) -> Result<(KeySpec, KeyUsage, KeyOrigin), Error> {
    let spec = match (request.key_spec, request.customer_master_key_spec) {
        (Some(_), Some(_)) => {
            let text = "You cannot specify KeySpec and CustomerMasterKeySpec in the same request.";
            return Err(Error::Validation(text.into()));
        }
        (spec, synonym) => spec.or(synonym).unwrap_or(KeySpec::SymmetricDefault),
    };
    // In AWS's order: a usage that does not fit counts before what is not offered here.
    let usage = check_usage(spec, request.key_usage)?;
    check_custom_key_store(request, spec)?;
    if spec.is_china_only() {
        return Err(china_only("KeySpec", spec.as_str()));
    }
    Ok((spec, usage, request.origin.unwrap_or(KeyOrigin::AwsKms)))
}

/// What no custom key store has, whichever is named (section 5.1).
fn check_custom_key_store(request: &Request, spec: KeySpec) -> Result<(), Error> {
    let is_in_store = request.origin.is_some_and(KeyOrigin::is_custom_key_store);
    let is_external = request.origin == Some(KeyOrigin::ExternalKeyStore);
    let names_external = request.xks_key_id.is_some();
    let text = if (is_in_store || names_external) && request.custom_key_store_id.is_none() {
        "A key in a custom key store requires a CustomKeyStoreId."
    } else if is_external != names_external {
        "XksKeyId is required if Origin is EXTERNAL_KEY_STORE, and is not allowed otherwise."
    } else if is_in_store && (request.multi_region || spec != KeySpec::SymmetricDefault) {
        let text = "Custom key stores support only single-Region symmetric encryption keys.";
        return Err(Error::Unsupported(text.into()));
    } else {
        return Ok(());
    };
    Err(Error::Validation(text.into()))
}

/// The key in a custom key store that the new one stands for. After every other check: what a token
/// has made for a call that is refused stays there.
fn back(
    context: &DecisionContext<'_>,
    request: &Request,
    arn: &KeyArn,
    env: &Env<'_>,
    facts: &mut AuditFacts,
) -> Result<Option<BackingKey>, Error> {
    let Some(id) = &request.custom_key_store_id else {
        return Ok(None);
    };
    let store = key_stores::find(context, id, facts)?;
    let origin = store.backend.origin();
    if request.origin != Some(origin) {
        return Err(Error::Validation(format!(
            "Keys in this custom key store require the Origin {origin}."
        )));
    }
    key_stores::keys::create(context, env, store, arn, request.xks_key_id.as_deref()).map(Some)
}

/// The matrix of section 4.1.
fn check_usage(spec: KeySpec, requested: Option<KeyUsage>) -> Result<KeyUsage, Error> {
    let usage = match (requested, spec) {
        (Some(usage), _) => usage,
        (None, KeySpec::SymmetricDefault) => KeyUsage::EncryptDecrypt,
        (None, _) => {
            let text = "You must specify a KeyUsage value for all KMS keys except for symmetric \
                        encryption keys.";
            return Err(Error::Validation(text.into()));
        }
    };
    match spec.usages().contains(&usage) {
        true => Ok(usage),
        false => Err(Error::Validation(format!(
            "KeyUsage {usage} is not compatible with KeySpec {spec}"
        ))),
    }
}
