//! The schedule of automatic rotation: a single-Region key's own, or a shared property that only
//! the primary changes.

use kms_state::{Automatic, Command};
use kms_types::{KeyOrigin, KeySpec};

use crate::{
    Decision, Env, Error, Response,
    authorization::usable::Usable,
    decision::{
        DecisionContext,
        propose::{RecordChange, propose, propose_record},
    },
    keys::shared_properties,
};

/// Only symmetric encryption keys rotate (section 5.1).
pub(crate) fn check_spec<P>(key: &Usable<'_, P>) -> Result<(), Error> {
    match key.key().spec {
        KeySpec::SymmetricDefault => Ok(()),
        spec => Err(Error::CannotRotate {
            arn: key.arn().clone(),
            spec,
        }),
    }
}

/// Refuses keys without a schedule: imported ones are rotated on demand only (section 5.1).
pub(crate) fn check_drawn<P>(key: &Usable<'_, P>) -> Result<(), Error> {
    match key.key().origin {
        KeyOrigin::AwsKms => Ok(()),
        origin => Err(Error::UnsupportedOrigin {
            arn: key.arn().clone(),
            origin,
        }),
    }
}

/// Refuses members that are not the primary (section 5.1).
pub(crate) fn check_changeable<P>(
    context: &DecisionContext<'_>,
    key: &Usable<'_, P>,
) -> Result<(), Error> {
    match key.key().is_primary_in(context.region) {
        true => Ok(()),
        false => Err(Error::NotPrimary {
            arn: key.arn().clone(),
            operation: context.operation(),
        }),
    }
}

/// Turns automatic rotation on, off, or to another period.
pub(crate) fn change<P>(
    context: &DecisionContext<'_>,
    key: &Usable<'_, P>,
    automatic: Option<Automatic>,
    env: &mut Env<'_>,
    response: impl Into<Response>,
) -> Result<Decision, Error> {
    // No other Region has the key: its own entry is the whole change.
    if key.key().multi_region.is_none() {
        let command = Command::SetAutomaticRotation {
            key: key.key().id,
            automatic,
        };
        return Ok(propose(context, env, key, command, response));
    }
    let base = shared_properties::record(context, key)?;
    let record = base
        .set_automatic_rotation(automatic)
        .map_err(|e| shared_properties::refused(e, key.arn()))?;
    let change = RecordChange {
        record,
        base: base.version.clone(),
        material: None,
        // Another Region may be primary by now: then the change counts if its record has this
        // schedule.
        contained_in: Box::new(move |later| later.rotation.automatic == automatic),
    };
    let response = response.into();
    Ok(propose_record(context, env, key, change, move |_| {
        Ok(response)
    }))
}
