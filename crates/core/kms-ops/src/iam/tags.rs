//! Tags of users, roles and managed policies [IAM:API].

use kms_state::{
    IdentityRecord,
    iam::{ManagedPolicy, Role, User},
};
use std::collections::BTreeMap;

use super::{
    IamError, Tree,
    authorize::add_tags,
    call::{Decided, IamContext},
    owner::OwnerKind,
    page::page,
    params::{LONG_NAME, MOST_TAGS, NAME, too_many_tags},
    write::{self, Change},
};
use crate::authorization::principals::{is_same_key, replace_tags};

/// What is tagged.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Tagged {
    User,
    Role,
    Policy,
}

impl Tagged {
    fn word(self) -> &'static str {
        match self {
            Self::User => "User",
            Self::Role => "Role",
            Self::Policy => "Policy",
        }
    }

    fn arn(self, context: &IamContext<'_>) -> Result<String, IamError> {
        match self {
            Self::User => Ok(
                OwnerKind::User.arn(context, context.params().required("UserName", &LONG_NAME)?)
            ),
            Self::Role => {
                Ok(OwnerKind::Role.arn(context, context.params().required("RoleName", &NAME)?))
            }
            Self::Policy => context.params().arn("PolicyArn").map(str::to_owned),
        }
    }

    /// The tags of what the call names.
    fn tags(self, context: &IamContext<'_>) -> Result<BTreeMap<String, String>, IamError> {
        let view = context.view;
        let account = context.account();
        let params = context.params();
        match self {
            Self::User => Ok(
                write::user(view, account, params.required("UserName", &LONG_NAME)?)?
                    .tags
                    .clone(),
            ),
            Self::Role => Ok(
                write::role(view, account, params.required("RoleName", &NAME)?)?
                    .tags
                    .clone(),
            ),
            Self::Policy => Ok(write::policy(view, account, params.arn("PolicyArn")?)?
                .tags
                .clone()),
        }
    }

    fn with(
        self,
        context: &IamContext<'_>,
        tags: BTreeMap<String, String>,
    ) -> Result<Decided, IamError> {
        let view = context.view;
        let account = context.account();
        let params = context.params();
        let record = match self {
            Self::User => {
                let user =
                    write::user(view, account, params.required("UserName", &LONG_NAME)?)?.clone();
                IdentityRecord::User(User { tags, ..user })
            }
            Self::Role => {
                let role = write::role(view, account, params.required("RoleName", &NAME)?)?.clone();
                IdentityRecord::Role(Role { tags, ..role })
            }
            Self::Policy => {
                let policy = write::policy(view, account, params.arn("PolicyArn")?)?.clone();
                IdentityRecord::Policy(ManagedPolicy { tags, ..policy })
            }
        };
        let mut change = Change::new();
        change.put(view, record);
        Ok(Decided::Change(change, None))
    }
}

/// `Tags` of an answer.
pub(super) fn shown(tags: &BTreeMap<String, String>) -> Tree {
    Tree::List(tags.iter().map(|(key, value)| one(key, value)).collect())
}

pub(super) fn one(key: &str, value: &str) -> Tree {
    Tree::Struct(vec![("Key", key.into()), ("Value", value.into())])
}

pub(super) fn tag(context: &IamContext<'_>, kind: Tagged) -> Result<Decided, IamError> {
    let new = context.params().tags("Tags")?;
    context.authorize(
        &format!("iam:Tag{}", kind.word()),
        &kind.arn(context)?,
        |conditions| add_tags(conditions, &new),
    )?;
    let mut tags = kind.tags(context)?;
    replace_tags(&mut tags, new);
    // Counted after the merge: a tag that gets another value takes no more room.
    match tags.len() > MOST_TAGS {
        true => Err(too_many_tags()),
        false => kind.with(context, tags),
    }
}

pub(super) fn untag(context: &IamContext<'_>, kind: Tagged) -> Result<Decided, IamError> {
    let keys = context.params().list("TagKeys", "");
    context.authorize(
        &format!("iam:Untag{}", kind.word()),
        &kind.arn(context)?,
        |conditions| {
            keys.iter()
                .for_each(|key| conditions.add("aws:TagKeys", *key));
        },
    )?;
    let mut tags = kind.tags(context)?;
    tags.retain(|key, _| !keys.iter().any(|gone| is_same_key(gone, key)));
    kind.with(context, tags)
}

pub(super) fn list(context: &IamContext<'_>, kind: Tagged) -> Result<Decided, IamError> {
    context.authorize(
        &format!("iam:List{}Tags", kind.word()),
        &kind.arn(context)?,
        |_| {},
    )?;
    let tags = kind.tags(context)?;
    let shown = tags
        .iter()
        .map(|(key, value)| (key.clone(), one(key, value)));
    Ok(Decided::Answer(Some(page(context, "Tags", shown)?)))
}
