//! ReplicateKey gives a multi-Region key a replica in another Region (rule 5) [KMS:ReplicateKey].
//! The call returns when a majority of Regions has agreed on that. How the replica gets its
//! material and leaves Creating is in `kms-region/src/replicate.rs`.

use kms_state::{ControlRecord, ReplicaSeed, State};
use kms_types::{KeyArn, KeyState, MultiRegionKeyType, Region, Timestamp};

use crate::{
    Algorithms, AuditFacts, Decision, Env, Error, KeyMetadata, Tag,
    authorization::{
        authorize::{Authorized, authorize},
        conditions::{self, KeyFacts},
        creation::{self, Creation},
        key_policy::{self, LockoutCheck},
        permission,
        usable::Usable,
    },
    decision::{
        DecisionContext,
        propose::{RecordChange, propose_record},
    },
    keys::{metadata, shared_properties, tags},
    resolution::{Forms, resolve},
};

/// The request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Request {
    /// Key id or key ARN of the primary.
    pub key_id: String,
    /// Where the replica goes.
    pub replica_region: Region,
    /// The replica's policy; the default one when absent.
    pub policy: Option<String>,
    /// Skip the lockout check; absent and false differ for the `Null` condition.
    pub bypass_policy_lockout_safety_check: Option<bool>,
    /// The replica's description.
    pub description: Option<String>,
    /// The replica's tags.
    pub tags: Vec<Tag>,
}

/// The answer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Response {
    /// The replica, in state Creating.
    pub replica_key_metadata: KeyMetadata,
    /// The replica's policy.
    pub replica_policy: String,
    /// The replica's tags.
    pub replica_tags: Vec<Tag>,
}

/// Needs kms:ReplicateKey on the primary, and the permissions of making a key in the replica's
/// Region.
pub(crate) fn decide(
    context: &DecisionContext<'_>,
    request: &Request,
    env: &mut Env<'_>,
    facts: &mut AuditFacts,
) -> Result<Decision, Error> {
    let key = resolve(context, &request.key_id, Forms::KeyOnly, facts)?;
    let key = authorize::<permission::ReplicateKey>(context, key, |conditions| {
        conditions.add("kms:ReplicaRegion", request.replica_region.as_str());
        conditions::add_tags(conditions, &request.tags);
        conditions::add_bypass(conditions, request.bypass_policy_lockout_safety_check);
    })?;
    // Both permissions are asked for before the state of the key shows (section 1.8).
    authorize_replica(context, &key, request)?;
    shared_properties::check_role(context, key.facts(), key.arn())?;
    run(context, key.check_state()?, request, env)
}

fn authorize_replica<P>(
    context: &DecisionContext<'_>,
    key: &Authorized<'_, P>,
    request: &Request,
) -> Result<(), Error> {
    let creation = Creation {
        facts: &replica_facts(key.facts()),
        region: &request.replica_region,
        tags: &request.tags,
        bypass_lockout_check: request.bypass_policy_lockout_safety_check,
    };
    creation::authorize(context, &creation)
}

/// What conditions will see of the replica.
fn replica_facts(of_primary: KeyFacts) -> KeyFacts {
    KeyFacts {
        multi_region: Some(MultiRegionKeyType::Replica),
        ..of_primary
    }
}

fn run(
    context: &DecisionContext<'_>,
    key: Usable<'_, permission::ReplicateKey>,
    request: &Request,
    env: &mut Env<'_>,
) -> Result<Decision, Error> {
    let base = shared_properties::record(context, &key)?;
    let region = &request.replica_region;
    check_region(context, region)?;
    let seed = seed(context, &key, request)?;
    let record = base
        .replicate(region.clone(), seed.clone())
        .map_err(|e| shared_properties::refused(e, key.arn()))?;
    let replica = replica_metadata(&record, region, &seed, context.now());
    let joined = region.clone();
    let change = RecordChange {
        record,
        base: base.version.clone(),
        material: None,
        contained_in: Box::new(move |later| later.is_member(&joined)),
    };
    let tags = request.tags.clone();
    Ok(propose_record(context, env, &key, change, move |view| {
        let replica_key_metadata = with_members_of(replica, view);
        Ok(Response {
            replica_key_metadata,
            replica_policy: seed.policy.document().into(),
            replica_tags: tags,
        }
        .into())
    }))
}

/// A Region of this deployment that holds material, and not this one.
fn check_region(context: &DecisionContext<'_>, region: &Region) -> Result<(), Error> {
    let directory = context
        .view
        .directory()
        .ok_or(Error::Internal("the Region is not bootstrapped yet"))?;
    if region != context.region && directory.is_data(region) {
        return Ok(());
    }
    let others = directory
        .voters
        .keys()
        .filter(|r| *r != context.region && directory.is_data(r));
    let names: Vec<&str> = others.map(Region::as_str).collect();
    Err(Error::Validation(format!(
        "ReplicaRegion {region} cannot hold a replica of this key. Regions that can: [{}]",
        names.join(", ")
    )))
}

/// What the replica begins with: its own policy, description and tags, never a copy of the
/// primary's (section 6.2).
fn seed<P>(
    context: &DecisionContext<'_>,
    key: &Usable<'_, P>,
    request: &Request,
) -> Result<ReplicaSeed, Error> {
    let tags = tags::checked(context, &request.tags)?;
    let account = key.key().account;
    let document = request
        .policy
        .clone()
        .unwrap_or_else(|| key_policy::default_policy(account));
    let key_facts = replica_facts(KeyFacts::of(key.key(), context.region));
    let arn = KeyArn {
        region: request.replica_region.clone(),
        ..key.arn().clone()
    };
    // The replica's Region takes the policy as it comes: what is wrong with it has to be found
    // here.
    let lockout = LockoutCheck::from(request.bypass_policy_lockout_safety_check);
    let policy = key_policy::check(context, &document, &key_facts, &arn, lockout)?;
    let description = request.description.clone().unwrap_or_default();
    Ok(ReplicaSeed {
        policy,
        description,
        tags,
        requested: context.requested(),
    })
}

/// The replica as its Region will show it first; that Region may not know of it yet.
fn replica_metadata(
    record: &ControlRecord,
    region: &Region,
    seed: &ReplicaSeed,
    now: Timestamp,
) -> KeyMetadata {
    let account = record.account;
    let id = record.key;
    KeyMetadata {
        aws_account_id: account,
        key_id: id,
        arn: KeyArn {
            region: region.clone(),
            account,
            key: id,
        },
        // Nearly right: the replica's Region will date it by its own time.
        creation_date: now,
        enabled: false,
        description: seed.description.clone(),
        key_usage: record.usage,
        key_state: KeyState::Creating,
        deletion_date: None,
        origin: record.origin,
        key_store: None,
        key_manager: kms_types::CustomerKeyManager::Customer,
        key_spec: record.spec,
        algorithms: Algorithms {
            spec: record.spec,
            usage: record.usage,
        },
        multi_region: true,
        multi_region_configuration: Some(metadata::configuration(
            account,
            id,
            &record.primary,
            &record.members,
            region,
        )),
        pending_deletion_window_in_days: None,
        current_key_material_id: None,
        expiration_model: None,
        valid_to: None,
    }
}

/// The set of keys may have changed again while the Regions agreed.
fn with_members_of(replica: KeyMetadata, view: &State) -> KeyMetadata {
    let committed = view.committed(&replica.key_id);
    let configuration = committed.map(|record| {
        let region = &replica.arn.region;
        metadata::configuration(
            record.account,
            record.key,
            &record.primary,
            &record.members,
            region,
        )
    });
    KeyMetadata {
        multi_region_configuration: configuration,
        ..replica
    }
}
