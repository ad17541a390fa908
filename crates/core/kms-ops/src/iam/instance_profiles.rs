//! Instance profiles [IAM:API], which tools such as Ansible create with every role. They decide no
//! request, and only local clusters have them: all their Regions run one release.

use kms_state::{IdentityKey, IdentityRecord, Level, iam::InstanceProfile};

use super::{
    IamError, Tree,
    call::{Decided, IamContext},
    ids::{self, Kind},
    owner::OwnerKind,
    page::page,
    params::{LONG_NAME, NAME},
    resource::add_resource_tags,
    roles, tags,
    write::{self, Change},
};
use crate::Env;

/// [IAM:limits]
const MAX_PROFILES: usize = 1000;
const NAME_PARAMETER: &str = "InstanceProfileName";

pub(super) fn create(context: &IamContext<'_>, env: &mut Env<'_>) -> Result<Decided, IamError> {
    require_support(context, env)?;
    let params = context.params();
    let profile = InstanceProfile {
        account: context.account(),
        path: params.path("Path")?.unwrap_or("/").into(),
        name: params.required(NAME_PARAMETER, &LONG_NAME)?.into(),
        id: ids::draw(Kind::InstanceProfile, env.entropy),
        created_at: context.now(),
        role: None,
        tags: params.tags("Tags")?,
    };
    context.authorize_creation("InstanceProfile", &profile.arn(), &profile.tags, None)?;
    if find(context, &profile.name).is_some() {
        return Err(IamError::exists("Instance Profile", &profile.name));
    } else if all(context).count() >= MAX_PROFILES {
        return Err(IamError::LimitExceeded(format!(
            "Cannot exceed quota for InstanceProfilesPerAccount: {MAX_PROFILES}"
        )));
    }
    let response = Tree::Struct(vec![("InstanceProfile", shown(context, &profile))]);
    let mut change = Change::new();
    change.put(context.view, IdentityRecord::InstanceProfile(profile));
    Ok(Decided::Change(change, Some(response)))
}

pub(super) fn get(context: &IamContext<'_>, env: &mut Env<'_>) -> Result<Decided, IamError> {
    let profile = shown(context, authorized(context, env)?);
    Ok(Decided::Answer(Some(Tree::Struct(vec![(
        "InstanceProfile",
        profile,
    )]))))
}

pub(super) fn list(context: &IamContext<'_>, env: &mut Env<'_>) -> Result<Decided, IamError> {
    require_support(context, env)?;
    let prefix = context.params().path_prefix()?;
    let resource = format!("arn:aws:iam::{}:instance-profile/*", context.account());
    context.authorize("iam:ListInstanceProfiles", &resource, |_| {})?;
    listed(
        context,
        all(context).filter(|it| it.path.starts_with(prefix)),
    )
}

/// Every deployment serves this, because tools ask before they delete a role.
pub(super) fn list_for_role(context: &IamContext<'_>) -> Result<Decided, IamError> {
    let role = OwnerKind::Role.authorized(context, "iam:ListInstanceProfilesForRole")?;
    listed(context, of_role(context, role.name()))
}

pub(super) fn add_role(context: &IamContext<'_>, env: &mut Env<'_>) -> Result<Decided, IamError> {
    let mut profile = authorized(context, env)?.clone();
    let name = context.params().required("RoleName", &NAME)?;
    context.authorize("iam:PassRole", &OwnerKind::Role.arn(context, name), |_| {})?;
    let role = write::role(context.view, context.account(), name)?;
    if profile.role.replace(role.name.clone()).is_some() {
        return Err(IamError::LimitExceeded(
            "Cannot exceed quota for InstanceSessionsPerInstanceProfile: 1".into(),
        ));
    }
    let mut change = Change::new();
    // Writing the role makes a concurrent DeleteRole decide again.
    change.put(context.view, IdentityRecord::Role(role.clone()));
    change.put(context.view, IdentityRecord::InstanceProfile(profile));
    Ok(Decided::Change(change, None))
}

pub(super) fn remove_role(
    context: &IamContext<'_>,
    env: &mut Env<'_>,
) -> Result<Decided, IamError> {
    let mut profile = authorized(context, env)?.clone();
    let name = context.params().required("RoleName", &NAME)?;
    let removed = profile.role.take_if(|it| it.eq_ignore_ascii_case(name));
    removed.ok_or_else(|| IamError::missing("role", name))?;
    let mut change = Change::new();
    change.put(context.view, IdentityRecord::InstanceProfile(profile));
    Ok(Decided::Change(change, None))
}

pub(super) fn delete(context: &IamContext<'_>, env: &mut Env<'_>) -> Result<Decided, IamError> {
    let profile = authorized(context, env)?;
    if profile.role.is_some() {
        return Err(IamError::DeleteConflict(
            "Cannot delete entity, must remove roles from instance profile first.".into(),
        ));
    }
    let mut change = Change::new();
    change.delete(
        context.view,
        IdentityKey::instance_profile(profile.account, &profile.name),
    );
    Ok(Decided::Change(change, None))
}

pub(super) fn of_role<'a>(
    context: &IamContext<'a>,
    role: &str,
) -> impl Iterator<Item = &'a InstanceProfile> {
    all(context).filter(move |it| it.role.as_deref() == Some(role))
}

pub(super) fn shown(context: &IamContext<'_>, profile: &InstanceProfile) -> Tree {
    let identity = context.view.identity();
    let role = profile
        .role
        .iter()
        .filter_map(|it| identity.role(profile.account, it));
    let role = role.map(|it| roles::shown(context, it, roles::Detail::Basic));
    Tree::Struct(vec![
        ("Path", profile.path.as_str().into()),
        (NAME_PARAMETER, profile.name.as_str().into()),
        ("InstanceProfileId", profile.id.as_str().into()),
        ("Arn", profile.arn().into()),
        ("CreateDate", profile.created_at.into()),
        ("Roles", Tree::List(role.collect())),
        ("Tags", tags::shown(&profile.tags)),
    ])
}

fn require_support(context: &IamContext<'_>, env: &Env<'_>) -> Result<(), IamError> {
    match env.settings.is_local && context.view.level() >= Level::INSTANCE_PROFILES {
        true => Ok(()),
        false => Err(IamError::InvalidAction(context.call.action.name().into())),
    }
}

fn authorized<'a>(
    context: &IamContext<'a>,
    env: &Env<'_>,
) -> Result<&'a InstanceProfile, IamError> {
    require_support(context, env)?;
    let name = context.params().required(NAME_PARAMETER, &LONG_NAME)?;
    let found = find(context, name);
    let absent = || format!("arn:aws:iam::{}:instance-profile/{name}", context.account());
    let action = format!("iam:{}", context.call.action.name());
    let arn = found.map_or_else(absent, InstanceProfile::arn);
    context.authorize(&action, &arn, |conditions| {
        if let Some(profile) = found {
            add_resource_tags(conditions, &arn, &profile.tags);
        }
    })?;
    found.ok_or_else(|| IamError::NoSuchEntity(format!("Instance Profile {name} cannot be found.")))
}

fn find<'a>(context: &IamContext<'a>, name: &str) -> Option<&'a InstanceProfile> {
    all(context).find(|it| it.name.eq_ignore_ascii_case(name))
}

fn all<'a>(context: &IamContext<'a>) -> impl Iterator<Item = &'a InstanceProfile> + use<'a> {
    let first = IdentityKey::instance_profile(context.account(), "");
    let records = Vec::from_iter(context.view.identity().from(&first));
    records.into_iter().filter_map(|record| match record {
        IdentityRecord::InstanceProfile(profile) => Some(profile),
        _ => None,
    })
}

fn listed<'a>(
    context: &IamContext<'_>,
    profiles: impl Iterator<Item = &'a InstanceProfile>,
) -> Result<Decided, IamError> {
    let items = profiles.map(|it| (it.name.to_lowercase(), shown(context, it)));
    Ok(Decided::Answer(Some(page(
        context,
        "InstanceProfiles",
        items,
    )?)))
}
