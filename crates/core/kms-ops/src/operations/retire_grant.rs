//! RetireGrant ends a grant, for its retiring principal, its grantee or its issuing account
//! [KMS:RetireGrant]. Who of them may is in `authorize_retirement` of `authorization/authorize.rs`.

use kms_state::Command;
use kms_types::GrantId;

use crate::{
    AuditFacts, Decision, Env, Error,
    authorization::authorize::authorize_retirement,
    cryptography::end_dry_run,
    decision::{DecisionContext, propose::propose},
    grants::{self, token},
    resolution::{Forms, Resolved, not_visible, resolve, resolve_id},
};

/// The request: a token, or a key with a grant id.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Request {
    /// A token of the grant.
    pub grant_token: Option<String>,
    /// Key ARN.
    pub key_id: Option<String>,
    /// The grant.
    pub grant_id: Option<String>,
    /// Decide, and do nothing.
    pub dry_run: bool,
}

/// The answer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Response;

/// Every key state allows it.
pub(crate) fn decide(
    context: &DecisionContext<'_>,
    request: &Request,
    env: &mut Env<'_>,
    facts: &mut AuditFacts,
) -> Result<Decision, Error> {
    let (key, grant) = target(context, request, env, facts)?;
    facts.grant_id = Some(grant);
    let authorized = authorize_retirement(context, key, grant);
    let authorized = authorized.map_err(|error| match error {
        // Whoever guesses ids learns nothing. The holder of a token was told that the grant exists.
        Error::GrantNotFound { .. } if request.grant_token.is_none() => not_visible(context),
        other => other,
    });
    let key = authorized?.check_state()?;
    end_dry_run(request.dry_run)?;
    let command = Command::RetireGrant {
        key: key.key().id,
        grant,
    };
    Ok(propose(context, env, &key, command, Response))
}

fn target<'a>(
    context: &DecisionContext<'a>,
    request: &Request,
    env: &Env<'_>,
    facts: &mut AuditFacts,
) -> Result<(Resolved<'a>, GrantId), Error> {
    let Request {
        grant_token,
        key_id,
        grant_id: id,
        ..
    } = request;
    match (grant_token, key_id, id) {
        (Some(text), None, None) => {
            let (key, grant) = token::read(context, env, text)?;
            // Whoever holds the token was told that the grant exists, so its absence is no secret
            // either.
            let key = resolve_id(context, key, facts).ok_or(Error::GrantNotFound { grant })?;
            Ok((key, grant))
        }
        (None, Some(key), Some(id)) => {
            let grant = grants::parse_id(id)?;
            // The only operation that wants the whole ARN.
            if !key.starts_with("arn:") {
                return Err(Error::InvalidArn { input: key.clone() });
            }
            Ok((resolve(context, key, Forms::KeyOnly, facts)?, grant))
        }
        _ => Err(Error::Validation(
            "Specify either GrantToken, or KeyId and GrantId.".into(),
        )),
    }
}
