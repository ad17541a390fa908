//! Answers an operator who asks why a caller may or may not do something: the decision, the
//! statements that made it, and what kept every other statement from applying. Changes nothing, and
//! is no way around authorization: it only tells.

mod resources;

use kms_policy::{
    Caller, Consent, Context, Decision, Ground, Guarded, MOST_STEPS, MalformedPolicy, NamedPolicy,
    Permissions, Policy, PolicyKind, PolicySource, PrincipalDirectory, PrincipalPattern, Request,
    StatementRef, Target, Value, Verdict, evaluate, trace,
};
pub use kms_policy::{Effect, Miss, PolicyTrace, StatementTrace};
use kms_state::{CredentialRef, State};
use kms_types::{
    AccountId, Accounts, KeyRef, Principal, Region, RoleSession, ServicePrincipal, UserPrincipal,
};
use std::{borrow::Cow, collections::BTreeMap, sync::Arc};

use crate::{
    Circumstances,
    authorization::{
        KEY_POLICY_NAME,
        conditions::{self, Setting},
        principals,
    },
    grants::GrantsOn,
    iam,
};
use resources::Resource;

/// What an operator asks.
#[derive(Debug, Clone, Default)]
pub struct Question {
    /// An account id, the ARN of a root, user, role, role session or federated user, or the name of
    /// a service.
    pub principal: String,
    /// For example `kms:Decrypt`.
    pub action: String,
    /// Key id, key ARN, alias or alias ARN, or the ARN of the resource of an IAM or STS action.
    pub key: Option<String>,
    /// For an action on an alias, its name, if `key` is the target.
    pub alias: Option<String>,
    /// Condition keys of the request. They replace those that the Region knows of itself.
    pub context: Vec<(String, String)>,
    /// Policies to suppose instead of those that are in force.
    pub suppose: Documents,
}

/// Policy documents to suppose.
#[derive(Debug, Clone, Default)]
pub struct Documents {
    /// The key policy.
    pub key: Option<String>,
    /// All identity policies of the caller, when there is one.
    pub identity: Vec<String>,
    /// The permissions boundary.
    pub boundary: Option<String>,
    /// All session policies, when there is one.
    pub session: Vec<String>,
}

/// The answer.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Explanation {
    /// The caller's ARN.
    pub caller: String,
    /// The ARN of the resource that decides, or `*`.
    pub resource: String,
    /// Whether the call may go on.
    pub allowed: bool,
    /// Which statements decided, or whose consent was missing; one sentence.
    pub reason: String,
    /// Every policy that has a say, statement by statement.
    pub policies: Vec<PolicyTrace>,
    /// What the question left open, and could change the decision.
    pub assumptions: Vec<Assumption>,
    /// An Allow for the caller in the key policy would be enough, and would bypass no condition.
    pub key_policy_can_allow: bool,
}

/// How a gap in a question was filled.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Assumption {
    /// The action needs a key, but none is named, so only the caller's policies were evaluated.
    KeyAllows,
    /// The action needs an alias, but none is named.
    AnyAlias,
    /// The caller is a session, whose policies and tags are not stored.
    NoSessionLimits,
    /// A statement tests this condition key, and the question does not give it.
    NoValue(String),
}

/// Why a question has no answer.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ExplainError {
    /// The state is empty.
    #[error("the Region is not bootstrapped yet")]
    NotBootstrapped,
    /// Not a principal, or none that exists.
    #[error("there is no principal `{0}`")]
    NoPrincipal(String),
    /// Not a key of this Region.
    #[error("there is no key `{0}` in this Region")]
    NoKey(String),
    /// Only keys have short names.
    #[error("`{0}` needs the ARN of its resource")]
    NeedsArn(String),
    /// A supposed document does not parse.
    #[error("the hypothetical {0:?} policy is malformed: {1}")]
    Malformed(PolicyKind, MalformedPolicy),
}

/// Decides as a call would be decided. CreateGrant is taken without the grant that it would make,
/// so that no grant allows it.
pub fn explain(view: &State, question: &Question) -> Result<Explanation, ExplainError> {
    let region = view.region().ok_or(ExplainError::NotBootstrapped)?;
    let caller = caller(view, question)?;
    let is_open = |action: &str| action.eq_ignore_ascii_case(&question.action);
    if ["sts:GetCallerIdentity", "sts:GetSessionToken"]
        .into_iter()
        .any(is_open)
    {
        return Ok(Explanation {
            caller: caller.principal.arn(),
            resource: "*".into(),
            allowed: true,
            reason: "the action needs no permission".into(),
            ..Explanation::default()
        });
    }
    let (resources, mut assumptions) = resources::of(view, region, &caller, question)?;
    let mut last = explain_on(view, region, &caller, &resources.0, question)?;
    if let Some(second) = &resources.1 {
        let second = explain_on(view, region, &caller, second, question)?;
        if last.allowed {
            last = second;
        } else {
            last.key_policy_can_allow &= second.allowed;
        }
    }
    let is_session = matches!(
        caller.principal,
        Principal::AssumedRole(_) | Principal::FederatedUser { .. }
    );
    if is_session && caller.session_policies.is_none() {
        assumptions.push(Assumption::NoSessionLimits);
    }
    for statement in last.policies.iter().flat_map(|policy| &policy.statements) {
        if let Some(Miss::Condition { key, values, .. }) = &statement.miss
            && values.is_empty()
            && !assumptions.contains(&Assumption::NoValue(key.clone()))
        {
            assumptions.push(Assumption::NoValue(key.clone()));
        }
    }
    Ok(Explanation {
        assumptions,
        ..last
    })
}

fn explain_on(
    view: &State,
    region: &Region,
    caller: &Caller,
    subject: &Resource,
    question: &Question,
) -> Result<Explanation, ExplainError> {
    let Resource { arn: resource, key } = subject;
    let context = context(view, region, caller, subject, question);
    let supposed = question
        .suppose
        .key
        .as_deref()
        .map(|d| parse(PolicyKind::Key, d))
        .transpose()?;
    // The grants in force count beside a supposed key policy as well.
    let grants = key.as_deref().map(|key| {
        let caller = &caller.principal;
        let conditions = &context;
        GrantsOn {
            view,
            key,
            caller,
            conditions,
            child: None,
        }
    });
    // Without a key only the caller's own policies have a say (section 9.2, step 4).
    let target = match key.as_ref().zip(grants.as_ref()) {
        None => iam::target(view, &question.action, resource),
        Some((key, grants)) => Target::Guarded(Guarded {
            arn: resource,
            owner: key.account,
            policy_name: KEY_POLICY_NAME,
            policy: supposed.as_ref().or_else(|| key.policy.compiled()),
            grants,
        }),
    };
    let request = Request {
        caller,
        action: &question.action,
        target,
        context: &context,
    };
    let decision = evaluate(&request);
    let policies = trace(&request);
    let is_foreign = key
        .as_ref()
        .map(|key| key.account != caller.principal.account());
    if is_foreign == Some(true)
        && resources::operation(&question.action).is_some_and(|it| it.accounts() == Accounts::Own)
    {
        return Ok(Explanation {
            caller: caller.principal.arn(),
            resource: resource.clone(),
            reason: "no policy can open this action to another account".into(),
            ..Explanation::default()
        });
    }
    let lacks_allow = matches!(decision.verdict, Verdict::ImplicitDeny(_));
    // Like a condition, a grant's constraint is a deliberate limit.
    let grant = grants
        .as_ref()
        .filter(|_| lacks_allow && decision.findings.grant.is_none());
    let grant = grant.and_then(|grants| grants.with_action(&question.action));
    let mut reason = reason(&decision, if key.is_some() { "key" } else { "trust" });
    reason.extend(
        grant.map(|id| format!("; the request does not meet the constraints of grant `{id}`")),
    );
    Ok(Explanation {
        caller: caller.principal.arn(),
        allowed: decision.is_allowed(),
        reason,
        key_policy_can_allow: lacks_allow
            && grant.is_none()
            && is_foreign.is_some_and(|is_foreign| lacks_only_key_policy(&policies, is_foreign)),
        policies,
        resource: resource.clone(),
        assumptions: Vec::new(),
    })
}

/// Whether every other kind of policy that has to allow the request does so. An Allow whose
/// condition fails is a deliberate limit, which a new statement would bypass.
fn lacks_only_key_policy(policies: &[PolicyTrace], is_foreign: bool) -> bool {
    let allows = |source: Option<PolicySource>| {
        let chosen = policies
            .iter()
            .filter(move |it| source.is_none_or(|source| it.source == source));
        let statements = chosen.flat_map(|policy| &policy.statements);
        statements.filter(|statement| statement.effect == Effect::Allow)
    };
    let consents = |source| allows(Some(source)).any(|statement| statement.miss.is_none());
    let is_limit = |source| matches!(source, PolicySource::Boundary | PolicySource::Session);
    !allows(None).any(|statement| matches!(statement.miss, Some(Miss::Condition { .. })))
        && policies
            .iter()
            .all(|it| !is_limit(it.source) || consents(it.source))
        && (!is_foreign || consents(PolicySource::Identity))
}

fn parse(kind: PolicyKind, document: &str) -> Result<Policy, ExplainError> {
    Policy::parse(kind, document).map_err(|error| ExplainError::Malformed(kind, error))
}

fn supposed(kind: PolicyKind, document: &str, number: usize) -> Result<NamedPolicy, ExplainError> {
    let name = format!("supposed {kind:?} policy {number}");
    Ok(NamedPolicy {
        name,
        policy: Arc::new(parse(kind, document)?),
    })
}

fn caller(view: &State, question: &Question) -> Result<Caller, ExplainError> {
    let suppose = &question.suppose;
    let names = if suppose.key.is_some() {
        Names::Suffice
    } else {
        Names::MustExist
    };
    let principal = principal(view, question, names)?;
    let mut caller = principals::attached(
        &principal,
        // No session is behind the question: only supposed session policies limit the caller.
        &CredentialRef::Configured(principal.clone()),
        view,
    );
    let all = |kind, documents: &[String]| {
        documents
            .iter()
            .zip(1..)
            .map(|(d, n)| supposed(kind, d, n))
            .collect::<Result<Vec<_>, _>>()
    };
    if !suppose.identity.is_empty() {
        caller.permissions = Permissions::Policies(all(PolicyKind::Identity, &suppose.identity)?);
    }
    if let Some(document) = &suppose.boundary {
        caller.boundary = Some(supposed(PolicyKind::Boundary, document, 1)?);
    }
    if !suppose.session.is_empty() {
        caller.session_policies = Some(all(PolicyKind::Session, &suppose.session)?);
    }
    Ok(caller)
}

/// Whether users and roles must exist. A key policy in force means unique ids; a supposed one means
/// names.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Names {
    MustExist,
    Suffice,
}

/// A role stands for a session of it.
fn principal(view: &State, question: &Question, names: Names) -> Result<Principal, ExplainError> {
    let text = question.principal.as_str();
    let none = || ExplainError::NoPrincipal(text.into());
    let known = |id: Option<String>| match names {
        Names::MustExist => id.ok_or_else(none),
        Names::Suffice => Ok(id.unwrap_or_default()),
    };
    if let Ok(account) = text.parse() {
        return Ok(Principal::Root { account });
    }
    let directory = principals::directory(view);
    match PrincipalPattern::from_arn(text) {
        Some(PrincipalPattern::Account(account)) => Ok(Principal::Root { account }),
        Some(PrincipalPattern::User(user)) => {
            let id = known(directory.user_id(user.account, &user.path, &user.name))?;
            let account = user.account;
            let path = user.path;
            let name = user.name;
            Ok(Principal::User(UserPrincipal {
                account,
                path,
                name,
                id,
            }))
        }
        Some(PrincipalPattern::Role(role)) => {
            let id = known(directory.role_id(role.account, Some(&role.path), &role.name))?;
            Ok(session(
                role.account,
                role.path,
                role.name,
                id,
                "explain".into(),
            ))
        }
        Some(PrincipalPattern::RoleSession {
            role,
            session: name,
        }) => {
            let id = known(directory.role_id(role.account, None, &role.name))?;
            Ok(session(role.account, role.path, role.name, id, name))
        }
        Some(PrincipalPattern::FederatedUser { account, name }) => {
            Ok(Principal::FederatedUser { account, name })
        }
        // `from_arn` gives no other pattern.
        Some(_) => Err(none()),
        None => service(view, text, question.key.as_deref()).ok_or_else(none),
    }
}

fn session(
    account: AccountId,
    path: String,
    role: String,
    role_id: String,
    session: String,
) -> Principal {
    Principal::AssumedRole(RoleSession {
        account,
        path,
        role,
        role_id,
        session,
    })
}

/// A service calls for itself, in the account of the key that is asked about; without one in that
/// of any customer.
fn service(view: &State, text: &str, key: Option<&str>) -> Option<Principal> {
    let is_name = text.contains('.')
        && text
            .bytes()
            .all(|b| b.is_ascii_alphanumeric() || b".-".contains(&b));
    let of_key = match key.map(str::parse::<KeyRef>) {
        Some(Ok(KeyRef::Id(id))) => view.key(&id).map(|key| key.account),
        Some(Ok(KeyRef::Arn(arn))) => Some(arn.account),
        Some(Ok(KeyRef::AliasArn(arn))) => Some(arn.account),
        Some(Ok(KeyRef::Alias(_)) | Err(_)) | None => None,
    };
    let of_customer = |account: &AccountId| *account != AccountId::SYSTEM;
    let any = || view.keys().map(|key| key.account).find(of_customer);
    let account = of_key
        .filter(of_customer)
        .or_else(any)
        .filter(|_| is_name)?;
    Some(Principal::Service(ServicePrincipal {
        name: text.into(),
        account,
        on_behalf_of: None,
    }))
}

fn context(
    view: &State,
    region: &Region,
    caller: &Caller,
    resource: &Resource,
    question: &Question,
) -> Context {
    let circumstances = &Circumstances::default();
    let setting = Setting {
        identity: caller,
        region,
        now: view.calendar_time(),
        circumstances,
    };
    let mut context = setting.conditions();
    match (&resource.key, resource.arn.parse::<KeyRef>()) {
        (Some(key), _) => conditions::describe(key, view, region, &mut context),
        (None, Ok(KeyRef::AliasArn(arn))) => {
            conditions::set_resource_account(&mut context, arn.account)
        }
        (None, _) => iam::describe_resource(&mut context, view, &question.action, &resource.arn),
    }
    let mut given: BTreeMap<&str, Vec<Value>> = BTreeMap::new();
    for (name, text) in &question.context {
        given.entry(name).or_default().push(value(name, text));
        // A real request shows the names of its pairs too. Operators need not state them twice.
        let prefix = "kms:EncryptionContext:";
        if let Some(name) = name
            .get(prefix.len()..)
            .filter(|_| name.to_lowercase().starts_with(&prefix.to_lowercase()))
        {
            given
                .entry("kms:EncryptionContextKeys")
                .or_default()
                .push(name.into());
        }
    }
    given
        .into_iter()
        .for_each(|(name, values)| context.set(name, values));
    context
}

/// Operators read numbers, dates and booleans from text; addresses they do not.
fn value(name: &str, text: &str) -> Value {
    let is_address = ["aws:sourceip", "aws:vpcsourceip"].contains(&name.to_lowercase().as_str());
    match text.parse() {
        Ok(address) if is_address => Value::Ip(address),
        _ => text.into(),
    }
}

/// `guard` names the resource's own policy: `key` or `trust`.
fn reason(decision: &Decision<'_>, guard: &str) -> String {
    let statement = |found| statement(found, guard);
    let found = &decision.findings;
    match decision.verdict {
        Verdict::ExplicitDeny(_) => format!("{} denies the request", statement(found.deny)),
        Verdict::ImplicitDeny(source) => missing(source, decision, guard),
        Verdict::Undecided => format!(
            "the policies take more than {MOST_STEPS} steps to evaluate, so an explicit deny \
             cannot be ruled out"
        ),
        Verdict::Allow(Ground::ResourcePolicy) => {
            format!(
                "{} names the caller",
                statement(found.direct.or(found.role))
            )
        }
        // A caller of another account needs both, also where the key policy names it directly.
        Verdict::Allow(Ground::ResourceAndIdentityPolicy) => format!(
            "{} delegates access to identity policies, and {}",
            statement(found.direct.or(found.role).or(found.delegated)),
            consent(found.identity)
        ),
        Verdict::Allow(Ground::Grant) => match &found.grant {
            Some(grant) => format!("grant `{}` allows the request", grant.grant_id),
            None => "a grant allows the request".into(),
        },
        Verdict::Allow(Ground::IdentityPolicy) => consent(found.identity),
    }
}

fn missing(source: PolicySource, decision: &Decision<'_>, guard: &str) -> String {
    let found = &decision.findings;
    match source {
        PolicySource::Resource => {
            format!("no statement of the {guard} policy allows this to the caller or its account")
        }
        PolicySource::Identity => match found.direct.or(found.role).or(found.delegated) {
            Some(opened) => {
                format!(
                    "{} delegates access to identity policies, but none allows the request",
                    statement(Some(opened), guard)
                )
            }
            None => "no identity policy allows the request".into(),
        },
        PolicySource::Boundary => "the permissions boundary does not allow the request".into(),
        PolicySource::Session => "no session policy allows the request".into(),
    }
}

fn consent(consent: Consent<'_>) -> String {
    match consent {
        Consent::By(found) => format!("{} allows the request", statement(Some(found), "")),
        Consent::Unlimited => "a root user needs no identity policy".into(),
        Consent::Missing => "no identity policy allows the request".into(),
    }
}

fn statement(found: Option<StatementRef<'_>>, guard: &str) -> Cow<'static, str> {
    let Some(StatementRef {
        source,
        policy,
        index,
        sid,
    }) = found
    else {
        return "a policy".into();
    };
    let sid = sid.map(|sid| format!(" (`{sid}`)")).unwrap_or_default();
    let kind = match source {
        PolicySource::Identity => "identity policy",
        PolicySource::Resource => &format!("{guard} policy"),
        PolicySource::Boundary => "permissions boundary",
        PolicySource::Session => "session policy",
    };
    format!("statement {}{sid} of {kind} `{policy}`", index + 1).into()
}
