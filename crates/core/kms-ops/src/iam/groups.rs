//! Groups and who is in them [IAM:API].

use kms_state::{
    IdentityKey, IdentityRecord,
    iam::{Group, User},
};
use std::collections::{BTreeMap, BTreeSet};

use super::{
    IamError, Tree,
    call::{Decided, IamContext},
    ids::{self, Kind},
    owner::OwnerKind,
    page::page,
    params::LONG_NAME,
    users::{self, Detail},
    write::{self, Change},
};
use crate::Env;

/// Most groups of an account, and most groups that a user is in [IAM:limits].
const MOST_GROUPS: usize = 300;
const MOST_PER_USER: usize = 10;

pub(super) fn create(context: &IamContext<'_>, env: &mut Env<'_>) -> Result<Decided, IamError> {
    let params = context.params();
    let account = context.account();
    let name = params.required("GroupName", &LONG_NAME)?;
    let path = params.path("Path")?.unwrap_or("/");
    context.authorize(
        "iam:CreateGroup",
        &format!("arn:aws:iam::{account}:group{path}{name}"),
        |_| {},
    )?;
    if context.view.identity().group(account, name).is_some() {
        return Err(IamError::exists("Group", name));
    }
    if context
        .view
        .identity()
        .from(&IdentityKey::group(account, ""))
        .count()
        >= MOST_GROUPS
    {
        return Err(IamError::LimitExceeded(format!(
            "Cannot exceed quota for GroupsPerAccount: {MOST_GROUPS}"
        )));
    }
    let group = Group {
        account,
        path: path.into(),
        name: name.into(),
        id: ids::draw(Kind::Group, env.entropy),
        created_at: context.now(),
        inline_policies: BTreeMap::new(),
        attached_policies: BTreeSet::new(),
        members: BTreeSet::new(),
    };
    let answer = Tree::Struct(vec![("Group", shown(&group))]);
    let mut change = Change::new();
    change.put(context.view, IdentityRecord::Group(group));
    Ok(Decided::Change(change, Some(answer)))
}

pub(super) fn shown(group: &Group) -> Tree {
    Tree::Struct(vec![
        ("Path", group.path.as_str().into()),
        ("GroupName", group.name.as_str().into()),
        ("GroupId", group.id.as_str().into()),
        ("Arn", group.arn().into()),
        ("CreateDate", group.created_at.into()),
    ])
}

fn authorized<'a>(context: &IamContext<'a>, action: &str) -> Result<&'a Group, IamError> {
    let name = context.params().required("GroupName", &LONG_NAME)?;
    context.authorize(action, &OwnerKind::Group.arn(context, name), |_| {})?;
    write::group(context.view, context.account(), name)
}

pub(super) fn get(context: &IamContext<'_>) -> Result<Decided, IamError> {
    let group = authorized(context, "iam:GetGroup")?;
    let member = |name: &String| {
        let user = context.view.identity().user(group.account, name)?;
        Some((name.clone(), users::shown(user, Detail::Listed)))
    };
    let Tree::Struct(mut members) =
        page(context, "Users", group.members.iter().filter_map(member))?
    else {
        return Err(IamError::Internal("a page is a structure"));
    };
    members.insert(0, ("Group", shown(group)));
    Ok(Decided::Answer(Some(Tree::Struct(members))))
}

pub(super) fn list(context: &IamContext<'_>) -> Result<Decided, IamError> {
    let prefix = context.params().path_prefix()?;
    context.authorize(
        "iam:ListGroups",
        &format!("arn:aws:iam::{}:group/*", context.account()),
        |_| {},
    )?;
    let first = IdentityKey::group(context.account(), "");
    let groups = context
        .view
        .identity()
        .from(&first)
        .filter_map(|record| match record {
            IdentityRecord::Group(group) if group.path.starts_with(prefix) => {
                Some((group.name.to_lowercase(), shown(group)))
            }
            _ => None,
        });
    Ok(Decided::Answer(Some(page(context, "Groups", groups)?)))
}

pub(super) fn update(context: &IamContext<'_>) -> Result<Decided, IamError> {
    let view = context.view;
    let account = context.account();
    let old = authorized(context, "iam:UpdateGroup")?;
    let new_name = context.params().optional("NewGroupName", &LONG_NAME)?;
    let new_path = context.params().path("NewPath")?;
    let mut group = old.clone();
    group.path = new_path.map_or(group.path, str::to_owned);
    group.name = new_name.map_or(group.name, str::to_owned);
    // On the new name too: else a rename could lead out of what the caller is allowed to change.
    context.authorize("iam:UpdateGroup", &group.arn(), |_| {})?;
    let from = IdentityKey::group(account, &old.name);
    let to = IdentityKey::group(account, &group.name);
    let mut change = Change::new();
    // Records are found without regard to case: a name that changes only its case stays in place.
    if from != to {
        if view.identity().stored(&to).is_some() {
            return Err(IamError::exists("Group", &group.name));
        }
        change.delete(view, from);
        // Users list their groups by name, so every member is written anew.
        for user in old
            .members
            .iter()
            .filter_map(|name| view.identity().user(account, name))
        {
            let mut user = user.clone();
            user.groups.remove(&old.name.to_lowercase());
            user.groups.insert(group.name.to_lowercase());
            change.put(view, IdentityRecord::User(user));
        }
    }
    change.put(view, IdentityRecord::Group(group));
    Ok(Decided::Change(change, None))
}

pub(super) fn delete(context: &IamContext<'_>) -> Result<Decided, IamError> {
    let group = authorized(context, "iam:DeleteGroup")?;
    let conflict = |text: &str| Err(IamError::DeleteConflict(text.into()));
    if !group.members.is_empty() {
        return conflict("Cannot delete entity, must remove users from group first.");
    }
    if !group.attached_policies.is_empty() {
        return conflict("Cannot delete entity, must detach all policies first.");
    }
    if !group.inline_policies.is_empty() {
        return conflict("Cannot delete entity, must delete policies first.");
    }
    let mut change = Change::new();
    change.delete(context.view, IdentityKey::group(group.account, &group.name));
    Ok(Decided::Change(change, None))
}

/// The group that the call names and the user, both to be changed.
fn both<'a>(context: &IamContext<'a>, action: &str) -> Result<(&'a Group, &'a User), IamError> {
    let name = context.params().required("UserName", &LONG_NAME)?;
    let group = authorized(context, action)?;
    Ok((group, write::user(context.view, context.account(), name)?))
}

fn changed(context: &IamContext<'_>, group: Group, user: User) -> Decided {
    let mut change = Change::new();
    // Membership stands in both records, and changes in both at once.
    change.put(context.view, IdentityRecord::Group(group));
    change.put(context.view, IdentityRecord::User(user));
    Decided::Change(change, None)
}

pub(super) fn add(context: &IamContext<'_>) -> Result<Decided, IamError> {
    let (group, user) = both(context, "iam:AddUserToGroup")?;
    let mut group = group.clone();
    let mut user = user.clone();
    user.groups.insert(group.name.to_lowercase());
    group.members.insert(user.name.to_lowercase());
    // Counted after the insertion: whoever is in the group already may be added again.
    match user.groups.len() > MOST_PER_USER {
        true => Err(IamError::LimitExceeded(format!(
            "Cannot exceed quota for GroupsPerUser: {MOST_PER_USER}"
        ))),
        false => Ok(changed(context, group, user)),
    }
}

pub(super) fn remove(context: &IamContext<'_>) -> Result<Decided, IamError> {
    let (group, user) = both(context, "iam:RemoveUserFromGroup")?;
    let mut group = group.clone();
    let mut user = user.clone();
    if !group.members.remove(&user.name.to_lowercase()) {
        let text = format!("User {} in Group {} does not exist.", user.name, group.name);
        return Err(IamError::NoSuchEntity(text));
    }
    user.groups.remove(&group.name.to_lowercase());
    Ok(changed(context, group, user))
}

pub(super) fn of_user(context: &IamContext<'_>) -> Result<Decided, IamError> {
    let name = context.params().required("UserName", &LONG_NAME)?;
    context.authorize(
        "iam:ListGroupsForUser",
        &OwnerKind::User.arn(context, name),
        |_| {},
    )?;
    let user = write::user(context.view, context.account(), name)?;
    let group = |name: &String| {
        Some((
            name.clone(),
            shown(context.view.identity().group(user.account, name)?),
        ))
    };
    Ok(Decided::Answer(Some(page(
        context,
        "Groups",
        user.groups.iter().filter_map(group),
    )?)))
}
