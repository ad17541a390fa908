//! DeleteImportedKeyMaterial deletes imported material in this Region
//! [KMS:DeleteImportedKeyMaterial]. If it was ever current, the key is PendingImport until the same
//! bytes are imported again: `kms-state/src/apply/import.rs`. Material that still waits for its
//! rotation leaves every Region when the primary deletes it.

use kms_state::{Command, MaterialInfo, MaterialStatus};
use kms_types::{KeyArn, MaterialId};

use crate::{
    AuditFacts, Decision, Env, Error,
    authorization::{authorize::authorize, permission, usable::Usable},
    decision::{
        DecisionContext,
        propose::{RecordChange, propose, propose_record},
    },
    keys::{
        imported::{self, check_external},
        shared_properties,
    },
    resolution::{Forms, resolve},
};

/// The request.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Request {
    /// Key id or key ARN.
    pub key_id: String,
    /// The material; the current one when absent.
    pub key_material_id: Option<MaterialId>,
}

/// The answer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Response {
    /// The key.
    pub key_id: KeyArn,
    /// The material; symmetric encryption keys only.
    pub key_material_id: Option<MaterialId>,
}

pub(crate) fn decide(
    context: &DecisionContext<'_>,
    request: &Request,
    env: &mut Env<'_>,
    facts: &mut AuditFacts,
) -> Result<Decision, Error> {
    let key = resolve(context, &request.key_id, Forms::KeyOnly, facts)?;
    let key = authorize::<permission::DeleteImportedKeyMaterial>(context, key, |_| {})?;
    // Message 9 of section 3: the origin counts before the state.
    check_external(&key)?;
    run(context, key.check_state()?, request, env, facts)
}

/// With nothing to delete the call succeeds without effect (section 7.3).
fn run(
    context: &DecisionContext<'_>,
    key: Usable<'_, permission::DeleteImportedKeyMaterial>,
    request: &Request,
    env: &mut Env<'_>,
    facts: &mut AuditFacts,
) -> Result<Decision, Error> {
    let Some(id) = request.key_material_id.or(key.key().current) else {
        let response = Response {
            key_id: key.arn().clone(),
            key_material_id: None,
        };
        return Ok(Decision::Answer(response.into()));
    };
    let not_found = Error::MaterialNotFound {
        arn: key.arn().clone(),
        material: id,
    };
    let material = key.key().known_material(&id).ok_or(not_found)?;
    let shown = imported::shown_id(key.key(), id);
    facts.key_material_id = shown;
    let response = Response {
        key_id: key.arn().clone(),
        key_material_id: shown,
    };
    match material.status {
        // A rotation to it is under way in every Region.
        MaterialStatus::Staged => Err(Error::MaterialRotating {
            arn: key.arn().clone(),
            material: id,
        }),
        status if status.is_pending_import() && is_shared_by(context, &key) => {
            take_back(context, &key, material, env, response)
        }
        // Deleted or expired already.
        _ if !key.key().held.contains_key(&id) => Ok(Decision::Answer(response.into())),
        _ => {
            // In this Region alone. The other members keep their bytes, and their keys work.
            let command = Command::DeleteImportedMaterial {
                key: key.key().id,
                material: id,
            };
            Ok(propose(context, env, &key, command, response))
        }
    }
}

fn is_shared_by<P>(context: &DecisionContext<'_>, key: &Usable<'_, P>) -> bool {
    key.key()
        .multi_region
        .as_ref()
        .is_some_and(|multi| multi.primary == *context.region)
}

/// The primary's pending material leaves the record, and with it every member (section 5.5).
fn take_back<P>(
    context: &DecisionContext<'_>,
    key: &Usable<'_, P>,
    material: &MaterialInfo,
    env: &mut Env<'_>,
    response: Response,
) -> Result<Decision, Error> {
    let base = shared_properties::record(context, key)?;
    let id = material.id;
    let change = RecordChange {
        record: base
            .forget(&id)
            .map_err(|e| shared_properties::refused(e, key.arn()))?,
        base: base.version.clone(),
        material: None,
        contained_in: Box::new(move |later| later.required_materials().all(|m| m.id != id)),
    };
    let response = response.into();
    Ok(propose_record(context, env, key, change, move |_| {
        Ok(response)
    }))
}
