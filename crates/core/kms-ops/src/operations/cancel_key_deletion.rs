//! CancelKeyDeletion takes back the deletion of a key, which is Disabled from then on
//! [KMS:CancelKeyDeletion]. That of a multi-Region key can be taken back until the deadline only:
//! after that other Regions may be destroying the key (D5), as `kms-region/src/delete.rs` has it.
//! The same check in `kms-state/src/apply/keys.rs` is the binding one.

use kms_state::{Command, Key, Lifecycle, Phase};
use kms_types::{KeyArn, KeyState, Timestamp};

use crate::{
    AuditFacts, Decision, Env, Error,
    authorization::{permission, usable::usable},
    decision::{DecisionContext, propose::propose},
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
    let key = usable::<permission::CancelKeyDeletion>(context, &request.key_id, facts, |_| {})?;
    if is_final(key.key(), context.now()) {
        return Err(Error::invalid_state(key.arn(), KeyState::PendingDeletion));
    }
    let response = Response {
        key_id: key.arn().clone(),
    };
    let command = Command::CancelDeletion { key: key.key().id };
    Ok(propose(context, env, &key, command, response))
}

/// True when other Regions may be destroying the key already; `apply` has the same rule (invariant
/// D5).
fn is_final(key: &Key, now: Timestamp) -> bool {
    key.multi_region.as_ref().is_some_and(|multi| {
        multi.phase == Phase::Destroyed
            || matches!(key.lifecycle, Lifecycle::PendingDeletion { delete_at, .. } if delete_at <= now)
    })
}
