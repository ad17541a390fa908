//! CreateUser, GetUser, ListUsers, UpdateUser, DeleteUser [IAM:API].

use kms_policy::Target;
use kms_state::{
    IdentityKey, IdentityRecord,
    iam::{AccessKeyOwner, Group, User},
};
use kms_types::Principal;
use std::collections::{BTreeMap, BTreeSet};

use super::{
    IamError, Tree, boundaries,
    call::{Decided, IamContext},
    ids::{self, Kind},
    owner::OwnerKind,
    page::page,
    params::{LONG_NAME, NAME},
    tags,
    write::{self, Change},
};
use crate::Env;

/// Most users of an account [IAM:limits].
const MOST_USERS: usize = 5000;

pub(super) fn create(context: &IamContext<'_>, env: &mut Env<'_>) -> Result<Decided, IamError> {
    let params = context.params();
    let account = context.account();
    let name = params.required("UserName", &NAME)?;
    let path = params.path("Path")?.unwrap_or("/");
    let tags = params.tags("Tags")?;
    let boundary = boundaries::requested(context)?;
    let arn = format!("arn:aws:iam::{account}:user{path}{name}");
    // With what the user begins with: a policy may demand tags or a boundary.
    context.authorize_creation("User", &arn, &tags, boundary)?;
    if context.view.identity().user(account, name).is_some() {
        return Err(IamError::exists("User", name));
    }
    if context
        .view
        .identity()
        .from(&IdentityKey::user(account, ""))
        .count()
        >= MOST_USERS
    {
        return Err(IamError::LimitExceeded(format!(
            "Cannot exceed quota for UsersPerAccount: {MOST_USERS}"
        )));
    }
    let mut change = Change::new();
    let user = User {
        account,
        path: path.into(),
        name: name.into(),
        id: ids::given_or_drawn(context, Kind::User, env.entropy)?,
        created_at: context.now(),
        inline_policies: BTreeMap::new(),
        attached_policies: BTreeSet::new(),
        boundary: boundaries::use_policy(context, &mut change, boundary)?,
        tags,
        groups: BTreeSet::new(),
        access_keys: BTreeSet::new(),
    };
    let answer = Tree::Struct(vec![("User", shown(&user, Detail::Whole))]);
    change.put(context.view, IdentityRecord::User(user));
    Ok(Decided::Change(change, Some(answer)))
}

/// Lists leave tags and boundaries out.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Detail {
    Whole,
    Listed,
}

pub(super) fn shown(user: &User, detail: Detail) -> Tree {
    let mut members = vec![
        ("Path", user.path.as_str().into()),
        ("UserName", user.name.as_str().into()),
        ("UserId", user.id.as_str().into()),
        ("Arn", user.arn().into()),
        ("CreateDate", user.created_at.into()),
    ];
    if detail == Detail::Whole {
        members.extend(user.boundary.as_deref().map(boundaries::shown));
        members.extend((!user.tags.is_empty()).then(|| ("Tags", tags::shown(&user.tags))));
    }
    Tree::Struct(members)
}

/// The user that the call names, or the calling user.
pub(super) fn named_or_caller(context: &IamContext<'_>) -> Result<Option<String>, IamError> {
    match (
        context.params().optional("UserName", &LONG_NAME)?,
        &context.call.caller,
    ) {
        (Some(name), _) => Ok(Some(name.into())),
        (None, Principal::User(user)) => Ok(Some(user.name.clone())),
        (None, Principal::Root { .. }) => Ok(None),
        (None, _) => Err(IamError::Validation(
            "Must specify userName when calling with non-User credentials".into(),
        )),
    }
}

pub(super) fn get(context: &IamContext<'_>) -> Result<Decided, IamError> {
    let user = match named_or_caller(context)? {
        Some(name) => {
            context.authorize("iam:GetUser", &OwnerKind::User.arn(context, &name), |_| {})?;
            shown(
                write::user(context.view, context.account(), &name)?,
                Detail::Whole,
            )
        }
        // Roots have no record, and may always look at themselves.
        None => root(context),
    };
    Ok(Decided::Answer(Some(Tree::Struct(vec![("User", user)]))))
}

/// The root of the account, as AWS shows it.
fn root(context: &IamContext<'_>) -> Tree {
    Tree::Struct(vec![
        ("Path", "/".into()),
        ("UserName", "root".into()),
        ("UserId", Tree::text(context.account())),
        ("Arn", context.account().root_arn().into()),
        ("CreateDate", kms_types::Timestamp::default().into()),
    ])
}

pub(super) fn list(context: &IamContext<'_>) -> Result<Decided, IamError> {
    let prefix = context.params().path_prefix()?;
    context.authorize(
        "iam:ListUsers",
        &format!("arn:aws:iam::{}:user/*", context.account()),
        |_| {},
    )?;
    let first = IdentityKey::user(context.account(), "");
    let users = context
        .view
        .identity()
        .from(&first)
        .filter_map(|record| match record {
            IdentityRecord::User(user) if user.path.starts_with(prefix) => {
                Some((user.name.to_lowercase(), shown(user, Detail::Listed)))
            }
            _ => None,
        });
    Ok(Decided::Answer(Some(page(context, "Users", users)?)))
}

/// A new name is a new record; policies keep meaning the same user, by its unique id.
pub(super) fn update(context: &IamContext<'_>) -> Result<Decided, IamError> {
    let view = context.view;
    let account = context.account();
    let name = context.params().required("UserName", &LONG_NAME)?;
    let new_name = context.params().optional("NewUserName", &NAME)?;
    let new_path = context.params().path("NewPath")?;
    context.authorize(
        "iam:UpdateUser",
        &OwnerKind::User.arn(context, name),
        |_| {},
    )?;
    let old = write::user(view, account, name)?;
    let mut user = old.clone();
    user.path = new_path.map_or(user.path, str::to_owned);
    user.name = new_name.map_or(user.name, str::to_owned);
    // On the new name too: else a rename could lead out of what the caller is allowed to change.
    // The user keeps its tags, so conditions see the same under both names.
    let conditions = context.conditions_on("iam:UpdateUser", &old.arn());
    let resource = &user.arn();
    context.decide(
        "iam:UpdateUser",
        resource,
        Target::Plain { resource },
        &conditions,
    )?;
    let from = IdentityKey::user(account, &old.name);
    let to = IdentityKey::user(account, &user.name);
    let mut change = Change::new();
    // Records are found without regard to case: a name that changes only its case stays in place.
    if from != to {
        if view.identity().stored(&to).is_some() {
            return Err(IamError::exists("User", &user.name));
        }
        change.delete(view, from);
        // Groups list their members by name.
        for group in groups_of(context, old) {
            change.put(
                view,
                IdentityRecord::Group(renamed(group, &old.name, &user.name)),
            );
        }
    }
    change.put(view, IdentityRecord::User(user));
    Ok(Decided::Change(change, None))
}

fn groups_of<'a>(context: &IamContext<'a>, user: &User) -> Vec<&'a Group> {
    user.groups
        .iter()
        .filter_map(|group| context.view.identity().group(user.account, group))
        .collect()
}

fn renamed(group: &Group, from: &str, to: &str) -> Group {
    let mut group = group.clone();
    group.members.remove(&from.to_lowercase());
    group.members.insert(to.to_lowercase());
    group
}

/// Everything that hangs on a user must go first, as in AWS.
pub(super) fn delete(context: &IamContext<'_>) -> Result<Decided, IamError> {
    let name = context.params().required("UserName", &LONG_NAME)?;
    context.authorize(
        "iam:DeleteUser",
        &OwnerKind::User.arn(context, name),
        |_| {},
    )?;
    let user = write::user(context.view, context.account(), name)?;
    let left = [
        (!user.access_keys.is_empty(), "access keys"),
        (!user.inline_policies.is_empty(), "policies"),
        (!user.attached_policies.is_empty(), "attached policies"),
        (!user.groups.is_empty(), "group memberships"),
        (context.has_profile_in_emulator(), "login profile"),
    ];
    if let Some((_, what)) = left.iter().find(|(there, _)| *there) {
        let text = match *what {
            "policies" => "Cannot delete entity, must delete policies first.".to_owned(),
            "attached policies" => {
                "Cannot delete entity, must detach all policies first.".to_owned()
            }
            "group memberships" => {
                "Cannot delete entity, must remove users from group first.".to_owned()
            }
            other => format!("Cannot delete entity, must delete {other} first."),
        };
        return Err(IamError::DeleteConflict(text));
    }
    let mut change = Change::new();
    boundaries::release_policy(context, &mut change, user.boundary.as_deref())?;
    change.delete(context.view, IdentityKey::user(user.account, &user.name));
    Ok(Decided::Change(change, None))
}

/// The name of an access key's owner as lists show it; roots have none.
pub(super) fn owner_name(context: &IamContext<'_>, owner: &AccessKeyOwner) -> Option<String> {
    match owner {
        AccessKeyOwner::Root => None,
        AccessKeyOwner::User(id) => context
            .view
            .identity()
            .user_by_id(id)
            .map(|user| user.name.clone()),
    }
}
