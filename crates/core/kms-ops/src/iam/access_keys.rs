//! Access keys. A secret is shown once, in the answer of CreateAccessKey, and kept only sealed
//! (invariant F1; access_secrets.rs).

use kms_state::{
    IdentityKey, IdentityRecord,
    iam::{AccessKey, AccessKeyOwner, AccessKeyStatus, User},
};

use super::{
    IamError, Tree, access_secrets,
    call::{Decided, IamContext},
    ids::{self, Kind},
    owner::OwnerKind,
    page::page,
    params::ACCESS_KEY_ID,
    users,
    write::{self, Change},
};
use crate::Env;

/// Most access keys of a user, and of a root.
const MOST_KEYS: usize = 2;

/// Whose access keys a call is about.
enum Holder<'a> {
    Root,
    User(&'a User),
}

impl<'a> Holder<'a> {
    fn authorized(context: &IamContext<'a>, action: &str) -> Result<Self, IamError> {
        match users::named_or_caller(context)? {
            None => Ok(Self::Root),
            Some(name) => {
                context.authorize(action, &OwnerKind::User.arn(context, &name), |_| {})?;
                write::user(context.view, context.account(), &name).map(Self::User)
            }
        }
    }

    fn owner(&self) -> AccessKeyOwner {
        match self {
            Self::Root => AccessKeyOwner::Root,
            Self::User(user) => AccessKeyOwner::User(user.id.clone()),
        }
    }

    /// The keys in order of their ids.
    fn keys(&self, context: &IamContext<'a>) -> Vec<&'a AccessKey> {
        let identity = context.view.identity();
        match self {
            Self::User(user) => user
                .access_keys
                .iter()
                .filter_map(|id| identity.access_key(id))
                .collect(),
            // No record lists the keys of a root, so all access keys are looked through.
            Self::Root => identity
                .from(&IdentityKey::AccessKey(String::new()))
                .filter_map(|record| match record {
                    IdentityRecord::AccessKey(key)
                        if key.owner == AccessKeyOwner::Root
                            && key.account == context.account() =>
                    {
                        Some(key)
                    }
                    _ => None,
                })
                .collect(),
        }
    }

    fn key(&self, context: &IamContext<'a>) -> Result<&'a AccessKey, IamError> {
        let id = context.params().required("AccessKeyId", &ACCESS_KEY_ID)?;
        let found = self.keys(context).into_iter().find(|key| key.id == id);
        found.ok_or_else(|| {
            IamError::NoSuchEntity(format!("The Access Key with id {id} cannot be found."))
        })
    }
}

pub(super) fn create(context: &IamContext<'_>, env: &mut Env<'_>) -> Result<Decided, IamError> {
    let holder = Holder::authorized(context, "iam:CreateAccessKey")?;
    if holder.keys(context).len() >= MOST_KEYS {
        return Err(IamError::LimitExceeded(format!(
            "Cannot exceed quota for AccessKeysPerUser: {MOST_KEYS}"
        )));
    }
    let id = ids::access_key(Kind::AccessKey, env.settings, env.entropy);
    let secret = ids::secret(env.entropy);
    // Elsewhere nothing is written (call.rs), and nobody keeps secrets.
    let sealed = access_secrets::sealed(context.view, env, &id, &secret)?;
    let key = AccessKey {
        sealed_secret: Vec::new(),
        id: id.clone(),
        account: context.account(),
        owner: holder.owner(),
        status: AccessKeyStatus::Active,
        created_at: context.now(),
    };
    let answer = Tree::Struct(vec![
        (
            "UserName",
            users::owner_name(context, &key.owner)
                .unwrap_or_default()
                .into(),
        ),
        ("AccessKeyId", id.as_str().into()),
        ("Status", key.status.as_str().into()),
        ("SecretAccessKey", secret.as_str().into()),
        ("CreateDate", key.created_at.into()),
    ]);
    // The user's record lists its keys. Of two calls at once one finds it changed and is decided
    // again, so that the quota holds.
    let mut change = Change::new();
    if let Holder::User(user) = holder {
        let mut user = user.clone();
        user.access_keys.insert(id);
        change.put(context.view, IdentityRecord::User(user));
    }
    change.put(context.view, IdentityRecord::AccessKey(key));
    change.put(
        context.view,
        IdentityRecord::AccessKeySecret(Box::new(sealed)),
    );
    Ok(Decided::Change(
        change,
        Some(Tree::Struct(vec![("AccessKey", answer)])),
    ))
}

pub(super) fn list(context: &IamContext<'_>) -> Result<Decided, IamError> {
    let holder = Holder::authorized(context, "iam:ListAccessKeys")?;
    let keys = holder.keys(context).into_iter().map(|key| {
        let members = vec![
            (
                "UserName",
                users::owner_name(context, &key.owner)
                    .unwrap_or_default()
                    .into(),
            ),
            ("AccessKeyId", key.id.as_str().into()),
            ("Status", key.status.as_str().into()),
            ("CreateDate", key.created_at.into()),
        ];
        (key.id.clone(), Tree::Struct(members))
    });
    Ok(Decided::Answer(Some(page(
        context,
        "AccessKeyMetadata",
        keys,
    )?)))
}

pub(super) fn update(context: &IamContext<'_>) -> Result<Decided, IamError> {
    let holder = Holder::authorized(context, "iam:UpdateAccessKey")?;
    let status = match context.params().get("Status") {
        Some("Active") => AccessKeyStatus::Active,
        Some("Inactive") => AccessKeyStatus::Inactive,
        _ => {
            return Err(IamError::Validation(
                "1 validation error detected: Value at 'status' failed to satisfy constraint: \
                 Member must satisfy enum value set: [Active, Inactive, Expired]"
                    .into(),
            ));
        }
    };
    let key = AccessKey {
        status,
        ..holder.key(context)?.clone()
    };
    let mut change = Change::new();
    change.put(context.view, IdentityRecord::AccessKey(key));
    Ok(Decided::Change(change, None))
}

pub(super) fn delete(context: &IamContext<'_>) -> Result<Decided, IamError> {
    let holder = Holder::authorized(context, "iam:DeleteAccessKey")?;
    let key = holder.key(context)?;
    let mut change = Change::new();
    if let Holder::User(user) = holder {
        let mut user = user.clone();
        user.access_keys.remove(&key.id);
        change.put(context.view, IdentityRecord::User(user));
    }
    change.delete(context.view, IdentityKey::AccessKey(key.id.clone()));
    change.delete(context.view, IdentityKey::AccessKeySecret(key.id.clone()));
    Ok(Decided::Change(change, None))
}

/// What this Region knows: each notes the uses of its own nodes, in batches (ADR 0013).
pub(super) fn last_used(context: &IamContext<'_>) -> Result<Decided, IamError> {
    let id = context.params().required("AccessKeyId", &ACCESS_KEY_ID)?;
    // Looked up before authorization, which is about the key's owner. Whether the key exists is
    // told only afterwards.
    let key = context
        .view
        .identity()
        .access_key(id)
        .filter(|key| key.account == context.account());
    let name = key.and_then(|key| users::owner_name(context, &key.owner));
    let resource = name
        .as_deref()
        .map_or_else(|| "*".to_owned(), |name| OwnerKind::User.arn(context, name));
    context.authorize("iam:GetAccessKeyLastUsed", &resource, |_| {})?;
    if key.is_none() {
        return Err(IamError::NoSuchEntity(format!(
            "The Access Key with id {id} cannot be found."
        )));
    }
    let used = context.view.access_key_usage(id);
    let mut shown: Vec<(&'static str, Tree)> = Vec::new();
    shown.extend(used.map(|last| ("LastUsedDate", last.at.into())));
    shown.push((
        "ServiceName",
        used.map_or("N/A", |last| last.service.as_str()).into(),
    ));
    shown.push((
        "Region",
        // Only the uses in this Region are known here.
        used.map_or("N/A", |_| context.region.as_str()).into(),
    ));
    let mut members: Vec<(&'static str, Tree)> = Vec::new();
    members.extend(name.map(|name| ("UserName", Tree::Text(name))));
    members.push(("AccessKeyLastUsed", Tree::Struct(shown)));
    Ok(Decided::Answer(Some(Tree::Struct(members))))
}
