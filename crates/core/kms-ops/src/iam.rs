//! IAM and STS: users, groups, roles, policies, access keys and sessions, and the one action of
//! CloudTrail. One file per kind of thing.
//!
//! As for keys, everything is a function of the call, a linearizable view and randomness; a write
//! is one change with guards on what it read. Deliberately absent: the Query protocol, XML, and how
//! the Regions share the records.

mod access_keys;
mod access_secrets;
mod account;
mod action;
mod attachments;
mod authorization_details;
mod authorize;
mod boundaries;
mod call;
mod configured_secrets;
mod credentials;
mod error;
mod events;
mod groups;
mod ids;
mod inline_policies;
mod instance_profiles;
mod managed_policies;
mod oidc_providers;
mod owner;
mod page;
mod params;
mod policy_versions;
mod resource;
mod roles;
mod service_linked;
mod session_limits;
mod session_rules;
mod sessions;
mod tags;
mod token_claims;
mod trust;
mod users;
mod web_identity;
mod write;

pub use access_secrets::{
    ConfiguredSecret, DAYS_AHEAD, access_key_day, access_key_renewals, access_key_signer,
    keeps_retired_secret, lacks_secret, set_recovery_key, unmoved_access_keys,
    unrecovered_access_keys,
};
pub use action::Action;
pub use call::{Answer, IamCall, IamDecision, IamPending, prepare};
pub use configured_secrets::{FileSync, SecretStanding, sync_configured_secrets};
pub use credentials::{OpenedToken, open_session_token, seal_session_token};
pub use error::IamError;
pub use events::{Lookup, LookupAttribute, LookupFault};
pub use params::Params;
pub(crate) use resource::describe as describe_resource;
pub use trust::roles_open_to_any_tenant;
pub(crate) use trust::target;
pub use web_identity::{TokenClaims, web_identity};

/// A result as a tree; the Query protocol writes it as XML.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Tree {
    /// Text between tags.
    Text(String),
    /// A number; seconds since 1970 among others.
    Number(u32),
    /// Members by name, in the order of the model.
    Struct(Vec<(&'static str, Tree)>),
    /// Elements, each written as `member`.
    List(Vec<Tree>),
    /// Structures of `key` and `value`, each written as `entry`.
    Map(Vec<Tree>),
}

impl Tree {
    /// Text of anything that prints.
    pub(crate) fn text(value: impl ToString) -> Self {
        Self::Text(value.to_string())
    }

    /// Appends members to a structure.
    fn with(mut self, more: impl IntoIterator<Item = (&'static str, Tree)>) -> Self {
        if let Self::Struct(members) = &mut self {
            members.extend(more);
        }
        self
    }
}

impl From<&str> for Tree {
    fn from(text: &str) -> Self {
        Self::Text(text.into())
    }
}

impl From<String> for Tree {
    fn from(text: String) -> Self {
        Self::Text(text)
    }
}

impl From<kms_types::Timestamp> for Tree {
    fn from(at: kms_types::Timestamp) -> Self {
        Self::Text(at.to_rfc3339())
    }
}
