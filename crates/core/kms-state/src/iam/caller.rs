//! From the credential of a request to its caller, in one version of the state.

use kms_crypto::VerifyingKey;
use kms_types::{AccountId, Principal, Region, Timestamp, limits::SIGNATURE_WINDOW_MS};
use serde::{Deserialize, Serialize};
use std::{collections::BTreeMap, sync::Arc};

use super::{AccessKeyOwner, AccessKeyStatus, PolicyDocument};
use crate::{ClockStamp, State};

/// What temporary credentials carry in their token, besides the secret.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Session {
    /// Who calls with it.
    pub principal: Principal,
    /// Who made it: the caller of AssumeRole, the web identity that a role was assumed with, or the
    /// user or root behind a federated user.
    pub issuer: Principal,
    /// When it was made.
    pub issued_at: Timestamp,
    /// When it ends.
    pub expires_at: Timestamp,
    /// The inline session policy.
    pub policy: Option<PolicyDocument>,
    /// ARNs of managed session policies; what they say is looked up at each call.
    pub policy_arns: Vec<String>,
    /// Session tags.
    pub tags: BTreeMap<String, String>,
    /// Keys of the tags that the next session in a chain inherits.
    pub transitive_tags: Vec<String>,
    /// `aws:SourceIdentity`; inherited along a chain.
    pub source_identity: Option<String>,
    /// The Regions whose word it rests on, with the keys that they signed with: the one that made
    /// it, and in a chain those that made the sessions before.
    pub vouchers: BTreeMap<Region, VerifyingKey>,
    /// The Region that made its token, and that Region's stamp. A token has them beside its
    /// content, whose form is fixed.
    #[serde(skip)]
    pub stamp: Option<(Region, ClockStamp)>,
}

/// What a verified signature was made with.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum CredentialRef {
    /// A credential of the node's configuration: a root, or a service with what it signed about
    /// itself.
    Configured(Principal),
    /// A long-term access key.
    AccessKey(String),
    /// Temporary credentials.
    Session(Arc<Session>),
}

/// Why a credential has no caller.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum CallerError {
    /// Deleted, made inactive, or its owner is gone.
    #[error("the credential is no longer valid")]
    Unknown,
    /// The session is over.
    #[error("the session has expired")]
    Expired,
}

impl State {
    /// Whose credential it is in this version of the state.
    pub fn caller(&self, credential: &CredentialRef) -> Result<Principal, CallerError> {
        match credential {
            CredentialRef::Configured(principal) => Ok(principal.clone()),
            CredentialRef::AccessKey(id) => self.access_key_owner(id).ok_or(CallerError::Unknown),
            CredentialRef::Session(session) if self.has_expired(session) => {
                Err(CallerError::Expired)
            }
            CredentialRef::Session(session) => self
                .session_caller(session)
                .filter(|_| self.honours(session))
                .ok_or(CallerError::Unknown),
        }
    }

    /// Whether the Regions behind a session still have a say here: each is a data Region with the
    /// key that it signed with, and no operator has stopped its messages (K3).
    fn honours(&self, session: &Session) -> bool {
        // One that begins in a year would be as good as one that lasts as long.
        let has_begun = session.issued_at.millis_since(self.calendar_time()) <= SIGNATURE_WINDOW_MS;
        let is_honoured = |(region, key): (&Region, &VerifyingKey)| {
            let Some(directory) = self.directory() else {
                return false;
            };
            let voter = directory.voters.get(region);
            let is_known = voter.is_some_and(|voter| voter.verifying_key == *key);
            let is_own = self.region() == Some(region);
            let is_refused = !is_own && self.isolated().any(|isolated| isolated == region);
            is_known && directory.is_data(region) && !is_refused
        };
        has_begun && session.vouchers.iter().all(is_honoured)
    }

    fn access_key_owner(&self, id: &str) -> Option<Principal> {
        let key = self
            .identity()
            .access_key(id)
            .filter(|key| key.status == AccessKeyStatus::Active)?;
        // It was deleted or deactivated here, and the new home never learned that (invariant B8).
        let mut undone = self.undone_identities();
        if undone.any(|key| matches!(key, super::IdentityKey::AccessKey(undone) if undone == id)) {
            return None;
        }
        match &key.owner {
            AccessKeyOwner::Root => Some(Principal::Root {
                account: key.account,
            }),
            // By its unique id: the user may have another name by now.
            AccessKeyOwner::User(id) => self.identity().user_by_id(id).map(super::User::principal),
        }
    }

    /// A session lives as long as the role or user whose permissions it has; it follows a rename.
    fn session_caller(&self, session: &Session) -> Option<Principal> {
        match &session.principal {
            Principal::AssumedRole(assumed) => {
                let role = self.identity().role_by_id(&assumed.role_id)?;
                (role.account == assumed.account).then(|| session.principal.clone())
            }
            Principal::User(user) => self
                .identity()
                .user_by_id(&user.id)
                .map(super::User::principal),
            // A federated user has no record: the session ends with whoever made it.
            Principal::FederatedUser { .. } => self
                .exists(&session.issuer)
                .then(|| session.principal.clone()),
            Principal::Root { .. } => Some(session.principal.clone()),
            // A token becomes the session of a role, never one of itself.
            Principal::Service(_) | Principal::WebIdentity(_) => None,
        }
    }

    fn exists(&self, issuer: &Principal) -> bool {
        match issuer {
            Principal::Root { .. } => true,
            Principal::User(user) => self.identity().user_by_id(&user.id).is_some(),
            // Only users and roots make federated users [STS:API].
            Principal::AssumedRole(_)
            | Principal::FederatedUser { .. }
            | Principal::Service(_)
            | Principal::WebIdentity(_) => false,
        }
    }

    /// The unique id of the user or role that an ARN names, as policies store it (section 9.4).
    pub fn unique_id_of(&self, arn: &str) -> Option<String> {
        let (account, resource) = iam_resource(arn)?;
        let (kind, path_and_name) = resource.split_once('/')?;
        let name = path_and_name.rsplit('/').next()?;
        match kind {
            "user" => self
                .identity()
                .user(account, name)
                // The ARN has the path as well, and a user is found by name alone.
                .filter(|user| user.arn() == arn)
                .map(|u| u.id.clone()),
            "role" => self
                .identity()
                .role(account, name)
                .filter(|role| role.arn() == arn)
                .map(|r| r.id.clone()),
            _ => None,
        }
    }

    /// The ARN of the user or role with this unique id, while it exists.
    pub fn arn_of_id(&self, id: &str) -> Option<String> {
        let identity = self.identity();
        identity
            .user_by_id(id)
            .map(super::User::arn)
            .or_else(|| identity.role_by_id(id).map(super::Role::arn))
    }
}

fn iam_resource(arn: &str) -> Option<(AccountId, &str)> {
    let fields: Vec<&str> = arn.splitn(6, ':').collect();
    match fields.as_slice() {
        ["arn", partition, "iam", "", account, resource] if partition.starts_with("aws") => {
            Some((account.parse().ok()?, resource))
        }
        _ => None,
    }
}
