//! ImportKeyMaterial gives a key the material that its owner brings [KMS:ImportKeyMaterial].
//! ValidTo is only checked here: the Region's leader deletes what has expired in Region time,
//! `due.rs`. The other members of a multi-Region key are given the same bytes by calls of their
//! own; `kms-region/src/import.rs` follows which of them have it.

use kms_state::{
    Command, ImportDetails, ImportMaterial, Key, MaterialInfo, MaterialStatus, NewMaterial,
};
use kms_types::{ExpirationModel, ImportType, KeyArn, KeySpec, MaterialId, Timestamp, limits};

use crate::{
    AuditFacts, Decision, Env, Error, ImportFault,
    authorization::{authorize::authorize, permission, usable::Usable},
    cryptography::material,
    decision::{
        DecisionContext,
        propose::{RecordChange, propose, propose_import},
    },
    keys::{
        imported::{self, check_external},
        shared_properties,
    },
    resolution::{Forms, resolve},
};

/// The request.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Request {
    /// Key id or key ARN.
    pub key_id: String,
    /// From GetParametersForImport.
    pub import_token: Vec<u8>,
    /// The material under the wrapping key.
    pub encrypted_key_material: Vec<u8>,
    /// When the material expires.
    pub valid_to: Option<Timestamp>,
    /// Default `KEY_MATERIAL_EXPIRES`.
    pub expiration_model: Option<ExpirationModel>,
    /// Default: new for the first import, existing afterwards.
    pub import_type: Option<ImportType>,
    /// Free text, kept from an earlier import when absent.
    pub key_material_description: Option<String>,
    /// The material that is expected, with an existing one.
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
    let key = authorize::<permission::ImportKeyMaterial>(context, key, |conditions| {
        let model = request
            .expiration_model
            .unwrap_or(ExpirationModel::KeyMaterialExpires);
        conditions.add("kms:ExpirationModel", model.as_str());
        if let Some(valid_to) = request.valid_to {
            conditions.add("kms:ValidTo", valid_to);
        }
    })?;
    // Message 9 of section 3: the origin counts before the state.
    check_external(&key)?;
    run(context, key.check_state()?, request, env, facts)
}

fn run(
    context: &DecisionContext<'_>,
    key: Usable<'_, permission::ImportKeyMaterial>,
    request: &Request,
    env: &mut Env<'_>,
    facts: &mut AuditFacts,
) -> Result<Decision, Error> {
    // What the request alone can get wrong comes first: unwrapping is a private RSA operation.
    let valid_to = check_expiration(context, request)?;
    let import_type = check_import_type(&key, request)?;
    let unwrapped = imported::unwrap(
        context,
        env,
        &key,
        &request.import_token,
        &request.encrypted_key_material,
    )?;
    // Entries carry wrapped material only (F1).
    let material = material::wrap(env, &key.key().id, &unwrapped)?;
    check_association(&key, &material, import_type, request.key_material_id)?;
    let details = ImportDetails {
        valid_to,
        description: request.key_material_description.clone(),
    };
    let shown = imported::shown_id(key.key(), material.id);
    facts.key_material_id = shown;
    let response = Response {
        key_id: key.arn().clone(),
        key_material_id: shown,
    };
    let import = ImportMaterial {
        key: key.key().id,
        material,
        import_type,
        details,
    };
    if key.key().multi_region.is_some() && import_type == ImportType::NewKeyMaterial {
        return announce(context, &key, import, env, response);
    }
    // A single-Region key, or bytes that the key knows already: nobody else has to agree.
    let command = Command::ImportMaterial(Box::new(import));
    Ok(propose(context, env, &key, command, response))
}

/// The expiry, by the rules of section 7.2.
fn check_expiration(
    context: &DecisionContext<'_>,
    request: &Request,
) -> Result<Option<Timestamp>, Error> {
    let refuse = |text: &str| Err(Error::Validation(text.into()));
    let model = request
        .expiration_model
        .unwrap_or(ExpirationModel::KeyMaterialExpires);
    match (model, request.valid_to) {
        (ExpirationModel::KeyMaterialDoesNotExpire, None) => Ok(None),
        (ExpirationModel::KeyMaterialDoesNotExpire, Some(_)) => refuse(
            "A validTo date cannot be set if the ExpirationModel is KEY_MATERIAL_DOES_NOT_EXPIRE",
        ),
        (ExpirationModel::KeyMaterialExpires, None) => {
            refuse("A validTo date must be set if the ExpirationModel is KEY_MATERIAL_EXPIRES")
        }
        (ExpirationModel::KeyMaterialExpires, Some(at)) if at <= context.now() => {
            refuse("ValidTo must be in the future")
        }
        (ExpirationModel::KeyMaterialExpires, Some(at)) if at > latest_expiry(context) => {
            refuse("The validTo date must be at most 365 days from now")
        }
        (ExpirationModel::KeyMaterialExpires, Some(at)) => Ok(Some(at)),
    }
}

fn latest_expiry(context: &DecisionContext<'_>) -> Timestamp {
    context.now().plus_days(limits::IMPORT_MAX_VALID_DAYS)
}

/// Members that only symmetric keys take; and the default of the type, by whether the key ever had
/// material.
fn check_import_type<P>(key: &Usable<'_, P>, request: &Request) -> Result<ImportType, Error> {
    let first = key.key().current.is_none();
    let default = if first {
        ImportType::NewKeyMaterial
    } else {
        ImportType::ExistingKeyMaterial
    };
    let import_type = request.import_type.unwrap_or(default);
    let symmetric_only = [
        ("ImportType", request.import_type.is_some()),
        (
            "KeyMaterialDescription",
            request.key_material_description.is_some(),
        ),
        ("KeyMaterialId", request.key_material_id.is_some()),
    ];
    let given = symmetric_only
        .iter()
        .find(|(_, given)| *given)
        .map(|(member, _)| *member);
    if let Some(member) = given.filter(|_| key.key().spec != KeySpec::SymmetricDefault) {
        return Err(Error::Unsupported(format!(
            "{member} is supported for symmetric encryption KMS keys only."
        )));
    }
    match (import_type, request.key_material_id) {
        (ImportType::NewKeyMaterial, Some(_)) => Err(Error::Validation(
            "KeyMaterialId cannot be specified when ImportType is NEW_KEY_MATERIAL".into(),
        )),
        _ => Ok(import_type),
    }
}

/// What the key knows of the material must fit what the caller says about it (invariant C4).
fn check_association<P>(
    key: &Usable<'_, P>,
    material: &NewMaterial,
    import_type: ImportType,
    expected: Option<MaterialId>,
) -> Result<(), Error> {
    let incorrect = |fault| {
        Err(Error::IncorrectKeyMaterial {
            arn: key.arn().clone(),
            fault,
        })
    };
    let known = key.key().known_material(&material.id);
    match import_type {
        ImportType::ExistingKeyMaterial if expected.is_some_and(|id| id != material.id) => {
            incorrect(ImportFault::Unknown { expected })
        }
        ImportType::ExistingKeyMaterial => match known {
            // The commitment is what the Regions agreed on, so all of them end up with equal bytes
            // (C4).
            Some(info) if info.commitment == material.commitment => Ok(()),
            _ => incorrect(ImportFault::Unknown {
                expected: key.key().current,
            }),
        },
        ImportType::NewKeyMaterial => match (known, blocking(key.key())) {
            (Some(_), _) => incorrect(ImportFault::Known),
            (None, Some(pending)) => Err(Error::MaterialPending {
                arn: key.arn().clone(),
                material: material.id,
                pending: pending.id,
            }),
            (None, None) => Ok(()),
        },
    }
}

/// A material that has to become current, or to be deleted, before another new one may come.
fn blocking(key: &Key) -> Option<&MaterialInfo> {
    key.pending_import().or_else(|| {
        key.materials
            .iter()
            .find(|m| m.status == MaterialStatus::Staged)
    })
}

/// A new material of a multi-Region key is a shared change: the record lists it, every other member
/// imports it after.
fn announce<P>(
    context: &DecisionContext<'_>,
    key: &Usable<'_, P>,
    import: ImportMaterial,
    env: &mut Env<'_>,
    response: Response,
) -> Result<Decision, Error> {
    let base = shared_properties::record(context, key)?;
    let id = import.material.id;
    let info = MaterialInfo {
        id,
        commitment: import.material.commitment,
        public_key: import.material.public_key.clone(),
        // `ControlRecord::import` sets the status anew: it knows whether another member is waited
        // for.
        status: MaterialStatus::PendingMultiRegionImport,
        created_at: context.now(),
        rotated_at: None,
        rotation_type: None,
    };
    let change = RecordChange {
        record: base
            .import(info)
            .map_err(|e| shared_properties::refused(e, key.arn()))?,
        base: base.version.clone(),
        material: None,
        contained_in: Box::new(move |later| later.required_materials().any(|m| m.id == id)),
    };
    Ok(propose_import(context, env, key, change, import, response))
}
