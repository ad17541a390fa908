//! The condition keys of the IAM resource that an action is about: its account, its tags and its
//! permissions boundary.

use kms_policy::Context;
use kms_state::State;
use kms_types::AccountId;
use std::collections::BTreeMap;

use super::boundaries;
use crate::authorization::conditions::set_resource_account;

/// The actions for which `iam:PermissionsBoundary` is the boundary that the user or role has now.
/// For the actions that set a boundary it is the requested one.
const WITH_CURRENT_BOUNDARY: [&str; 15] = [
    "iam:AttachRolePolicy",
    "iam:AttachUserPolicy",
    "iam:DeleteRole",
    "iam:DeleteRolePermissionsBoundary",
    "iam:DeleteRolePolicy",
    "iam:DeleteUserPermissionsBoundary",
    "iam:DeleteUserPolicy",
    "iam:DetachRolePolicy",
    "iam:DetachUserPolicy",
    "iam:GetRole",
    "iam:PutRolePolicy",
    "iam:PutUserPolicy",
    "iam:UpdateAssumeRolePolicy",
    "iam:UpdateRole",
    "iam:UpdateRoleDescription",
];

/// The parts of `arn:aws:iam::<account>:<kind>/<path and name>`.
struct ResourceArn<'a> {
    account: AccountId,
    kind: &'a str,
    path_and_name: &'a str,
}

impl<'a> ResourceArn<'a> {
    fn parse(arn: &'a str) -> Option<Self> {
        let (account, resource) = arn.strip_prefix("arn:aws:iam::")?.split_once(':')?;
        let (kind, path_and_name) = resource.split_once('/')?;
        Some(Self {
            account: account.parse().ok()?,
            kind,
            path_and_name,
        })
    }
}

/// Adds the condition keys of the resource that has this ARN. One that does not exist has no tags.
pub(crate) fn describe(conditions: &mut Context, view: &State, action: &str, arn: &str) {
    let Some(parsed) = ResourceArn::parse(arn) else {
        if arn.starts_with("arn:aws:iam::aws:") {
            // The managed policies of AWS belong to none of the deployment's accounts.
            conditions.set("aws:ResourceAccount", ["aws".into()]);
        }
        return;
    };
    set_resource_account(conditions, parsed.account);
    let identity = view.identity();
    let id = || view.unique_id_of(arn);
    let found = match parsed.kind {
        "user" => id()
            .and_then(|id| identity.user_by_id(&id))
            .map(|user| (&user.tags, user.boundary.as_deref())),
        "role" => id()
            .and_then(|id| identity.role_by_id(&id))
            .map(|role| (&role.tags, role.boundary.as_deref())),
        "policy" => identity.policy(arn).map(|policy| (&policy.tags, None)),
        "oidc-provider" => identity
            .oidc_provider(parsed.account, parsed.path_and_name)
            .map(|provider| (&provider.tags, None)),
        _ => None,
    };
    let Some((tags, boundary)) = found else {
        return;
    };
    add_resource_tags(conditions, arn, tags);
    if WITH_CURRENT_BOUNDARY.contains(&action) {
        boundaries::describe(conditions, boundary);
    }
}

/// Adds `aws:ResourceTag/<key>`, and for users and roles also `iam:ResourceTag/<key>`.
pub(super) fn add_resource_tags(
    conditions: &mut Context,
    arn: &str,
    tags: &BTreeMap<String, String>,
) {
    let is_principal =
        ResourceArn::parse(arn).is_some_and(|arn| matches!(arn.kind, "user" | "role"));
    for (key, value) in tags {
        conditions.add(&format!("aws:ResourceTag/{key}"), value.as_str());
        if is_principal {
            conditions.add(&format!("iam:ResourceTag/{key}"), value.as_str());
        }
    }
}
