//! Managed policies on users, groups and roles [IAM:API]. Each use is counted in the policy's
//! record, so that a policy in use cannot be deleted by a call that runs at the same time.

use kms_state::IdentityRecord;
use std::collections::BTreeMap;

use super::{
    IamError, Tree,
    call::{Decided, IamContext},
    owner::{self, Owner, OwnerKind},
    page::page,
    write::{self, Change},
};
use crate::authorization::aws_policies::{self};

/// Most managed policies on one user, group or role [IAM:limits].
const MOST_ATTACHED: usize = 10;

/// How a policy is used.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Use {
    Attachment,
    Boundary,
}

/// The numbers of attachments and of uses as a boundary, by the ARN of a policy that is in use.
pub(super) type AwsPolicyUses = BTreeMap<&'static str, (u32, u32)>;

/// Counts the uses of AWS managed policies, which have no record in the account.
pub(super) fn uses_of_aws(context: &IamContext<'_>) -> AwsPolicyUses {
    let mut uses = AwsPolicyUses::new();
    for owner in owner::all(context.view, context.account()) {
        for policy in owner
            .attached()
            .iter()
            .filter_map(|arn| aws_policies::find(arn))
        {
            uses.entry(policy.arn).or_default().0 += 1;
        }
        if let Some(policy) = owner.boundary().and_then(aws_policies::find) {
            uses.entry(policy.arn).or_default().1 += 1;
        }
    }
    uses
}

/// One use more or less. Policies of AWS itself are not counted.
pub(super) fn count(
    context: &IamContext<'_>,
    change: &mut Change,
    arn: &str,
    usage: Use,
    step: i64,
) -> Result<(), IamError> {
    if aws_policies::find(arn).is_some() {
        return Ok(());
    }
    let mut policy = write::policy(context.view, context.account(), arn)?.clone();
    let counter = match usage {
        Use::Attachment => &mut policy.attachments,
        Use::Boundary => &mut policy.boundary_uses,
    };
    *counter = u32::try_from(i64::from(*counter).saturating_add(step)).unwrap_or(0);
    change.put(context.view, IdentityRecord::Policy(policy));
    Ok(())
}

fn authorized(
    context: &IamContext<'_>,
    kind: OwnerKind,
    action: &str,
) -> Result<(Owner, String), IamError> {
    let arn = context.params().arn("PolicyArn")?;
    let owner = kind.authorized_with(context, action, |conditions| {
        conditions.add("iam:PolicyARN", arn)
    })?;
    Ok((owner, arn.to_owned()))
}

pub(super) fn attach(context: &IamContext<'_>, kind: OwnerKind) -> Result<Decided, IamError> {
    let (mut owner, arn) = authorized(context, kind, &format!("iam:Attach{}Policy", kind.word()))?;
    let mut change = Change::new();
    // Attached already, it is not counted again: the call may be repeated.
    if owner.attached_mut().insert(arn.clone()) {
        count(context, &mut change, &arn, Use::Attachment, 1)?;
    }
    if owner.attached().len() > MOST_ATTACHED {
        let text = format!(
            "Cannot exceed quota for PoliciesPer{}: {MOST_ATTACHED}",
            kind.word()
        );
        return Err(IamError::LimitExceeded(text));
    }
    change.put(context.view, owner.record());
    Ok(Decided::Change(change, None))
}

pub(super) fn detach(context: &IamContext<'_>, kind: OwnerKind) -> Result<Decided, IamError> {
    let (mut owner, arn) = authorized(context, kind, &format!("iam:Detach{}Policy", kind.word()))?;
    if !owner.attached_mut().remove(&arn) {
        return Err(IamError::NoSuchEntity(format!(
            "Policy {arn} was not found."
        )));
    }
    let mut change = Change::new();
    count(context, &mut change, &arn, Use::Attachment, -1)?;
    change.put(context.view, owner.record());
    Ok(Decided::Change(change, None))
}

pub(super) fn list(context: &IamContext<'_>, kind: OwnerKind) -> Result<Decided, IamError> {
    let prefix = context.params().path_prefix()?;
    let owner = kind.authorized(context, &format!("iam:ListAttached{}Policies", kind.word()))?;
    let shown = owner
        .attached()
        .iter()
        .filter(|arn| path_of(arn).starts_with(prefix))
        .map(|arn| (arn.clone(), attached_policy(arn)));
    Ok(Decided::Answer(Some(page(
        context,
        "AttachedPolicies",
        shown,
    )?)))
}

pub(super) fn attached_policy(arn: &str) -> Tree {
    let name = arn.rsplit('/').next().unwrap_or_default();
    Tree::Struct(vec![("PolicyName", name.into()), ("PolicyArn", arn.into())])
}

/// `/division/` of `arn:aws:iam::1:policy/division/name`.
pub(super) fn path_of(arn: &str) -> &str {
    let resource = arn
        .split_once(":policy")
        .map_or("/", |(_, resource)| resource);
    resource
        .rfind('/')
        .and_then(|end| resource.get(..=end))
        .unwrap_or("/")
}

/// The three lists are not paged: an account's quotas bound them.
pub(super) fn entities(context: &IamContext<'_>) -> Result<Decided, IamError> {
    let arn = context.params().arn("PolicyArn")?;
    context.authorize("iam:ListEntitiesForPolicy", arn, |_| {})?;
    // Only to refuse a policy that does not exist.
    if aws_policies::find(arn).is_none() {
        write::policy(context.view, context.account(), arn)?;
    }
    let prefix = context.params().path_prefix()?;
    let as_boundary = context.params().get("PolicyUsageFilter") == Some("PermissionsBoundary");
    let mut users = Vec::new();
    let mut groups = Vec::new();
    let mut roles = Vec::new();
    for owner in owner::all(context.view, context.account()) {
        let used = if as_boundary {
            owner.boundary() == Some(arn)
        } else {
            owner.attached().contains(arn)
        };
        if !used || !owner.path().starts_with(prefix) {
            continue;
        }
        let (list, name, id) = match &owner {
            Owner::User(_) => (&mut users, "UserName", "UserId"),
            Owner::Group(_) => (&mut groups, "GroupName", "GroupId"),
            Owner::Role(_) => (&mut roles, "RoleName", "RoleId"),
        };
        list.push(Tree::Struct(vec![
            (name, owner.name().into()),
            (id, owner.id().into()),
        ]));
    }
    let wanted = |kind: &str| {
        context
            .params()
            .get("EntityFilter")
            .is_none_or(|filter| filter == kind)
    };
    let kept = |kind, list| if wanted(kind) { list } else { Vec::new() };
    Ok(Decided::Answer(Some(Tree::Struct(vec![
        ("PolicyGroups", Tree::List(kept("Group", groups))),
        ("PolicyUsers", Tree::List(kept("User", users))),
        ("PolicyRoles", Tree::List(kept("Role", roles))),
        ("IsTruncated", Tree::text(false)),
    ]))))
}
