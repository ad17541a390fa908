//! ScheduleKeyDeletion ends the use of a key now, and the key after a waiting period
//! [KMS:ScheduleKeyDeletion]. It concerns the key in this Region alone: a primary waits for its
//! replicas, which are scheduled by calls of their own (rule 11). When the period is over, `due.rs`
//! destroys a single-Region key, and `kms-region/src/delete.rs` a multi-Region one.

use kms_state::{Command, Lifecycle, Outcome, State};
use kms_types::{KeyArn, KeyState, Timestamp, limits};

use crate::{
    AuditFacts, Decision, Env, Error,
    authorization::{authorize::authorize, conditions, permission},
    decision::{
        DecisionContext,
        propose::{key_after, propose_and_look},
    },
    resolution::{Forms, resolve},
};

/// The request.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Request {
    /// Key id or key ARN.
    pub key_id: String,
    /// Waiting period, 7 to 30 days, default 30.
    pub pending_window_in_days: Option<u32>,
}

/// The answer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Response {
    /// The key.
    pub key_id: KeyArn,
    /// When the key will be destroyed; absent while replicas are left.
    pub deletion_date: Option<Timestamp>,
    /// The new state.
    pub key_state: KeyState,
    /// The waiting period.
    pub pending_window_in_days: u32,
}

pub(crate) fn decide(
    context: &DecisionContext<'_>,
    request: &Request,
    env: &mut Env<'_>,
    facts: &mut AuditFacts,
) -> Result<Decision, Error> {
    let window_days = request
        .pending_window_in_days
        .unwrap_or(limits::DELETION_WINDOW_DAYS.2);
    let key = resolve(context, &request.key_id, Forms::KeyOnly, facts)?;
    // Policies can protect keys that were used lately from being deleted (section 9.7).
    let days = conditions::trailing_days_without_usage(context, key.key);
    let key = authorize::<permission::ScheduleKeyDeletion>(context, key, |conditions| {
        conditions.add("kms:TrailingDaysWithoutKeyUsage", days);
        conditions.add("kms:ScheduleKeyDeletionPendingWindowInDays", window_days);
    })?;
    let key = key.check_state()?;
    // The API model allows up to 365 days; the narrower bounds count after the key's state.
    let (least, most, _) = limits::DELETION_WINDOW_DAYS;
    if !(least..=most).contains(&window_days) {
        return Err(Error::Validation(format!(
            "PendingWindowInDays must be between {least} and {most}"
        )));
    }
    let command = Command::ScheduleDeletion {
        key: key.key().id,
        window_days,
    };
    let arn = key.arn().clone();
    let respond = move |view: &State, _: &Outcome| Ok(response(view, arn, window_days)?.into());
    Ok(propose_and_look(context, env, &key, command, respond))
}

/// The date is known only once the entry was applied: it counts from the Region time of then.
fn response(view: &State, arn: KeyArn, window_days: u32) -> Result<Response, Error> {
    let key = key_after(view, arn.account, &arn.key)?;
    let deletion_date = match key.lifecycle {
        Lifecycle::PendingDeletion { delete_at, .. } => Some(delete_at),
        _ => None,
    };
    Ok(Response {
        deletion_date,
        key_state: key.state(&arn.region),
        pending_window_in_days: window_days,
        key_id: arn,
    })
}
