//! Searches for requests that one key policy allows and another denies, with the evaluator of KMS.
//!
//! The search tries the principals and values that the policies name. It gives examples, and never
//! proves that there is none.

use kms_policy::{
    Caller, Context, Guarded, NoGrants, Permissions, Policy, PolicyKind, PrincipalPattern, Request,
    Target, evaluate,
};
use kms_types::{AccountId, Principal, RoleSession, ServicePrincipal, UserPrincipal};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};

use crate::replicas::{
    access::AffectedCaller,
    policy::{conditions, elements},
    settings::ReplicaName,
};

const MAX_CALLERS: usize = 64;
const MAX_CONTEXTS: usize = 32;
/// Stands for an account that no policy names.
const OTHER_ACCOUNT: &str = "999999999998";

type ConditionValues = BTreeMap<String, Value>;

/// Returns `None` if the evaluator does not understand a policy.
pub(crate) fn newly_allowed(
    key: &ReplicaName,
    new: &Value,
    old: &Value,
) -> Option<Vec<AffectedCaller>> {
    let owner: AccountId = key.arn.split(':').nth(4)?.parse().ok()?;
    let contexts = contexts(new, old);
    let parse = |policy: &Value| {
        let kept = crate::document::statements(policy)
            .iter()
            .filter_map(crate::document::without_deleted);
        let policy = crate::document::with_statements(policy, kept.collect());
        Policy::parse(PolicyKind::Key, &policy.to_string()).ok()
    };
    let new = parse(new)?;
    let old = parse(old)?;
    let callers: BTreeMap<_, _> = new
        .principals()
        .chain(old.principals())
        .chain([&PrincipalPattern::Account(owner)])
        .filter_map(|pattern| representative(pattern, owner))
        .collect();
    let all_actions = &*crate::judge::ACTIONS;
    let mut found = Vec::new();
    for (name, principal) in callers.into_iter().take(MAX_CALLERS) {
        let mut caller = Caller::bare(principal);
        let mut unreported = all_actions.clone();
        for (values, needs_iam) in contexts.iter().flat_map(|it| [(it, false), (it, true)]) {
            caller.permissions = if needs_iam {
                Permissions::Root
            } else {
                Permissions::Policies(Vec::new())
            };
            let (context, when) = context(&caller, &key.region, values);
            let allows = |policy, action| {
                let target = Target::Guarded(Guarded {
                    arn: &key.arn,
                    owner,
                    policy_name: "default",
                    policy: Some(policy),
                    grants: &NoGrants,
                });
                evaluate(&Request {
                    caller: &caller,
                    action,
                    target,
                    context: &context,
                })
                .is_allowed()
            };
            let gained =
                unreported.extract_if(.., |action| allows(&new, *action) && !allows(&old, *action));
            let mut actions: Vec<_> = gained.map(str::to_owned).collect();
            if actions.len() == all_actions.len() {
                actions = vec!["kms:*".to_owned()];
            }
            if !actions.is_empty() {
                found.push(AffectedCaller {
                    principal: name.clone(),
                    actions,
                    when,
                    needs_iam,
                });
            }
        }
    }
    Some(found)
}

/// Returns no values, and then those of each statement, starting with the changed statements.
fn contexts(new: &Value, old: &Value) -> Vec<ConditionValues> {
    let new = elements(new);
    let old = elements(old);
    let mut statements: Vec<_> = new.iter().chain(&old).collect();
    statements.sort_by_cached_key(|it| new.contains(it) && old.contains(it));
    let mut contexts = vec![ConditionValues::new()];
    for index in 0..MAX_CONTEXTS {
        for statement in &statements {
            let values = conditions(statement)
                .filter_map(|(key, values)| {
                    Some((key.clone(), values.get(index).or(values.first())?.clone()))
                })
                .collect();
            if contexts.len() < MAX_CONTEXTS && !contexts.contains(&values) {
                contexts.push(values);
            }
        }
    }
    contexts
}

/// Also returns the values that were used, which exclude those that the caller or Region fixes.
fn context(caller: &Caller, region: &str, values: &ConditionValues) -> (Context, ConditionValues) {
    let mut context = Context::default();
    caller.describe(&mut context);
    context.add("aws:RequestedRegion", region);
    context.add("kms:MultiRegion", true);
    let fixed: BTreeSet<_> = context.iter().map(|(key, _)| key.to_owned()).collect();
    let mut used = values.clone();
    used.retain(|key, _| !fixed.contains(&key.to_lowercase()));
    for (key, value) in &used {
        context.add(key, value.as_str().unwrap_or_default());
    }
    (context, used)
}

/// Returns a caller that the pattern matches, and how the plan names it.
fn representative(pattern: &PrincipalPattern, owner: AccountId) -> Option<(String, Principal)> {
    let session = |account, path: &str, role: &str, session: &str| {
        Principal::AssumedRole(RoleSession {
            account,
            path: path.to_owned(),
            role: role.to_owned(),
            role_id: String::new(),
            session: session.to_owned(),
        })
    };
    Some(match pattern.clone() {
        PrincipalPattern::Everyone => (
            "any other account".to_owned(),
            session(OTHER_ACCOUNT.parse().ok()?, "/", "", ""),
        ),
        PrincipalPattern::Account(account) => {
            (format!("account {account}"), session(account, "/", "", ""))
        }
        PrincipalPattern::Role(role) => {
            (role.arn, session(role.account, &role.path, &role.name, ""))
        }
        PrincipalPattern::RoleSession {
            role,
            session: name,
        } => (
            role.arn,
            session(role.account, &role.path, &role.name, &name),
        ),
        PrincipalPattern::User(user) => (
            user.arn,
            Principal::User(UserPrincipal {
                account: user.account,
                path: user.path,
                name: user.name,
                id: String::new(),
            }),
        ),
        PrincipalPattern::FederatedUser { account, name } => {
            let user = Principal::FederatedUser { account, name };
            (user.principal_arn(), user)
        }
        PrincipalPattern::Service(name) => (
            name.clone(),
            Principal::Service(ServicePrincipal {
                name,
                account: owner,
                on_behalf_of: None,
            }),
        ),
        PrincipalPattern::Federated(_) | PrincipalPattern::CanonicalUser(_) => return None,
    })
}
