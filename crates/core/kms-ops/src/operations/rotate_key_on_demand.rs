//! RotateKeyOnDemand gives a key new material now, or the imported one that waits
//! [KMS:RotateKeyOnDemand]. A single-Region key seals with it once the entry is applied:
//! `kms-state/src/apply/rotation.rs`. A multi-Region key does once every member holds it (rule 4):
//! `kms-region/src/rotate.rs`.

use kms_state::{Command, MaterialInfo, MaterialStatus};
use kms_types::{KeyArn, KeyOrigin, RotationType, limits};

use crate::{
    AuditFacts, Decision, Env, Error, Quota,
    authorization::{
        permission,
        usable::{Usable, usable},
    },
    cryptography::material,
    decision::{
        DecisionContext,
        propose::{RecordChange, propose, propose_record},
    },
    keys::{rotation_schedule, shared_properties},
};

/// The request.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Request {
    /// Key id or key ARN.
    pub key_id: String,
}

/// The answer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Response {
    /// The key.
    pub key_id: KeyArn,
}

pub(crate) fn decide(
    context: &DecisionContext<'_>,
    request: &Request,
    env: &mut Env<'_>,
    facts: &mut AuditFacts,
) -> Result<Decision, Error> {
    let key = usable::<permission::RotateKeyOnDemand>(context, &request.key_id, facts, |_| {})?;
    run(context, key, env)
}

fn run(
    context: &DecisionContext<'_>,
    key: Usable<'_, permission::RotateKeyOnDemand>,
    env: &mut Env<'_>,
) -> Result<Decision, Error> {
    check_can_rotate(&key)?;
    let response = Response {
        key_id: key.arn().clone(),
    };
    // Each way checks quota and conflicts itself, after it has refused replicas.
    if key.key().is_external() {
        return rotate_imported(context, &key, env, response);
    }
    if key.key().multi_region.is_some() {
        return stage(context, &key, env, response);
    }
    check_quota(context, &key)?;
    check_no_conflict(context, &key)?;
    let material = material::draw(env, &key.key().id, key.key().spec)?;
    let command = Command::Rotate {
        key: key.key().id,
        material,
        trigger: RotationType::OnDemand,
        most_on_demand: context.settings.quotas.on_demand_rotations,
    };
    Ok(propose(context, env, &key, command, response))
}

fn check_can_rotate<P>(key: &Usable<'_, P>) -> Result<(), Error> {
    rotation_schedule::check_spec(key)?;
    match key.key().origin {
        KeyOrigin::AwsKms | KeyOrigin::External => Ok(()),
        origin => Err(Error::UnsupportedOrigin {
            arn: key.arn().clone(),
            origin,
        }),
    }
}

fn check_quota<P>(context: &DecisionContext<'_>, key: &Usable<'_, P>) -> Result<(), Error> {
    match key.key().rotation.on_demand_count < context.settings.quotas.on_demand_rotations {
        true => Ok(()),
        false => Err(Error::LimitExceeded(Quota::OnDemandRotations {
            arn: key.arn().clone(),
        })),
    }
}

fn check_no_conflict<P>(context: &DecisionContext<'_>, key: &Usable<'_, P>) -> Result<(), Error> {
    let rotation = &key.key().rotation;
    // An automatic rotation that near would follow at once (section 5.3).
    let soon = rotation
        .automatic
        .is_some_and(|a| a.next_at <= context.now().plus_millis(limits::ROTATION_CONFLICT_MS));
    let staged = key
        .key()
        .materials
        .iter()
        .any(|m| m.status == MaterialStatus::Staged);
    match soon || staged {
        true => Err(Error::Conflict {
            arn: key.arn().clone(),
        }),
        false => Ok(()),
    }
}

/// The imported material that waits becomes current: at once in a single-Region key, and once every
/// active member has acknowledged it anew in a multi-Region one (rule 4).
fn rotate_imported<P>(
    context: &DecisionContext<'_>,
    key: &Usable<'_, P>,
    env: &mut Env<'_>,
    response: Response,
) -> Result<Decision, Error> {
    rotation_schedule::check_changeable(context, key)?;
    check_quota(context, key)?;
    check_no_conflict(context, key)?;
    // One that another member still lacks is not ready (section 5.5).
    let ready = key
        .key()
        .pending_import()
        .filter(|m| m.status == MaterialStatus::PendingRotation);
    let material = ready
        .ok_or_else(|| Error::NoPendingMaterial {
            arn: key.arn().clone(),
        })?
        .id;
    let most_on_demand = context.settings.quotas.on_demand_rotations;
    if key.key().multi_region.is_none() {
        let command = Command::RotateImported {
            key: key.key().id,
            material,
            most_on_demand,
        };
        return Ok(propose(context, env, key, command, response));
    }
    let base = shared_properties::record(context, key)?;
    // In the record of a later primary the rotation may be under way, or over.
    let is_under_way = move |m: &MaterialInfo| {
        m.id == material && (m.status == MaterialStatus::Staged || m.rotated_at.is_some())
    };
    let change = RecordChange {
        record: base
            .rotate_imported(&material, context.now(), most_on_demand)
            .map_err(|e| shared_properties::refused(e, key.arn()))?,
        base: base.version.clone(),
        material: None,
        contained_in: Box::new(move |later| later.materials.iter().any(is_under_way)),
    };
    let response = response.into();
    Ok(propose_record(context, env, key, change, move |_| {
        Ok(response)
    }))
}

/// Rule 4: the material is announced first. It seals nothing before every active member holds it.
fn stage<P>(
    context: &DecisionContext<'_>,
    key: &Usable<'_, P>,
    env: &mut Env<'_>,
    response: Response,
) -> Result<Decision, Error> {
    let base = shared_properties::record(context, key)?;
    check_quota(context, key)?;
    check_no_conflict(context, key)?;
    let material = material::draw(env, &key.key().id, key.key().spec)?;
    let announced = shared_properties::announce(&material, context.now(), RotationType::OnDemand);
    let record = base
        .stage(announced, context.now())
        .map_err(|e| shared_properties::refused(e, key.arn()))?;
    let id = material.id;
    let change = RecordChange {
        record,
        base: base.version.clone(),
        // The entry keeps the wrapped bytes in this Region. The record, which travels, has none.
        material: Some(material),
        contained_in: Box::new(move |later| later.materials.iter().any(|m| m.id == id)),
    };
    let response = response.into();
    Ok(propose_record(context, env, key, change, move |_| {
        Ok(response)
    }))
}
