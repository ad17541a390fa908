//! CreatePolicy, GetPolicy, ListPolicies, DeletePolicy [IAM:API].

use kms_policy::PolicyKind;
use kms_state::{
    IdentityKey, IdentityRecord,
    iam::{ManagedPolicy, PolicyVersion},
};
use kms_types::Timestamp;
use std::collections::BTreeMap;

use super::{
    IamError, Tree,
    attachments::{AwsPolicyUses, path_of, uses_of_aws},
    call::{Decided, IamContext},
    ids::{self, Kind},
    inline_policies::{check, size},
    page::page,
    params::{DESCRIPTION, DOCUMENT, LONG_NAME},
    tags,
    write::{self, Change},
};
use crate::{
    Env,
    authorization::aws_policies::{self, AwsPolicy},
};

/// Most characters of a managed policy, white space left out, and most policies of an account
/// [IAM:limits].
const MOST_CHARS: usize = 6144;
const MOST_POLICIES: usize = 1500;

/// A document that a managed policy may have.
pub(super) fn document<'a>(context: &IamContext<'a>) -> Result<&'a str, IamError> {
    let document = context.params().required("PolicyDocument", &DOCUMENT)?;
    check(document, PolicyKind::Identity)?;
    match size(document) > MOST_CHARS {
        true => Err(IamError::LimitExceeded(format!(
            "Cannot exceed quota for PolicySize: {MOST_CHARS}"
        ))),
        false => Ok(document),
    }
}

pub(super) fn create(context: &IamContext<'_>, env: &mut Env<'_>) -> Result<Decided, IamError> {
    let params = context.params();
    let account = context.account();
    let name = params.required("PolicyName", &LONG_NAME)?;
    let path = params.path("Path")?.unwrap_or("/");
    let description = params
        .optional("Description", &DESCRIPTION)?
        .unwrap_or_default();
    let tags = params.tags("Tags")?;
    let arn = format!("arn:aws:iam::{account}:policy{path}{name}");
    context.authorize_creation("Policy", &arn, &tags, None)?;
    let document = document(context)?;
    let key = IdentityKey::policy(account, name);
    if context.view.identity().stored(&key).is_some() {
        return Err(IamError::EntityAlreadyExists(format!(
            "A policy called {name} already exists. Duplicate names are not allowed."
        )));
    }
    if context
        .view
        .identity()
        .from(&IdentityKey::policy(account, ""))
        .count()
        >= MOST_POLICIES
    {
        return Err(IamError::LimitExceeded(format!(
            "Cannot exceed quota for PoliciesPerAccount: {MOST_POLICIES}"
        )));
    }
    let first = PolicyVersion {
        document: document.into(),
        created_at: context.now(),
    };
    let policy = ManagedPolicy {
        account,
        path: path.into(),
        name: name.into(),
        id: ids::draw(Kind::Policy, env.entropy),
        description: description.into(),
        created_at: context.now(),
        updated_at: context.now(),
        default_version: 1,
        next_version: 2,
        versions: BTreeMap::from([(1, first)]),
        tags,
        attachments: 0,
        boundary_uses: 0,
    };
    let answer = Tree::Struct(vec![("Policy", shown(&policy, Detail::Created))]);
    let mut change = Change::new();
    change.put(context.view, IdentityRecord::Policy(policy));
    Ok(Decided::Change(change, Some(answer)))
}

/// Lists leave description and tags out.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Detail {
    Whole,
    /// Without an empty list of tags.
    Created,
    Listed,
}

pub(super) fn shown(policy: &ManagedPolicy, detail: Detail) -> Tree {
    let mut members = vec![
        ("PolicyName", policy.name.as_str().into()),
        ("PolicyId", policy.id.as_str().into()),
        ("Arn", policy.arn().into()),
        ("Path", policy.path.as_str().into()),
        (
            "DefaultVersionId",
            format!("v{}", policy.default_version).into(),
        ),
        ("AttachmentCount", Tree::text(policy.attachments)),
        (
            "PermissionsBoundaryUsageCount",
            Tree::text(policy.boundary_uses),
        ),
        ("IsAttachable", Tree::text(true)),
    ];
    let description = (detail != Detail::Listed && !policy.description.is_empty())
        .then(|| ("Description", policy.description.as_str().into()));
    members.extend(description);
    members.push(("CreateDate", policy.created_at.into()));
    members.push(("UpdateDate", policy.updated_at.into()));
    members.extend(
        (detail == Detail::Whole || detail == Detail::Created && !policy.tags.is_empty())
            .then(|| ("Tags", tags::shown(&policy.tags))),
    );
    Tree::Struct(members)
}

/// A policy that comes with every account.
pub(super) fn of_aws(policy: &AwsPolicy, uses: &AwsPolicyUses) -> Tree {
    let (attachments, boundary_uses) = uses.get(policy.arn).copied().unwrap_or_default();
    Tree::Struct(vec![
        ("PolicyName", policy.name.into()),
        ("PolicyId", policy.id.into()),
        ("Arn", policy.arn.into()),
        ("Path", path_of(policy.arn).into()),
        ("DefaultVersionId", "v1".into()),
        ("AttachmentCount", Tree::text(attachments)),
        ("PermissionsBoundaryUsageCount", Tree::text(boundary_uses)),
        ("IsAttachable", Tree::text(true)),
        ("CreateDate", Timestamp::default().into()),
        ("UpdateDate", Timestamp::default().into()),
    ])
}

pub(super) fn get(context: &IamContext<'_>) -> Result<Decided, IamError> {
    let arn = context.params().arn("PolicyArn")?;
    context.authorize("iam:GetPolicy", arn, |_| {})?;
    let policy = match aws_policies::find(arn) {
        Some(policy) => {
            of_aws(policy, &uses_of_aws(context)).with([("Tags", Tree::List(Vec::new()))])
        }
        None => shown(
            write::policy(context.view, context.account(), arn)?,
            Detail::Whole,
        ),
    };
    Ok(Decided::Answer(Some(Tree::Struct(vec![(
        "Policy", policy,
    )]))))
}

pub(super) fn list(context: &IamContext<'_>) -> Result<Decided, IamError> {
    let prefix = context.params().path_prefix()?;
    context.authorize("iam:ListPolicies", "*", |_| {})?;
    let only_attached = context.params().flag("OnlyAttached")?;
    let scope = context.params().get("Scope").unwrap_or("All");
    let uses = uses_of_aws(context);
    let aws = aws_policies::all().enumerate().filter(|(_, policy)| {
        let is_attached = uses
            .get(policy.arn)
            .is_some_and(|(attachments, _)| *attachments > 0);
        scope != "Local"
            && path_of(policy.arn).starts_with(prefix)
            && (is_attached || !only_attached)
    });
    // Markers grow along the list: their first character puts the account's own policies first.
    let aws = aws.map(|(index, policy)| (format!("2{index:04}"), of_aws(policy, &uses)));
    let first = IdentityKey::policy(context.account(), "");
    let own = context
        .view
        .identity()
        .from(&first)
        .filter_map(|record| match record {
            IdentityRecord::Policy(policy)
                if scope != "AWS"
                    && policy.path.starts_with(prefix)
                    && (!only_attached || policy.attachments > 0) =>
            {
                Some((
                    format!("1{}", policy.name.to_lowercase()),
                    shown(policy, Detail::Listed),
                ))
            }
            _ => None,
        });
    Ok(Decided::Answer(Some(page(
        context,
        "Policies",
        own.chain(aws),
    )?)))
}

pub(super) fn delete(context: &IamContext<'_>) -> Result<Decided, IamError> {
    let arn = context.params().arn("PolicyArn")?;
    context.authorize("iam:DeletePolicy", arn, |_| {})?;
    let policy = write::policy(context.view, context.account(), arn)?;
    // The counts are in the record that goes. Who attaches the policy meanwhile changes it, and
    // this call is decided again.
    if policy.attachments > 0 || policy.boundary_uses > 0 {
        return Err(IamError::DeleteConflict(
            "Cannot delete a policy attached to entities.".into(),
        ));
    }
    if policy.versions.len() > 1 {
        return Err(IamError::DeleteConflict(
            "This policy has more than one version. Before you delete a policy, you must delete \
             the policy's versions. The default version is deleted with the policy."
                .into(),
        ));
    }
    let mut change = Change::new();
    change.delete(
        context.view,
        IdentityKey::policy(policy.account, &policy.name),
    );
    Ok(Decided::Change(change, None))
}
