//! EnableKeyRotation has a key get new material every so many days [KMS:EnableKeyRotation]. The
//! rotations themselves are proposed by the Region's leader when Region time has come: `due.rs`. In
//! a multi-Region key the schedule belongs to all members: `keys/rotation_schedule.rs`.

use kms_state::Automatic;
use kms_types::limits;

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
    /// 90 to 2,560 days, default 365.
    pub rotation_period_in_days: Option<u32>,
}

/// The answer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Response;

/// The same period again leaves the schedule as it is; another one starts now.
pub(crate) fn decide(
    context: &DecisionContext<'_>,
    request: &Request,
    env: &mut Env<'_>,
    facts: &mut AuditFacts,
) -> Result<Decision, Error> {
    let period_days = request
        .rotation_period_in_days
        .unwrap_or(limits::ROTATION_PERIOD_DAYS.2);
    let key =
        usable::<permission::EnableKeyRotation>(context, &request.key_id, facts, |conditions| {
            conditions.add("kms:RotationPeriodInDays", period_days);
        })?;
    rotation_schedule::check_spec(&key)?;
    rotation_schedule::check_drawn(&key)?;
    // `kms-http` has checked the bounds as well: this is for calls that come another way.
    let (least, most, _) = limits::ROTATION_PERIOD_DAYS;
    if !(least..=most).contains(&period_days) {
        return Err(Error::Validation(format!(
            "RotationPeriodInDays must be between {least} and {most}."
        )));
    }
    let present = key
        .key()
        .rotation
        .automatic
        .filter(|automatic| automatic.period_days == period_days);
    // A schedule that is on here may be another one in a Region that took over: only an agreed
    // record says that it is on (C6).
    if present.is_some() && key.key().multi_region.is_none() {
        return Ok(Decision::Answer(Response.into()));
    }
    rotation_schedule::check_changeable(context, &key)?;
    // The first rotation is one whole period away (section 5.2).
    let automatic = present.unwrap_or(Automatic {
        period_days,
        next_at: context.now().plus_days(period_days.into()),
    });
    rotation_schedule::change(context, &key, Some(automatic), env, Response)
}
