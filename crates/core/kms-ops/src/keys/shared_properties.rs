//! Changes of the shared properties of a multi-Region key: only its primary may propose them
//! (invariant C6).

use kms_state::{ControlRecord, MaterialInfo, MaterialStatus, NewMaterial, RecordError};
use kms_types::{KeyArn, KeyState, MultiRegionKeyType, RotationType, Timestamp};

use crate::{
    Error, Quota,
    authorization::{conditions::KeyFacts, usable::Usable},
    decision::DecisionContext,
};

/// Refuses whatever is not the primary of a multi-Region key. Asked before the state of the key: a
/// replica that is still being made would only be told to come back (section 1.8).
pub(crate) fn check_role(
    context: &DecisionContext<'_>,
    key: KeyFacts,
    arn: &KeyArn,
) -> Result<(), Error> {
    let arn = || arn.clone();
    match key.multi_region {
        Some(MultiRegionKeyType::Primary) => Ok(()),
        Some(MultiRegionKeyType::Replica) => Err(Error::NotPrimary {
            arn: arn(),
            operation: context.operation(),
        }),
        None => Err(Error::NotMultiRegion { arn: arn() }),
    }
}

/// The committed record to build on. Refuses replicas and single-Region keys, and waits for nobody:
/// while an earlier change is not committed yet, the error makes the engine queue the call.
pub(crate) fn record<'a, P>(
    context: &DecisionContext<'a>,
    key: &Usable<'a, P>,
) -> Result<&'a ControlRecord, Error> {
    check_role(context, KeyFacts::of(key.key(), context.region), key.arn())?;
    // Without a version: nothing was proposed, so the caller knows that nothing has changed (B4).
    let busy = || Error::DependencyTimeout {
        arn: key.arn().clone(),
        version: None,
    };
    let register = context
        .view
        .register(&key.key().id)
        .filter(|r| !r.has_outstanding())
        .ok_or_else(busy)?;
    register.committed.as_deref().ok_or_else(busy)
}

/// What a change that the record does not allow means to the caller.
pub(crate) fn refused(error: RecordError, arn: &KeyArn) -> Error {
    match error {
        RecordError::Updating(_) => Error::invalid_state(arn, KeyState::Updating),
        // The tombstone is written, and the copy here has not gone yet: it shows as pending
        // deletion.
        RecordError::Destroyed(_) => Error::invalid_state(arn, KeyState::PendingDeletion),
        RecordError::OnDemandLimit(_) => {
            Error::LimitExceeded(Quota::OnDemandRotations { arn: arn.clone() })
        }
        RecordError::MemberExists { region, .. } => Error::ReplicaExists {
            arn: arn.clone(),
            region,
        },
        // A rotation ends, and a full record gets room, when other Regions have the material.
        _ => Error::DependencyTimeout {
            arn: arn.clone(),
            version: None,
        },
    }
}

/// What the record says about a material that is to be staged.
pub(crate) fn announce(
    material: &NewMaterial,
    now: Timestamp,
    trigger: RotationType,
) -> MaterialInfo {
    MaterialInfo {
        id: material.id,
        commitment: material.commitment,
        public_key: material.public_key.clone(),
        status: MaterialStatus::Staged,
        created_at: now,
        // Set by the record that makes it current (rule 4).
        rotated_at: None,
        rotation_type: Some(trigger),
    }
}
