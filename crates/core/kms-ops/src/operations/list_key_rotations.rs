//! ListKeyRotations lists the rotations of a key, or all its material [KMS:ListKeyRotations].

use kms_state::{Key, MaterialInfo, MaterialStatus};
use kms_types::{IncludeKeyMaterial, KeyMaterialState, Operation};

use crate::{
    AuditFacts, Decision, Env, Error, KeyRing, RotationEntry,
    answers::page::{self, List},
    authorization::{
        permission,
        usable::{Usable, usable},
    },
    decision::DecisionContext,
    keys::{imported, rotation_schedule},
};

/// The request.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Request {
    /// Key id or key ARN.
    pub key_id: String,
    /// Default: rotations only.
    pub include_key_material: Option<IncludeKeyMaterial>,
    /// Most entries of the answer.
    pub limit: Option<u32>,
    /// Where the answer before this one ended.
    pub marker: Option<String>,
}

/// The answer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Response {
    /// The materials, oldest first.
    pub rotations: Vec<RotationEntry>,
    /// True when there is more.
    pub truncated: bool,
    /// Where to go on; present exactly when truncated.
    pub next_marker: Option<String>,
}

pub(crate) fn decide(
    context: &DecisionContext<'_>,
    request: &Request,
    env: &mut Env<'_>,
    facts: &mut AuditFacts,
) -> Result<Decision, Error> {
    let key = usable::<permission::ListKeyRotations>(context, &request.key_id, facts, |_| {})?;
    // A key that cannot rotate has an empty list of rotations, but no ids for its material.
    if request.include_key_material == Some(IncludeKeyMaterial::AllKeyMaterial) {
        rotation_schedule::check_spec(&key)?;
    }
    if key.store().is_some() {
        rotation_schedule::check_drawn(&key)?;
    }
    Ok(Decision::Answer(run(key, request, env.keyring)?.into()))
}

/// The materials that are or were current, oldest first, and imported ones that wait for their
/// rotation. A drawn one that other Regions are still waited for is no rotation yet.
fn run(
    key: Usable<'_, permission::ListKeyRotations>,
    request: &Request,
    keyring: &dyn KeyRing,
) -> Result<Response, Error> {
    let include = request
        .include_key_material
        .unwrap_or(IncludeKeyMaterial::RotationsOnly);
    let scope = format!("{} {include}", key.arn());
    let list = List {
        operation: Operation::ListKeyRotations,
        scope: &scope,
        keyring,
    };
    let shown: Vec<&MaterialInfo> = key
        .key()
        .materials
        .iter()
        .filter(|m| state(key.key(), m).is_some())
        .filter(|m| include == IncludeKeyMaterial::AllKeyMaterial || m.rotated_at.is_some())
        .collect();
    // Materials are listed in the order of their creation, in which their ids have no order: the
    // place of the marker is looked up.
    let seen = match list.after(request.marker.as_deref())? {
        Some(last) => {
            let last = shown
                .iter()
                .position(|m| m.id.to_string() == last)
                .ok_or(Error::InvalidMarker)?;
            last + 1
        }
        None => 0,
    };
    let rest = shown.into_iter().skip(seen);
    let page = list.page(rest, page::limit(request.limit, 100, 1000), |m| {
        m.id.to_string()
    })?;
    let truncated = page.truncated();
    let rotations = page
        .items
        .iter()
        .filter_map(|material| entry(&key, material))
        .collect();
    Ok(Response {
        rotations,
        truncated,
        next_marker: page.next_marker,
    })
}

fn entry<P>(key: &Usable<'_, P>, material: &MaterialInfo) -> Option<RotationEntry> {
    // A staged material knows its type already, and has not rotated in yet.
    let rotation_type = material
        .rotation_type
        .filter(|_| material.rotated_at.is_some());
    Some(RotationEntry {
        key_id: key.arn().clone(),
        key_material_id: material.id,
        key_material_state: state(key.key(), material)?,
        rotation_date: material.rotated_at,
        rotation_type,
        imported: imported::entry(key.key(), material),
    })
}

/// The state of section 5.4; none for materials that the list does not show.
fn state(key: &Key, material: &MaterialInfo) -> Option<KeyMaterialState> {
    use KeyMaterialState as Shown;
    match material.status {
        MaterialStatus::Active if key.current == Some(material.id) => Some(Shown::Current),
        MaterialStatus::Active => Some(Shown::NonCurrent),
        MaterialStatus::PendingRotation => Some(Shown::PendingRotation),
        // For its owner an imported material waits until the rotation is complete (section 5.4).
        MaterialStatus::Staged if key.is_external() => Some(Shown::PendingRotation),
        MaterialStatus::PendingMultiRegionImport => {
            Some(Shown::PendingMultiRegionImportAndRotation)
        }
        MaterialStatus::Staged | MaterialStatus::Aborted => None,
    }
}
