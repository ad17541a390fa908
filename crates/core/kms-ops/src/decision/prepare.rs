//! The one entrance: a verified call and a view lead to a decision.

use kms_state::State;

use crate::{
    AuditFacts, Call, Decision, Env, Error, authorization::principals, decision::DecisionContext,
    keys::aws_managed, operations,
};

/// Decides a call on a linearizable view: an answer, or a proposal. `facts` is filled as far as the
/// decision gets, so that a refusal is recorded with the keys it concerns.
pub fn prepare(
    call: &Call,
    view: &State,
    env: &mut Env<'_>,
    facts: &mut AuditFacts,
) -> Result<Decision, Error> {
    // The credential was verified in an earlier view, perhaps this one: what it stood for must
    // still be so (B1).
    if view.caller(&call.credential).as_ref() != Ok(&call.caller) {
        return Err(Error::CredentialGone);
    }
    // Once per call: all of its permissions are judged by the same policies (B2).
    let identity = principals::attached(&call.caller, &call.credential, view);
    let context = &DecisionContext::new(call, view, &identity, env.settings)?;
    // Before the call itself, which would not find the alias of a key that is yet to be made.
    if let Some(first) = aws_managed::first_use(context, env)? {
        return Ok(first);
    }
    operations::decide(context, env, facts)
}
