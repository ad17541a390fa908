//! DisableKey forbids all cryptography with a key in this Region, until EnableKey [KMS:DisableKey].
//! Which other operations a disabled key refuses is in the table of key states,
//! `authorization/key_states.rs`. Other members of a multi-Region key go on.

use kms_state::{Command, Enablement};

use crate::{
    AuditFacts, Decision, Env, Error,
    authorization::{authorize::authorize, conditions, permission},
    decision::{DecisionContext, propose::propose},
    resolution::{Forms, resolve},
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
    let key = resolve(context, &request.key_id, Forms::KeyOnly, facts)?;
    // Policies can protect keys that were used lately from being disabled (section 9.7).
    let days = conditions::trailing_days_without_usage(context, key.key);
    let key = authorize::<permission::DisableKey>(context, key, |conditions| {
        conditions.add("kms:TrailingDaysWithoutKeyUsage", days);
    })?;
    let key = key.check_state()?;
    let command = Command::SetEnablement {
        key: key.key().id,
        enablement: Enablement::Disabled,
    };
    Ok(propose(context, env, &key, command, Response))
}
