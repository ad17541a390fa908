//! STS: GetCallerIdentity, AssumeRole, GetSessionToken, GetFederationToken [STS:API]. A session is
//! a token that this Region signs and every data Region opens; nothing is written, so these work in
//! every Region, also without the identity home.

use kms_policy::{Context, PolicyKind};
use kms_state::{
    CredentialRef, Session,
    iam::{PolicyDocument, Role},
};
use kms_types::{AccountId, Principal, RoleSession, Timestamp};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use super::{
    IamError, Params, Tree,
    authorize::add_tags,
    call::{Decided, IamContext},
    credentials::{own_voucher, seal_session_token, utilization_percent},
    ids::{self, Kind},
    inline_policies::check,
    params::{ARN, DOCUMENT, Rule, SESSION_NAME, is_arn},
    trust,
};
use crate::{
    Env,
    authorization::{aws_policies, principals::is_same_key},
};

/// Length of a session in seconds: least, most, default. A role's own limit is lower than the most;
/// a role that is assumed with a role's session gets one hour at most; a root's sessions too.
const ASSUME_ROLE_S: (u32, u32, u32) = (900, 43_200, 3600);
pub(super) const SESSION_TOKEN_S: (u32, u32, u32) = (900, 129_600, 43_200);
pub(super) const ONE_HOUR_S: u32 = 3600;
/// Most characters of an inline session policy.
const MOST_POLICY_CHARS: usize = 2048;
/// Most managed session policies.
const MOST_POLICY_ARNS: usize = 10;

const EXTERNAL_ID: Rule = Rule {
    pattern: r"[\w+=,.@:\/-]*",
    allowed: |c| c.is_ascii_alphanumeric() || "_+=,.@:/-".contains(c),
    length: (2, 1224),
};

const SOURCE_IDENTITY: Rule = Rule {
    length: (2, 256),
    ..SESSION_NAME
};

/// Returns `RoleArn` if it has the form of an ARN. Whether it names a role is not revealed.
pub(super) fn role_arn(params: &Params) -> Result<&str, IamError> {
    let arn = params.required("RoleArn", &ARN)?;
    match is_arn(arn) {
        true => Ok(arn),
        false => Err(IamError::Validation(format!("{arn} is invalid"))),
    }
}

/// STS has the same rules for tags as IAM, but another error code.
fn session_tags(params: &Params) -> Result<BTreeMap<String, String>, IamError> {
    params.tags("Tags").map_err(|error| match error {
        IamError::InvalidInput(text) => IamError::InvalidParameterValue(text),
        other => other,
    })
}

pub(super) fn caller_identity(context: &IamContext<'_>) -> Result<Decided, IamError> {
    let caller = &context.call.caller;
    Ok(Decided::Answer(Some(Tree::Struct(vec![
        ("UserId", caller.user_id().into()),
        ("Account", Tree::text(caller.account())),
        ("Arn", caller.arn().into()),
    ]))))
}

/// What is left of a chain in the session that the call is made with.
fn calling_session<'a>(context: &IamContext<'a>) -> Option<&'a Arc<Session>> {
    match &context.call.credential {
        CredentialRef::Session(session) => Some(session),
        CredentialRef::Configured(_) | CredentialRef::AccessKey(_) => None,
    }
}

pub(super) fn assume_role(
    context: &IamContext<'_>,
    env: &mut Env<'_>,
) -> Result<Decided, IamError> {
    let arn = role_arn(context.params())?;
    let name = context
        .params()
        .required("RoleSessionName", &SESSION_NAME)?;
    // What the calling session hands on is part of the request: trust policies judge it too.
    let chain = Chain::of(context, context.params())?;
    let external_id = context.params().optional("ExternalId", &EXTERNAL_ID)?;
    without_second_factor(context)?;
    let seconds = requested_role_duration(context.params())?;
    check_policy_form(context.params())?;
    let role = authorized_role(context, arn, name, external_id, &chain)?;
    check_role_duration(context, role, seconds)?;
    let principal = RoleSession {
        account: role.account,
        path: role.path.clone(),
        role: role.name.clone(),
        role_id: role.id.clone(),
        session: name.into(),
    };
    let Chain {
        tags,
        transitive_tags,
        source_identity,
    } = chain;
    let shown_identity = source_identity.clone();
    let session = Session {
        policy: session_policy(context)?,
        policy_arns: policy_arns(context, role.account)?,
        tags,
        transitive_tags,
        source_identity,
        ..plain(
            context,
            env,
            Principal::AssumedRole(principal.clone()),
            seconds,
        )?
    };
    let mut members = credentials(context, env, &session)?;
    let assumed = vec![
        ("AssumedRoleId", session.principal.user_id().into()),
        ("Arn", session.principal.arn().into()),
    ];
    members.push(("AssumedRoleUser", Tree::Struct(assumed)));
    members.extend(shown_identity.map(|identity| ("SourceIdentity", Tree::Text(identity))));
    Ok(Decided::Answer(Some(Tree::Struct(members))))
}

/// The role behind `arn`, if the caller may assume it. For a role that is not there and for one
/// that does not trust the caller, the same is done and the same answered.
fn authorized_role<'a>(
    context: &IamContext<'a>,
    arn: &str,
    session_name: &str,
    external_id: Option<&str>,
    chain: &Chain,
) -> Result<&'a Role, IamError> {
    // [STS:API]: roles cannot be assumed with root credentials; the text is that of AWS.
    if let Principal::Root { .. } = context.call.caller {
        return Err(IamError::Forbidden(
            "Roles may not be assumed by root accounts.".into(),
        ));
    }
    // By the whole ARN: a role of this name under another path is not the one that is meant.
    let id = context.view.unique_id_of(arn);
    let role = id.and_then(|id| context.view.identity().role_by_id(&id));
    let mut conditions = context.conditions_on("sts:AssumeRole", arn);
    conditions.add("sts:RoleSessionName", session_name);
    if let Some(id) = external_id {
        conditions.add("sts:ExternalId", id);
    }
    chain.describe(&mut conditions);
    let role = trust::authorize_assuming(context, ("sts:AssumeRole", arn), role, &conditions)?;
    chain.authorize(context, role, &conditions)?;
    Ok(role)
}

/// What a session hands on to the next: transitive tags and the source identity, which cannot be
/// replaced.
pub(super) struct Chain {
    pub(super) tags: BTreeMap<String, String>,
    pub(super) transitive_tags: Vec<String>,
    pub(super) source_identity: Option<String>,
}

impl Chain {
    /// Adds the condition keys of the tags and the source identity.
    pub(super) fn describe(&self, conditions: &mut Context) {
        if let Some(identity) = &self.source_identity {
            conditions.add("sts:SourceIdentity", identity.as_str());
        }
        add_tags(conditions, &self.tags);
        for key in &self.transitive_tags {
            conditions.add("sts:TransitiveTagKeys", key.as_str());
        }
    }

    /// Tags and a source identity need permissions of their own [STS:API]. Call this only for a
    /// caller who may assume the role, and so may know which of them is missing.
    pub(super) fn authorize(
        &self,
        context: &IamContext<'_>,
        role: &Role,
        conditions: &Context,
    ) -> Result<(), IamError> {
        if !self.tags.is_empty() {
            trust::authorize(context, role, "sts:TagSession", conditions)?;
        }
        if self.source_identity.is_some() {
            trust::authorize(context, role, "sts:SetSourceIdentity", conditions)?;
        }
        Ok(())
    }

    /// Combines what `params` request with what the calling session hands on.
    pub(super) fn of(context: &IamContext<'_>, params: &Params) -> Result<Self, IamError> {
        let mut tags = session_tags(params)?;
        let mut transitive_tags = transitive_keys(params, &tags)?;
        let requested = params.optional("SourceIdentity", &SOURCE_IDENTITY)?;
        let mut source_identity = requested.map(str::to_owned);
        // Called with a session: its transitive tags and its source identity go on to the next one
        // [STS:API].
        if let Some(session) = calling_session(context) {
            for key in &session.transitive_tags {
                if tags.keys().any(|new| is_same_key(new, key)) {
                    return Err(IamError::InvalidParameterValue(
                        "One of the specified transitive tag keys can't be set because it \
                         conflicts with a transitive tag key from the calling session."
                            .into(),
                    ));
                }
                tags.extend(
                    session
                        .tags
                        .get(key)
                        .map(|value| (key.clone(), value.clone())),
                );
                transitive_tags.push(key.clone());
            }
            // It says who began the chain, so no later session can change it [STS:API].
            if session.source_identity.is_some() {
                if requested.is_some_and(|new| Some(new) != session.source_identity.as_deref()) {
                    return Err(IamError::AccessDenied {
                        caller: context.call.caller.arn(),
                        action: "sts:SetSourceIdentity".into(),
                        resource: context.params().get("RoleArn").unwrap_or_default().into(),
                        reason: crate::Denial::Implicit(crate::PolicySource::Identity),
                    });
                }
                source_identity.clone_from(&session.source_identity);
            }
        }
        Ok(Self {
            tags,
            transitive_tags,
            source_identity,
        })
    }
}

/// The keys of the tags that later sessions of the chain get as well, spelled as the tags are.
fn transitive_keys(
    params: &Params,
    tags: &BTreeMap<String, String>,
) -> Result<Vec<String>, IamError> {
    let asked = params.list("TransitiveTagKeys", "");
    let find = |key: &str| tags.keys().find(|own| is_same_key(own, key)).cloned();
    let found: Option<BTreeSet<String>> = asked.into_iter().map(find).collect();
    found.map(|keys| keys.into_iter().collect()).ok_or_else(|| {
        IamError::InvalidParameterValue(
            "The specified transitive tag key must be included in the requested tags.".into(),
        )
    })
}

pub(super) fn requested_role_duration(params: &Params) -> Result<u32, IamError> {
    let (least, most, default) = ASSUME_ROLE_S;
    Ok(params
        .number("DurationSeconds", least, most)?
        .unwrap_or(default))
}

/// Constraints of the API model are checked before authorization, and a policy's content after it.
pub(super) fn check_policy_form(params: &Params) -> Result<(), IamError> {
    params.optional("Policy", &DOCUMENT).map(drop)
}

pub(super) fn check_role_duration(
    context: &IamContext<'_>,
    role: &Role,
    seconds: u32,
) -> Result<(), IamError> {
    let chained = matches!(context.call.caller, Principal::AssumedRole(_));
    if chained && seconds > ONE_HOUR_S {
        return Err(IamError::Validation(
            "The requested DurationSeconds exceeds the 1 hour session limit for roles assumed by \
             role chaining"
                .into(),
        ));
    }
    if seconds > role.max_session_s {
        return Err(IamError::Validation(
            "The requested DurationSeconds exceeds the MaxSessionDuration set for this role."
                .into(),
        ));
    }
    Ok(())
}

/// The inline session policy of the call.
pub(super) fn session_policy(context: &IamContext<'_>) -> Result<Option<PolicyDocument>, IamError> {
    let Some(document) = context.params().optional("Policy", &DOCUMENT)? else {
        return Ok(None);
    };
    if document.chars().count() > MOST_POLICY_CHARS {
        return Err(IamError::PackedPolicyTooLarge(format!(
            "The session policy has more than {MOST_POLICY_CHARS} characters."
        )));
    }
    check(document, PolicyKind::Session)?;
    Ok(Some(document.into()))
}

/// The managed session policies of the call; they must exist in the session's account.
pub(super) fn policy_arns(
    context: &IamContext<'_>,
    account: AccountId,
) -> Result<Vec<String>, IamError> {
    let arns = context.params().list("PolicyArns", ".arn");
    if arns.len() > MOST_POLICY_ARNS {
        return Err(IamError::Validation(format!(
            "At most {MOST_POLICY_ARNS} policy ARNs can be given."
        )));
    }
    for arn in &arns {
        let own = context
            .view
            .identity()
            .policy(arn)
            .is_some_and(|policy| policy.account == account);
        if !own && aws_policies::find(arn).is_none() {
            return Err(IamError::Validation(format!(
                "The policy {arn} does not exist or is not attachable."
            )));
        }
    }
    Ok(arns.into_iter().map(str::to_owned).collect())
}

pub(super) fn plain(
    context: &IamContext<'_>,
    env: &Env<'_>,
    principal: Principal,
    seconds: u32,
) -> Result<Session, IamError> {
    // A chain is worth no more than the Regions that made the sessions before.
    let before = calling_session(context).map(|session| session.vouchers.clone());
    let mut vouchers = before.unwrap_or_default();
    vouchers.extend([own_voucher(context.view, env)?]);
    // Whole seconds, so that the session ends exactly when the answer says.
    let issued_at = Timestamp::from_millis(context.now().as_secs() * 1000);
    Ok(Session {
        principal,
        issuer: context.call.caller.clone(),
        issued_at,
        expires_at: issued_at.plus_millis(u64::from(seconds) * 1000),
        policy: None,
        policy_arns: Vec::new(),
        tags: BTreeMap::new(),
        transitive_tags: Vec::new(),
        source_identity: None,
        vouchers,
        stamp: None,
    })
}

/// Issues credentials, and returns the members that every response with a session has.
pub(super) fn credentials(
    context: &IamContext<'_>,
    env: &mut Env<'_>,
    session: &Session,
) -> Result<Vec<(&'static str, Tree)>, IamError> {
    let id = ids::access_key(Kind::SessionKey, env.settings, env.entropy);
    let secret = ids::secret(env.entropy);
    let token = seal_session_token(context.view, env, &id, &secret, session)?;
    let token_bytes = token.len();
    let credentials = Tree::Struct(vec![
        ("AccessKeyId", id.into()),
        ("SecretAccessKey", secret.as_str().into()),
        ("SessionToken", token.into()),
        ("Expiration", session.expires_at.into()),
    ]);
    let utilization = Tree::text(utilization_percent(session));
    let has_packed_policy =
        session.policy.is_some() || !session.policy_arns.is_empty() || !session.tags.is_empty();
    let mut members = vec![("Credentials", credentials)];
    if has_packed_policy {
        members.push(("PackedPolicySize", utilization.clone()));
    } else if matches!(session.principal, Principal::FederatedUser { .. }) {
        members.push(("PackedPolicySize", Tree::text(0)));
    }
    members.push(("SessionTokenUtilization", utilization));
    members.push(("SessionTokenSize", Tree::text(token_bytes)));
    Ok(members)
}

/// There are no second factors, and a session must not look as if one had been checked.
fn without_second_factor(context: &IamContext<'_>) -> Result<(), IamError> {
    let given = |name| context.params().get(name).is_some();
    match given("SerialNumber") || given("TokenCode") {
        true => Err(IamError::Validation(
            "MultiFactorAuthentication devices are not supported.".into(),
        )),
        false => Ok(()),
    }
}

fn duration(context: &IamContext<'_>) -> Result<u32, IamError> {
    let (least, most, default) = SESSION_TOKEN_S;
    let seconds = context
        .params()
        .number("DurationSeconds", least, most)?
        .unwrap_or(default);
    let root = matches!(context.call.caller, Principal::Root { .. });
    // A longer request is not refused: root gets one hour [STS:API].
    Ok(if root {
        seconds.min(ONE_HOUR_S)
    } else {
        seconds
    })
}

/// Needs no permission: the session may do what its user may.
pub(super) fn session_token(
    context: &IamContext<'_>,
    env: &mut Env<'_>,
) -> Result<Decided, IamError> {
    without_second_factor(context)?;
    let caller = context.call.caller.clone();
    let session = plain(context, env, caller, duration(context)?)?;
    let members = credentials(context, env, &session)?;
    Ok(Decided::Answer(Some(Tree::Struct(members))))
}

const FEDERATED_NAME: Rule = Rule {
    length: (2, 32),
    ..SESSION_NAME
};

pub(super) fn federation_token(
    context: &IamContext<'_>,
    env: &mut Env<'_>,
) -> Result<Decided, IamError> {
    let name = context.params().required("Name", &FEDERATED_NAME)?;
    let account = context.account();
    let tags = session_tags(context.params())?;
    let seconds = duration(context)?;
    check_policy_form(context.params())?;
    let arn = format!("arn:aws:sts::{account}:federated-user/{name}");
    let authorize = |action| context.authorize(action, &arn, |c| add_tags(c, &tags));
    authorize("sts:GetFederationToken")?;
    // Tags open what policies give to their bearers: choosing them is a permission of its own.
    if !tags.is_empty() {
        authorize("sts:TagSession")?;
    }
    let session = Session {
        policy: session_policy(context)?,
        policy_arns: policy_arns(context, account)?,
        tags,
        ..plain(
            context,
            env,
            Principal::FederatedUser {
                account,
                name: name.into(),
            },
            seconds,
        )?
    };
    let mut members = credentials(context, env, &session)?;
    let federated = vec![
        ("FederatedUserId", session.principal.user_id().into()),
        ("Arn", arn.into()),
    ];
    members.push(("FederatedUser", Tree::Struct(federated)));
    Ok(Decided::Answer(Some(Tree::Struct(members))))
}
