//! AssumeRoleWithWebIdentity: a token of an identity provider becomes the session of a role
//! [STS:API]. Nobody signs the call; the token says who asks.
//!
//! Deliberately absent: whether the token is genuine. A node knows the keys of issuers, and hands
//! over what a verified token says.

use kms_state::{Session, State};
use kms_types::{AccountId, Principal, RoleSession, WebIdentity};

use super::{
    IamError, Params, Tree,
    call::{Decided, IamContext},
    params::SESSION_NAME,
    sessions::{
        Chain, check_policy_form, check_role_duration, credentials, plain, policy_arns,
        requested_role_duration, role_arn, session_policy,
    },
    token_claims, trust,
};
use crate::Env;

/// What a genuine token says.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TokenClaims {
    /// `iss`, without `https://`.
    pub issuer: String,
    /// `sub`.
    pub subject: String,
    /// `azp` if the token has it, and otherwise the values of `aud`.
    pub audiences: Vec<String>,
}

/// Who calls: the token's subject, as the account of the wanted role knows its provider.
pub fn web_identity(
    view: &State,
    params: &Params,
    claims: TokenClaims,
) -> Result<Principal, IamError> {
    let account = account_of(role_arn(params)?)?;
    let TokenClaims {
        issuer,
        subject,
        audiences,
    } = claims;
    let provider = view
        .identity()
        .oidc_provider(account, &issuer)
        .ok_or_else(|| {
            IamError::InvalidIdentityToken(format!(
                "No OpenIDConnect provider found in your account for https://{issuer}"
            ))
        })?;
    let audience = audiences
        .into_iter()
        .find(|audience| provider.client_ids.contains(audience))
        .ok_or_else(|| IamError::InvalidIdentityToken("Incorrect token audience".into()))?;
    Ok(Principal::WebIdentity(WebIdentity {
        account,
        provider: issuer,
        subject,
        audience,
    }))
}

fn account_of(role_arn: &str) -> Result<AccountId, IamError> {
    let account = role_arn.split(':').nth(4);
    account
        .and_then(|account| account.parse().ok())
        .ok_or_else(|| IamError::Validation(format!("{role_arn} is invalid")))
}

pub(super) fn assume_role(
    context: &IamContext<'_>,
    env: &mut Env<'_>,
) -> Result<Decided, IamError> {
    let Principal::WebIdentity(identity) = &context.call.caller else {
        return Err(IamError::Forbidden(
            "AssumeRoleWithWebIdentity requests must be unsigned: the token identifies the caller."
                .into(),
        ));
    };
    let arn = role_arn(context.params())?;
    let name = context
        .params()
        .required("RoleSessionName", &SESSION_NAME)?;
    let seconds = requested_role_duration(context.params())?;
    check_policy_form(context.params())?;
    let action = "sts:AssumeRoleWithWebIdentity";
    let token = context.params().get("WebIdentityToken").unwrap_or_default();
    let chain = Chain::of(context, &token_claims::session_params(token)?)?;
    let mut conditions = context.conditions_on(action, arn);
    conditions.add("sts:RoleSessionName", name);
    conditions.mark_unevaluated("sts:RoleAuthorizedByIdp");
    // `<provider>:aud` may be the token's `azp`; `oaud` is always its `aud`.
    for audience in token_claims::audiences(token) {
        conditions.add(&format!("{}:oaud", identity.provider), audience);
    }
    chain.describe(&mut conditions);
    let id = context.view.unique_id_of(arn);
    let role = id.and_then(|id| context.view.identity().role_by_id(&id));
    // One answer, whether the role is not there or does not trust the token.
    let role = trust::authorize_assuming(context, (action, arn), role, &conditions)
        .map_err(|_| IamError::Forbidden(format!("Not authorized to perform {action}")))?;
    chain.authorize(context, role, &conditions)?;
    check_role_duration(context, role, seconds)?;
    let principal = Principal::AssumedRole(RoleSession {
        account: role.account,
        path: role.path.clone(),
        role: role.name.clone(),
        role_id: role.id.clone(),
        session: name.into(),
    });
    let session = Session {
        policy: session_policy(context)?,
        policy_arns: policy_arns(context, role.account)?,
        tags: chain.tags,
        transitive_tags: chain.transitive_tags,
        source_identity: chain.source_identity,
        ..plain(context, env, principal, seconds)?
    };
    let assumed = vec![
        ("AssumedRoleId", session.principal.user_id().into()),
        ("Arn", session.principal.arn().into()),
    ];
    let mut members = credentials(context, env, &session)?;
    members.extend([
        (
            "SubjectFromWebIdentityToken",
            identity.subject.as_str().into(),
        ),
        ("AssumedRoleUser", Tree::Struct(assumed)),
        ("Provider", identity.provider_arn().into()),
        ("Audience", identity.audience.as_str().into()),
    ]);
    members.extend(
        session
            .source_identity
            .map(|identity| ("SourceIdentity", identity.into())),
    );
    Ok(Decided::Answer(Some(Tree::Struct(members))))
}
