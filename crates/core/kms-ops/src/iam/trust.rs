//! Trust policies: stored with the unique ids of the users and roles that they name (section 9.4).

use kms_policy::{Context, Guarded, NoGrants, Policy, PolicyKind, Target, TenantCheck};
use kms_state::{IdentityKey, IdentityRecord, State, TrustPolicy, iam::Role};
use kms_types::AccountId;

use super::{IamError, call::IamContext, inline_policies::check};
use crate::{
    Denial,
    authorization::{principals, shown_policy},
};

/// A document that may become a trust policy, with the ids behind the ARNs in it.
pub(super) fn checked(context: &IamContext<'_>, document: &str) -> Result<TrustPolicy, IamError> {
    let policy = check(document, PolicyKind::Trust)?;
    let bindings = policy
        .bindings(&principals::directory(context.view))
        .map_err(|error| {
            IamError::MalformedPolicyDocument(format!("Invalid principal in policy: {error}"))
        })?;
    // AWS keeps the roles that are older than this rule, and a twin copies them.
    if !context.is_twin
        && let Some(text) = open_trust(context.view, context.account(), &policy, TenantCheck::AsIam)
    {
        return Err(IamError::MalformedPolicyDocument(text));
    }
    Ok(TrustPolicy::new(document, bindings))
}

/// Returns the stored roles that every customer of a shared identity provider can assume.
pub fn roles_open_to_any_tenant(view: &State) -> impl Iterator<Item = &Role> {
    let records = view.identity().all();
    records.filter_map(|stored| match &stored.record {
        IdentityRecord::Role(role) => {
            let policy = role.trust_policy.compiled()?;
            open_trust(view, role.account, policy, TenantCheck::Strict).map(|_| role)
        }
        _ => None,
    })
}

/// Returns IAM's message if `policy` admits every customer of a provider of the account.
fn open_trust(
    view: &State,
    account: AccountId,
    policy: &Policy,
    check: TenantCheck,
) -> Option<String> {
    let first = IdentityKey::OidcProvider(account, String::new());
    view.identity().from(&first).find_map(|record| {
        let IdentityRecord::OidcProvider(provider) = record else {
            return None;
        };
        let keys = policy.missing_tenant_keys(account, &provider.url, check)?;
        Some(format!(
            "Trust policy with trusted principal {} must evaluate, using StringEquals, StringLike \
             or StringEqualsIgnoreCase, {} which is not scoped to all.",
            provider.arn(),
            keys.join(" or ")
        ))
    })
}

/// The document as it is shown: an id in the place of an ARN whose user or role is gone, or is
/// another by now.
pub(super) fn shown(view: &State, role: &Role) -> String {
    let policy = &role.trust_policy;
    shown_policy::translated(policy.document(), policy.bindings().iter(), view)
}

/// The role, when the caller may assume it. A role that is not there is one that trusts nobody, and
/// the refusal gives no reason: neither whether there is a role nor whom it trusts can be told.
pub(super) fn authorize_assuming<'a>(
    context: &IamContext<'_>,
    (action, arn): (&str, &str),
    role: Option<&'a Role>,
    conditions: &Context,
) -> Result<&'a Role, IamError> {
    let owner = role.map_or_else(|| context.account(), |role| role.account);
    let target = guarded(arn, owner, role);
    let decided = context.decide(action, arn, target, conditions);
    decided
        .ok()
        .and(role)
        .ok_or_else(|| IamError::AccessDenied {
            caller: context.call.caller.arn(),
            action: action.into(),
            resource: arn.into(),
            reason: Denial::Unexplained,
        })
}

/// Whether the trust policy lets the caller do `action` with the role, together with the caller's
/// own policies.
pub(super) fn authorize(
    context: &IamContext<'_>,
    role: &Role,
    action: &str,
    conditions: &Context,
) -> Result<(), IamError> {
    let arn = role.arn();
    let target = guarded(&arn, role.account, Some(role));
    context.decide(action, &arn, target, conditions)
}

/// Returns what an action on a resource other than a key is evaluated against.
pub(crate) fn target<'a>(view: &'a State, action: &str, arn: &'a str) -> Target<'a> {
    let account = arn.split(':').nth(4).and_then(|text| text.parse().ok());
    let is_sts = action.to_ascii_lowercase().starts_with("sts:");
    match account.filter(|_| is_sts && arn.contains(":role/")) {
        Some(owner) => {
            let id = view.unique_id_of(arn);
            guarded(
                arn,
                owner,
                id.and_then(|id| view.identity().role_by_id(&id)),
            )
        }
        None => Target::Plain { resource: arn },
    }
}

fn guarded<'a>(arn: &'a str, owner: AccountId, role: Option<&'a Role>) -> Target<'a> {
    Target::Guarded(Guarded {
        arn,
        owner,
        policy_name: "trust policy",
        policy: role.and_then(|role| role.trust_policy.compiled()),
        grants: &NoGrants,
    })
}
