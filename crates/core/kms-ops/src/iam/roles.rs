//! Roles and who may assume them [IAM:API].

use kms_state::{IdentityKey, IdentityRecord, TrustPolicy, iam::Role};
use std::collections::{BTreeMap, BTreeSet};

use super::{
    IamError, Tree, boundaries,
    call::{Decided, IamContext},
    ids::{self, Kind},
    inline_policies::{encoded, size},
    instance_profiles,
    owner::{OwnerKind, check_modifiable},
    page::page,
    params::{DESCRIPTION, DOCUMENT, NAME},
    tags, trust,
    write::{self, Change},
};
use crate::Env;

/// Most roles of an account, and most characters of a trust policy, white space left out
/// [IAM:limits].
const MOST_ROLES: usize = 1000;
const MOST_TRUST_CHARS: usize = 2048;
/// Length of a session in seconds: least, most, default.
const SESSION_S: (u32, u32, u32) = (3600, 43_200, 3600);

/// The longest session of a role of which nobody says anything else.
pub(super) fn role_duration_default() -> u32 {
    SESSION_S.2
}

fn trust_document(context: &IamContext<'_>, name: &str) -> Result<TrustPolicy, IamError> {
    let document = context.params().required(name, &DOCUMENT)?;
    let policy = trust::checked(context, document)?;
    match size(document) > MOST_TRUST_CHARS {
        true => Err(IamError::LimitExceeded(format!(
            "Cannot exceed quota for ACLSizePerRole: {MOST_TRUST_CHARS}"
        ))),
        false => Ok(policy),
    }
}

pub(super) fn create(context: &IamContext<'_>, env: &mut Env<'_>) -> Result<Decided, IamError> {
    let params = context.params();
    let account = context.account();
    let name = params.required("RoleName", &NAME)?;
    let path = params.path("Path")?.unwrap_or("/");
    let tags = params.tags("Tags")?;
    let boundary = boundaries::requested(context)?;
    let description = params
        .optional("Description", &DESCRIPTION)?
        .unwrap_or_default();
    let max_session_s = params
        .number("MaxSessionDuration", SESSION_S.0, SESSION_S.1)?
        .unwrap_or(SESSION_S.2);
    let arn = format!("arn:aws:iam::{account}:role{path}{name}");
    context.authorize_creation("Role", &arn, &tags, boundary)?;
    let trust_policy = trust_document(context, "AssumeRolePolicyDocument")?;
    if context.view.identity().role(account, name).is_some() {
        return Err(IamError::exists("Role", name));
    }
    if context
        .view
        .identity()
        .from(&IdentityKey::role(account, ""))
        .count()
        >= MOST_ROLES
        // The account of a twin may have had its quota raised.
        && !context.is_twin
    {
        return Err(IamError::LimitExceeded(format!(
            "Cannot exceed quota for RolesPerAccount: {MOST_ROLES}"
        )));
    }
    let mut change = Change::new();
    let role = Role {
        account,
        path: path.into(),
        name: name.into(),
        id: ids::given_or_drawn(context, Kind::Role, env.entropy)?,
        created_at: context.now(),
        trust_policy,
        description: description.into(),
        max_session_s,
        inline_policies: BTreeMap::new(),
        attached_policies: BTreeSet::new(),
        // Counted in the same change, so that the policy cannot be deleted while the role has it.
        boundary: boundaries::use_policy(context, &mut change, boundary)?,
        tags,
    };
    Ok(put(context, change, role, Some(Detail::Created)))
}

pub(super) fn put(
    context: &IamContext<'_>,
    mut change: Change,
    role: Role,
    detail: Option<Detail>,
) -> Decided {
    let answer = detail.map(|detail| Tree::Struct(vec![("Role", shown(context, &role, detail))]));
    change.put(context.view, IdentityRecord::Role(role));
    Decided::Change(change, answer)
}

/// Which members of a role a response has.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Detail {
    Whole,
    /// Without description and maximum session duration.
    Created,
    /// Without tags and boundary.
    Listed,
    /// Without all four.
    Basic,
}

/// The use of roles is not tracked, so every role looks unused.
pub(super) fn last_used() -> (&'static str, Tree) {
    ("RoleLastUsed", Tree::Struct(Vec::new()))
}

pub(super) fn shown(context: &IamContext<'_>, role: &Role, detail: Detail) -> Tree {
    let trust_policy = trust::shown(context.view, role);
    let mut members = vec![
        ("Path", role.path.as_str().into()),
        ("RoleName", role.name.as_str().into()),
        ("RoleId", role.id.as_str().into()),
        ("Arn", role.arn().into()),
        ("CreateDate", role.created_at.into()),
        ("AssumeRolePolicyDocument", encoded(&trust_policy).into()),
    ];
    if matches!(detail, Detail::Whole | Detail::Listed) {
        members.extend(
            (!role.description.is_empty())
                .then(|| ("Description", role.description.as_str().into())),
        );
        members.push(("MaxSessionDuration", Tree::text(role.max_session_s)));
    }
    if matches!(detail, Detail::Whole | Detail::Created) {
        members.extend(role.boundary.as_deref().map(boundaries::shown));
        members.extend((!role.tags.is_empty()).then(|| ("Tags", tags::shown(&role.tags))));
    }
    Tree::Struct(members)
}

fn authorized<'a>(context: &IamContext<'a>, action: &str) -> Result<&'a Role, IamError> {
    let name = context.params().required("RoleName", &NAME)?;
    context.authorize(action, &OwnerKind::Role.arn(context, name), |_| {})?;
    let role = write::role(context.view, context.account(), name)?;
    if !context.call.action.is_read() {
        check_modifiable(&role.path, &role.name)?;
    }
    Ok(role)
}

pub(super) fn get(context: &IamContext<'_>) -> Result<Decided, IamError> {
    let role = authorized(context, "iam:GetRole")?;
    Ok(Decided::Answer(Some(Tree::Struct(vec![(
        "Role",
        shown(context, role, Detail::Whole).with([last_used()]),
    )]))))
}

pub(super) fn list(context: &IamContext<'_>) -> Result<Decided, IamError> {
    let prefix = context.params().path_prefix()?;
    context.authorize(
        "iam:ListRoles",
        &format!("arn:aws:iam::{}:role/*", context.account()),
        |_| {},
    )?;
    let first = IdentityKey::role(context.account(), "");
    let roles = context
        .view
        .identity()
        .from(&first)
        .filter_map(|record| match record {
            IdentityRecord::Role(role) if role.path.starts_with(prefix) => Some((
                role.name.to_lowercase(),
                shown(context, role, Detail::Listed),
            )),
            _ => None,
        });
    Ok(Decided::Answer(Some(page(context, "Roles", roles)?)))
}

pub(super) fn update(context: &IamContext<'_>) -> Result<Decided, IamError> {
    let mut role = authorized(context, "iam:UpdateRole")?.clone();
    if let Some(description) = context.params().optional("Description", &DESCRIPTION)? {
        role.description = description.into();
    }
    let longest = context
        .params()
        .number("MaxSessionDuration", SESSION_S.0, SESSION_S.1)?;
    role.max_session_s = longest.unwrap_or(role.max_session_s);
    let Decided::Change(change, _) = put(context, Change::new(), role, None) else {
        return Err(IamError::Internal("a put is a change"));
    };
    // [IAM:model]: UpdateRole has an output shape without members, so a result element is expected.
    Ok(Decided::Change(change, Some(Tree::Struct(Vec::new()))))
}

pub(super) fn update_description(context: &IamContext<'_>) -> Result<Decided, IamError> {
    let mut role = authorized(context, "iam:UpdateRoleDescription")?.clone();
    role.description = context
        .params()
        .required("Description", &DESCRIPTION)?
        .into();
    Ok(put(context, Change::new(), role, Some(Detail::Whole)))
}

pub(super) fn update_trust(context: &IamContext<'_>) -> Result<Decided, IamError> {
    let role = authorized(context, "iam:UpdateAssumeRolePolicy")?.clone();
    let trust_policy = trust_document(context, "PolicyDocument")?;
    Ok(put(
        context,
        Change::new(),
        Role {
            trust_policy,
            ..role
        },
        None,
    ))
}

pub(super) fn delete(context: &IamContext<'_>) -> Result<Decided, IamError> {
    let role = authorized(context, "iam:DeleteRole")?;
    let conflict = |text: &str| Err(IamError::DeleteConflict(text.into()));
    if !role.attached_policies.is_empty() {
        return conflict("Cannot delete entity, must detach all policies first.");
    }
    if !role.inline_policies.is_empty() {
        return conflict("Cannot delete entity, must delete policies first.");
    }
    if context.has_profile_in_emulator()
        || instance_profiles::of_role(context, &role.name)
            .next()
            .is_some()
    {
        return conflict("Cannot delete entity, must remove roles from instance profile first.");
    }
    let mut change = Change::new();
    boundaries::release_policy(context, &mut change, role.boundary.as_deref())?;
    // Ends the role's sessions as well: their role is looked up at every call (B1).
    change.delete(context.view, IdentityKey::role(role.account, &role.name));
    Ok(Decided::Change(change, None))
}
