//! DisableKeyRotation ends the automatic rotation of a key [KMS:DisableKeyRotation]. In a
//! multi-Region key it ends for every member: `keys/rotation_schedule.rs`.

use kms_types::KeySpec;

use crate::{
    AuditFacts, Decision, Env, Error,
    authorization::{permission, usable::usable},
    decision::DecisionContext,
    keys::rotation_schedule,
};

/// The request.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Request {
    /// Key id or key ARN.
    pub key_id: String,
}

/// The answer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Response;

pub(crate) fn decide(
    context: &DecisionContext<'_>,
    request: &Request,
    env: &mut Env<'_>,
    facts: &mut AuditFacts,
) -> Result<Decision, Error> {
    let key = usable::<permission::DisableKeyRotation>(context, &request.key_id, facts, |_| {})?;
    // Tools switch rotation off everywhere. A key that cannot rotate is as they want it.
    if key.key().spec != KeySpec::SymmetricDefault {
        return Ok(Decision::Answer(Response.into()));
    }
    rotation_schedule::check_drawn(&key)?;
    // A schedule that is off here may be on in a Region that took over: only an agreed record says
    // that it is off (C6).
    if key.key().rotation.automatic.is_none() && key.key().multi_region.is_none() {
        return Ok(Decision::Answer(Response.into()));
    }
    rotation_schedule::check_changeable(context, &key)?;
    rotation_schedule::change(context, &key, None, env, Response)
}
