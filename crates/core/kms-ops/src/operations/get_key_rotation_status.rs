//! GetKeyRotationStatus tells whether a key rotates by itself, how often and when next
//! [KMS:GetKeyRotationStatus].

use kms_state::Lifecycle;
use kms_types::{KeyArn, Timestamp};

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
pub struct Response {
    /// True while automatic rotation is on.
    pub key_rotation_enabled: bool,
    /// The key.
    pub key_id: KeyArn,
    /// Days between rotations, while on.
    pub rotation_period_in_days: Option<u32>,
    /// The next automatic rotation, while on.
    pub next_rotation_date: Option<Timestamp>,
    /// Start of an on-demand rotation that is still under way.
    pub on_demand_rotation_start_date: Option<Timestamp>,
}

/// Every key state allows it, and so does every member of a multi-Region key.
/// While deletion is pending the status reads false; cancelling restores it (section 5.2).
pub(crate) fn decide(
    context: &DecisionContext<'_>,
    request: &Request,
    _: &mut Env<'_>,
    facts: &mut AuditFacts,
) -> Result<Decision, Error> {
    let key = usable::<permission::GetKeyRotationStatus>(context, &request.key_id, facts, |_| {})?;
    rotation_schedule::check_drawn(&key)?;
    let rotation = &key.key().rotation;
    let active = matches!(
        key.key().lifecycle,
        Lifecycle::Enabled | Lifecycle::Disabled
    );
    let automatic = rotation.automatic.filter(|_| active);
    let response = Response {
        key_rotation_enabled: automatic.is_some(),
        key_id: key.arn().clone(),
        rotation_period_in_days: automatic.map(|a| a.period_days),
        next_rotation_date: automatic.map(|a| a.next_at),
        on_demand_rotation_start_date: rotation.on_demand_started_at,
    };
    Ok(Decision::Answer(response.into()))
}
