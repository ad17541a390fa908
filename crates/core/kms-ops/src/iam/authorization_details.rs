//! GetAccountAuthorizationDetails: all users, groups, roles and policies of an account [IAM:API].

use kms_state::{IdentityKey, IdentityRecord, iam::ManagedPolicy};

use super::{
    IamError, Tree,
    attachments::{AwsPolicyUses, attached_policy, uses_of_aws},
    boundaries,
    call::{Decided, IamContext},
    groups,
    inline_policies::encoded,
    instance_profiles, managed_policies,
    owner::{self, Owner},
    page::page_with,
    params::violation,
    policy_versions, roles, tags, users,
};
use crate::authorization::aws_policies::{self, AwsPolicy};

const FILTERS: [&str; 5] = [
    "User",
    "Role",
    "Group",
    "LocalManagedPolicy",
    "AWSManagedPolicy",
];
const LISTS: [&str; 4] = [
    "UserDetailList",
    "GroupDetailList",
    "RoleDetailList",
    "Policies",
];

pub(super) fn get(context: &IamContext<'_>) -> Result<Decided, IamError> {
    let filters = context.params().list("Filter", "");
    if !filters.iter().all(|filter| FILTERS.contains(filter)) {
        let rule = format!(
            "Member must satisfy enum value set: [{}]",
            FILTERS.join(", ")
        );
        return Err(violation("Value at 'filter'", &rule));
    }
    context.authorize("iam:GetAccountAuthorizationDetails", "*", |_| {})?;
    let first_policy = IdentityKey::policy(context.account(), "");
    let policies = context
        .view
        .identity()
        .from(&first_policy)
        .filter_map(|record| match record {
            IdentityRecord::Policy(policy) => Some(Entity::Policy(policy)),
            _ => None,
        });
    // AWS lists only those of its own policies that the account uses.
    let uses = uses_of_aws(context);
    let aws_policies = uses.keys().filter_map(|arn| aws_policies::find(arn));
    let mut entities: Vec<_> = owner::all(context.view, context.account())
        .map(|owner| Entity::Identity(Box::new(owner)))
        .chain(policies)
        .chain(aws_policies.map(Entity::AwsPolicy))
        .filter(|entity| filters.is_empty() || filters.contains(&entity.filter_and_list().0))
        .map(|entity| (entity.sort_key(), entity))
        .collect();
    entities.sort_by(|(one, _), (other, _)| one.cmp(other));
    let response = page_with(context, entities.into_iter(), |page| {
        let list = |name| {
            let listed = page
                .iter()
                .filter(|entity| entity.filter_and_list().1 == name);
            (
                name,
                Tree::List(listed.map(|entity| entity.detail(context, &uses)).collect()),
            )
        };
        LISTS.map(list).into()
    })?;
    Ok(Decided::Answer(Some(response)))
}

enum Entity<'a> {
    Identity(Box<Owner>),
    Policy(&'a ManagedPolicy),
    AwsPolicy(&'a AwsPolicy),
}

impl Entity<'_> {
    /// Returns the filter that selects the entity, and the list of the response that holds it.
    fn filter_and_list(&self) -> (&'static str, &'static str) {
        match self {
            Self::Identity(owner) => match **owner {
                Owner::User(_) => ("User", "UserDetailList"),
                Owner::Group(_) => ("Group", "GroupDetailList"),
                Owner::Role(_) => ("Role", "RoleDetailList"),
            },
            Self::Policy(_) => ("LocalManagedPolicy", "Policies"),
            Self::AwsPolicy(_) => ("AWSManagedPolicy", "Policies"),
        }
    }

    fn sort_key(&self) -> String {
        let name = match self {
            Self::Identity(owner) => owner.name(),
            Self::Policy(policy) => &policy.name,
            Self::AwsPolicy(policy) => policy.name,
        };
        format!("{} {name}", self.filter_and_list().0)
    }

    fn detail(&self, context: &IamContext<'_>, uses: &AwsPolicyUses) -> Tree {
        let (policy, versions) = match self {
            Self::Identity(owner) => return identity_detail(context, owner),
            Self::Policy(policy) => {
                let versions = policy.versions.iter().rev();
                let versions = versions.map(|(number, version)| {
                    policy_versions::shown(policy, *number, version, true)
                });
                (
                    managed_policies::shown(policy, managed_policies::Detail::Listed),
                    versions.collect(),
                )
            }
            Self::AwsPolicy(policy) => (
                managed_policies::of_aws(policy, uses),
                vec![policy_versions::of_aws(policy, true)],
            ),
        };
        policy.with([("PolicyVersionList", Tree::List(versions))])
    }
}

fn identity_detail(context: &IamContext<'_>, owner: &Owner) -> Tree {
    let inline = owner.inline().iter().map(|(name, document)| {
        Tree::Struct(vec![
            ("PolicyName", name.as_str().into()),
            ("PolicyDocument", encoded(document.text()).into()),
        ])
    });
    let inline = Tree::List(inline.collect());
    let detail = match owner {
        Owner::User(user) => {
            // A user's record has the names of its groups in lower case.
            let groups = user
                .groups
                .iter()
                .filter_map(|name| context.view.identity().group(user.account, name));
            let names = groups.map(|group| group.name.as_str().into());
            users::shown(user, users::Detail::Listed).with([
                ("UserPolicyList", inline),
                ("GroupList", Tree::List(names.collect())),
                ("Tags", tags::shown(&user.tags)),
            ])
        }
        Owner::Group(group) => groups::shown(group).with([("GroupPolicyList", inline)]),
        Owner::Role(role) => roles::shown(context, role, roles::Detail::Basic).with([
            (
                "InstanceProfileList",
                Tree::List(
                    instance_profiles::of_role(context, &role.name)
                        .map(|it| instance_profiles::shown(context, it))
                        .collect(),
                ),
            ),
            ("RolePolicyList", inline),
            ("Tags", tags::shown(&role.tags)),
            roles::last_used(),
        ]),
    };
    let attached = owner.attached().iter().map(|arn| attached_policy(arn));
    detail
        .with([("AttachedManagedPolicies", Tree::List(attached.collect()))])
        .with(owner.boundary().map(boundaries::shown))
}
